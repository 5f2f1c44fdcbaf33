"""What snapshots cost, and how many commands a restart replays. Time is virtual."""

from random import Random

import pytest

import raft.statemachine
from raft.statemachine import Apply, MemoryStorage, Settings
from tests.support.released_packages import released

pytestmark = pytest.mark.slow

MIB = 1 << 20


class Padded:
    """A state of constant size, whose commands take `cost` seconds of `now`."""

    def __init__(self, size, cost):
        self.size, self.cost, self.now = size, cost, 0.0
        self.replay, self.replays = 0, []  # the commands between two snapshots

    def apply(self, index, command):
        self.now += self.cost
        self.replay += 1

    def snapshot(self):
        self.replays.append(self.replay)
        self.replay = 0
        return bytes(self.size)

    def restore(self, data):
        pass


class Durable(Padded):
    def load_checkpoint(self):
        return None

    def save_checkpoint(self, checkpoint):
        pass


def replay(application, driver, *, size=100, pause=0.0, api=raft.statemachine, **options):
    """Return the number of commands between two snapshots.

    The server idles for `pause` seconds for each command. The drivers "late" and "exact" report a
    task only after that pause.
    """
    options |= {"rng": Random(1), "now": 0.0, "initial": ["a"], "storage": api.MemoryStorage()}
    tasks = []
    if driver == "inline":
        server = api.InlineStateMachine(application, "a", **options)
    else:
        applier = api.Applier(application)
        server = api.ReplicatedStateMachine("a", status=applier.status(), **options)

    def work():
        server.pump(application.now, print, handle=tasks.append)
        while tasks:
            if isinstance(task := tasks.pop(0), api.Task):
                began, result = application.now, applier.run(task)
                exact = {"duration": application.now - began} if driver == "exact" else {}
                if driver != "prompt" and isinstance(task, api.Apply):
                    application.now += pause * len(task.entries)
                server.finished(task, result, application.now, **exact)
                server.pump(application.now, print, handle=tasks.append)

    work()
    server.campaign(0.0)
    work()
    server.take_snapshot(application.now)
    work()
    application.replays.clear()
    while len(application.replays) < 2:
        for _ in range(100):
            server.submit(bytes(size), application.now)
        work()
        application.now += 100 * pause if driver in ("inline", "prompt") else 0.0
    return application.replays[-1]


@pytest.mark.parametrize("driver", ["inline", "prompt", "exact"])
def test_a_fast_application_writes_no_more_snapshots_than_entries(driver):
    assert 16_000 < replay(Padded(2 * MIB, 0.000_02), driver) < 2 * MIB / 100


@pytest.mark.parametrize("driver", ["inline", "prompt"])
@pytest.mark.parametrize(
    ("cost", "size", "state"),
    [(0.005, 20, 2 * MIB), (0.001, 2000, 100 * MIB), (0.000_3, 500, 24 * MIB)],
)
def test_a_slow_application_replays_no_more_than_in_the_last_release(driver, cost, size, state):
    old = released("raft", "statemachine").statemachine
    before = replay(Padded(state, cost), driver, size=size, api=old)

    assert replay(Padded(state, cost), driver, size=size) <= before


@pytest.mark.parametrize("driver", ["inline", "prompt", "exact"])
def test_fewer_snapshot_entries_shorten_a_slow_replay(driver):
    settings = Settings(snapshot_entries=1000)

    assert replay(Padded(2 * MIB, 0.005), driver, size=20, settings=settings) == 1000


def test_a_large_state_is_not_written_for_a_short_replay():
    settings = Settings(snapshot_entries=100)

    assert 4000 <= replay(Padded(20 * MIB, 0.005), "prompt", settings=settings) <= 4100


@pytest.mark.parametrize(("driver", "size"), [("inline", 100), ("prompt", 400), ("exact", 400)])
def test_a_light_load_is_not_mistaken_for_a_slow_application(driver, size):
    assert replay(Padded(8 * MIB, 0.000_02), driver, size=size, pause=0.01) > 16_000


def test_without_a_duration_a_late_result_counts_as_slow():
    assert replay(Padded(8 * MIB, 0.000_02), "late", pause=0.01) == 10_000


def test_checkpoints_leave_nothing_to_replay():
    assert replay(Durable(2 * MIB, 0.005), "prompt") > 16_000


def test_a_program_that_has_its_own_policy_gets_no_other_snapshots():
    def is_due(entries, size, snapshot_size):
        return entries >= 12_000

    assert replay(Padded(MIB, 0.005), "prompt", snapshot_due=is_due) == 12_000


@pytest.mark.parametrize("duration", [-1.0, float("nan"), float("inf")])
def test_an_invalid_duration_leaves_the_task_unfinished(duration):
    options = {"rng": Random(1), "now": 0.0, "initial": ["a"], "storage": MemoryStorage()}
    server, outputs = raft.statemachine.ReplicatedStateMachine("a", **options), []
    server.pump(0.0, print, handle=outputs.append)
    task = next(each for each in outputs if isinstance(each, Apply))

    with pytest.raises(ValueError, match="duration must be"):
        server.finished(task, (), 3.0, duration=duration)
    assert server.applied_index == 0
