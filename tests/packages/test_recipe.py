"""`examples/packages/test_counter.py`, which tests an application, finds planted bugs."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest
from counter import Tally
from hypothesis import HealthCheck, Phase, settings

from raft.stored import SnapshotData
from raft.testing import InvariantBroken, SimulatedDisk
from raft.wal import Files, WalStorage
from tests.raft.catalogue.drivers import LocalRead, RespondsBeforeCommit
from tests.support.source import ROOT

# The same examples each time, and no time spent on making a failure shorter.
settings.register_profile(
    "recipe",
    derandomize=True,
    database=None,
    phases=[Phase.generate],
    suppress_health_check=[HealthCheck.too_slow],
)


def recipe(**planted: object) -> dict[str, Any]:
    """Return the names of the recipe, some of them planted."""
    source = (ROOT / "examples" / "packages" / "test_counter.py").read_text()
    names: dict[str, Any] = {}
    before = settings.get_current_profile_name()
    settings.load_profile("recipe")
    try:
        exec(compile(source, "<recipe>", "exec"), names)  # no file, whose other lines could be read
    finally:
        settings.load_profile(before)
    names |= planted
    return names


def check_service(make=Tally) -> None:
    """Run the recipe's test of a service, with another server or application."""
    recipe(Tally=make)["test_my_service"]()


def check_storage(open_on: Callable[[SimulatedDisk], WalStorage]) -> None:
    """Run the recipe's test of a storage, with another one."""
    recipe(WalStorage=lambda disk, log_id: open_on(disk))["test_my_storage"]()


@pytest.mark.slow
def test_correct_code_passes() -> None:
    check_service()
    recipe()["test_my_application"]()
    check_storage(lambda disk: WalStorage(disk, log_id=bytes(16)))


class Chancy(Tally):
    """Adds something else now and then, as if it had looked at a clock."""

    clock = count()

    def apply(self, index: int, payload: bytes) -> bytes:
        self.total += next(self.clock) % 7 == 0
        return super().apply(index, payload)


class Forgetful(Tally):
    """Leaves the total out of its snapshots."""

    def snapshot(self) -> bytes:
        return b"0"


@pytest.mark.slow
def test_an_answer_before_the_commit_is_found() -> None:
    with pytest.raises(AssertionError, match="The history is not linearizable"):
        check_service(RespondsBeforeCommit)


@pytest.mark.slow
def test_a_stale_read_is_found() -> None:
    with pytest.raises(AssertionError, match="The history is not linearizable"):
        check_service(LocalRead)


@pytest.mark.slow
@pytest.mark.parametrize("tally", [Chancy, Forgetful])
def test_an_application_that_differs_from_server_to_server_is_found(tally: type[Tally]) -> None:
    """By the comparison of servers, or by a client that was given a wrong total before that."""
    found = "state-machine-safety|The history is not linearizable"
    with pytest.raises((InvariantBroken, AssertionError), match=found):
        check_service(tally)


class Planted(Files):
    """A disk that a storage uses wrongly."""

    def __init__(self, disk: SimulatedDisk) -> None:
        self._disk = disk

    def __getattribute__(self, name: str) -> Any:
        own = name in type(self).__dict__ or name == "_disk"
        return object.__getattribute__(self, name) if own else getattr(self._disk, name)


class Unsynced(Planted):
    """Never syncs a file."""

    def sync(self, name: str) -> None:
        del name


class CutShort(Planted):
    """Writes the beginning of what is large, as `os.write` may."""

    def append(self, name: str, data: SnapshotData) -> None:
        self._disk.append(name, bytes(data)[:200])


@pytest.mark.parametrize("disk_type", [Unsynced, CutShort])
def test_a_missing_sync_and_a_write_cut_short_are_found(disk_type: type[Planted]) -> None:
    with pytest.raises(AssertionError, match=r"lost writes|completed writes|never written"):
        check_storage(lambda disk: WalStorage(disk_type(disk), log_id=bytes(16)))
