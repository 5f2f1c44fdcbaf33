"""`serfevents.testing.Cluster`, with `SerfEvents`."""

from contextlib import suppress
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from memberlist.testing.strategies import fast_settings
from serfevents import SerfEvents, SerfEventsError
from serfevents.testing import Cluster, Report
from tests.simulation.public_inputs.inputs import inputs_of

KEYS = [bytes([number]) * 16 for number in range(3)]


def inputs(rng, other):
    """Return random arguments and keyword arguments for each input."""

    def flag():
        return rng.random() < 0.5

    key, relays = rng.choice(KEYS), {"relay_factor": rng.randint(0, 2)}
    query = {"ack": flag(), "broadcast": flag(), "nodes": rng.choice([None, [other]]), **relays}
    return {
        "fire": (["a", rng.randbytes(2)], {"coalesce": flag()}),
        "force_leave": ([other], {"prune": flag()}),
        "handle_timeout": ([], {}),
        "install_key": ([key], relays),
        "leave": ([], {}),
        "list_keys": ([], relays),
        "name_conflict": ([f"n{rng.randint(1, 4)}", ("10.9.9.9", 7946)], {}),
        "query": (["a", b""], {**query, "timeout": rng.choice([None, 0.5])}),
        "rejoin": ([], {}),
        "remove_key": ([key], relays),
        "respond": ([rng.randint(1, 3), b""], {}),
        "rotate_keys": ([key], {}),
        "set_tags": ([{"a": other}], {}),
        "shutdown": ([], {}),
        "use_key": ([key], relays),
    }


def test_no_input_is_omitted():
    reports = {report.value for report in Report}
    results = {"broadcast_finished", "keyring_changed", "membership_left"}
    simulated = {*reports, *results, "join_begun", "join_ended", "merge", "receive"}
    assert inputs_of(SerfEvents) == {*inputs(Random(0), "n1"), *simulated}


def give_input(cluster, rng, name, other):
    method, (args, options) = rng.choice(list(inputs(rng, other).items()))
    if method == "fire":
        cluster.fire(name, *args, **options)
    elif method == "query":
        cluster.ask(name, *args, **options)
    elif method != "rejoin" or cluster.machine(name).is_leaving:
        cluster.call(name, method, *args, **options)


def inject_fault(cluster, rng, name, other):
    match rng.randrange(5):
        case 0:
            cluster.crash(name, torn=rng.randrange(9))
            cluster.notify(Report.FAILED, name)
        case 1:
            cluster.restart(name, remembered=rng.random() < 0.5)
            cluster.join(name, other, replay=rng.random() < 0.5)
        case 2:
            cluster.pause(name)
        case 3:
            cluster.partition([name, other][: rng.randint(1, 2)])
        case _:
            cluster.heal()


@pytest.mark.simulation
@fast_settings()
@given(st.integers(0, 1 << 32))
def test_serf_events(seed):
    rng, cluster = Random(seed), Cluster(seed=seed, keys=KEYS[: seed % 3])
    names = cluster.start(4)
    cluster.conditions(loss=0.1, duplication=0.1, reordering=0.3)
    for _ in range(60):
        name, other = rng.sample(names, 2)
        with suppress(SerfEventsError):
            if name not in cluster.machines:
                cluster.restart(name)
            elif cluster.is_paused(name):
                cluster.resume(name)
            else:
                (inject_fault if rng.random() < 0.25 else give_input)(cluster, rng, name, other)
        cluster.run(rng.choice([0.0, 0.0, 0.01, 0.01, 1.0, 1.0, 20.0, 400.0]))
