"""The real clock stays outside a simulation, and a program's logging level stays inside."""

import logging
import time

import pytest

from shoal.testing.sim.fault_plan import Fault
from shoal.testing.sim.process import EPOCH
from tests.runtime.testing.support import simulate

pytestmark = pytest.mark.slow


def test_logging_disable_ends_with_the_simulation():
    async def main(*_):
        logging.disable()

    before = logging.root.manager.disable
    simulate(main, seconds=1)

    assert logging.root.manager.disable == before
    assert logging.getLogger("any").isEnabledFor(logging.CRITICAL)


@pytest.mark.parametrize("faults", [(), (Fault(1.0, "clock", "n1", 20.0),)])
def test_time_functions_without_an_argument_read_the_hosts_clock(faults):
    def main(*_):
        time.sleep(7)
        now = time.time()
        assert 0 < abs(now - EPOCH) < 60
        assert time.gmtime() == time.gmtime(now)
        assert time.localtime() == time.localtime(now)
        assert time.ctime() == time.ctime(None) == time.asctime() == time.ctime(now)
        assert time.strftime("%c") == time.strftime("%c", time.localtime(now))
        print("checked")

    assert simulate(main, *faults, seconds=10).printed == ["checked"]
