"""The lock of `examples/drivers/toolkit.py`, with its real loop on simulated hosts."""

import pytest
import toolkit

from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate

pytestmark = [pytest.mark.slow, pytest.mark.simulation]


def serve(address, *seeds):
    toolkit.serve("data", address, *seeds, log=print)


def test_a_holder_that_is_cut_off_gives_up_before_the_next_starts():
    def arguments(host):
        address = f"{host.address}:7000"
        addresses.append(address)
        return address, addresses[0]

    addresses = []
    faults = [Fault(11.0 * number, "cut", f"n{number}", 9.0) for number in (1, 2, 3)]
    cluster = simulate(serve, *faults, hosts=3, seconds=45, arguments=arguments)

    steps = cluster.found("(took|lost) the lock")
    assert len(steps) >= 3
    assert (set(steps[::2]), set(steps[1::2])) == ({"took"}, {"lost"})
