"""The storage conformance checks accept `WalStorage` and detect each planted fault."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from random import Random
from typing import Any

import pytest

from raft.entries import NO_ENTRIES, Entries, Entry, EntryKind
from raft.membership.configuration import Configuration
from raft.outputs import Persist
from raft.stored import HardState, Snapshot, Stored
from raft.testing.simulated_disk import SimulatedDisk
from raft.testing.storage_checks import (
    STORAGE_CHECKS,
    Open,
    PersistModel,
    check_crashes,
    essence,
)
from raft.wal.files import Files
from raft.wal.storage import WalStorage

LOG = bytes(16)


class Memory:
    """The contents of one storage location.

    Attributes:
        stored: What is there.
    """

    def __init__(self) -> None:
        self.stored = Stored()


class MemoryStorage:
    """The simplest correct storage: it keeps its state in memory.

    Faulty ones override one method each.
    """

    def __init__(self, memory: Memory) -> None:
        self.memory = memory
        self.loaded = memory.stored

    def load(self) -> Stored:
        return self.loaded

    def write(self, persists: Sequence[Persist]) -> None:
        for persist in persists:
            old = self.memory.stored
            log = self.truncated(old.entries, persist.truncate_from)
            log = self.replaced(log, persist.snapshot)
            log = self.appended(log, persist.entries)
            self.memory.stored = Stored(
                hard_state=self.state(old.hard_state, persist.hard_state),
                snapshot=self.snapshot(old.snapshot, persist.snapshot),
                entries=log,
            )

    def truncated(self, log: Entries, index: int) -> Entries:
        return Entries.of(entry for entry in log if not index or entry.index < index)

    def replaced(self, log: Entries, snapshot: Snapshot | None) -> Entries:
        if snapshot is None:
            return log
        agrees = any((entry.index, entry.term) == (snapshot.index, snapshot.term) for entry in log)
        return log if agrees else NO_ENTRIES

    def appended(self, log: Entries, new: Entries) -> Entries:
        if not new:
            return log
        kept = [entry for entry in log if entry.index < new.first_index]
        return Entries.of([*kept, *new])

    def state(self, old: HardState, new: HardState) -> HardState:
        return new

    def snapshot(self, old: Snapshot | None, new: Snapshot | None) -> Snapshot | None:
        return new or old


class KeepsOldVote(MemoryStorage):
    def state(self, old: HardState, new: HardState) -> HardState:
        return HardState(new.term, new.voted_for or old.voted_for, new.commit, new.regressed)


class ForgetsRegression(MemoryStorage):
    def state(self, old: HardState, new: HardState) -> HardState:
        return HardState(new.term, new.voted_for, new.commit)


class KeepsTheLongerTail(MemoryStorage):
    def appended(self, log: Entries, new: Entries) -> Entries:
        tail = [entry for entry in log if new and entry.index > new.last_index]
        last = new.last_term if new else 0
        kept = [Entry(max(entry.term, last), entry.index, entry.payload) for entry in tail]
        return Entries.of([*super().appended(log, new), *kept] if new else list(log))


class IgnoresTruncation(MemoryStorage):
    def truncated(self, log: Entries, index: int) -> Entries:
        return log


class ForgetsKinds(MemoryStorage):
    def appended(self, log: Entries, new: Entries) -> Entries:
        plain = [Entry(entry.term, entry.index, entry.payload) for entry in new]
        return super().appended(log, Entries.of(plain))


class DropsLogAtSnapshot(MemoryStorage):
    def replaced(self, log: Entries, snapshot: Snapshot | None) -> Entries:
        return log if snapshot is None else NO_ENTRIES


class KeepsFirstSnapshot(MemoryStorage):
    def snapshot(self, old: Snapshot | None, new: Snapshot | None) -> Snapshot | None:
        return old or new


class WritesTheLastOnly(MemoryStorage):
    def write(self, persists: Sequence[Persist]) -> None:
        if len(persists) > 1 and persists[-1].entries:
            persists = persists[-1:]
        super().write(persists)


class LosesTheFirstOfEachLife(MemoryStorage):
    def __init__(self, memory: Memory) -> None:
        super().__init__(memory)
        self.lost = memory.stored != Stored()

    def write(self, persists: Sequence[Persist]) -> None:
        super().write(persists[1:] if self.lost and len(persists) > 2 else persists)
        self.lost = False


class RemembersTheFuture(MemoryStorage):
    def load(self) -> Stored:
        return Stored(hard_state=HardState(9)) if self.loaded == Stored() else self.loaded


class AppliedTooMuch(MemoryStorage):
    def load(self) -> Stored:
        return Stored(applied=1) if self.loaded == Stored() else self.loaded


FAULTS = [
    KeepsOldVote,
    ForgetsRegression,
    KeepsTheLongerTail,
    IgnoresTruncation,
    ForgetsKinds,
    DropsLogAtSnapshot,
    KeepsFirstSnapshot,
    WritesTheLastOnly,
    LosesTheFirstOfEachLife,
    RemembersTheFuture,
    AppliedTooMuch,
]


def opener(kind: type[MemoryStorage]) -> Open:
    """Return a function that opens a new in-memory storage."""
    memory = Memory()
    return lambda: kind(memory)


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: str(check.__name__))
def test_the_write_ahead_log_passes(check: Callable[[Open], None]) -> None:
    disk = SimulatedDisk(Random(1))

    check(lambda: WalStorage(disk, log_id=LOG, segment_bytes=2000, trailing=3))


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: str(check.__name__))
def test_the_simplest_right_storage_passes(check: Callable[[Open], None]) -> None:
    check(opener(MemoryStorage))


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: str(check.__name__))
def test_a_storage_that_is_locked_while_it_is_open_can_be_checked(
    check: Callable[[Open], None],
) -> None:
    memory = Memory()
    is_open = False

    class Locked(MemoryStorage):
        def __init__(self) -> None:
            nonlocal is_open
            assert not is_open, "somebody has it"
            is_open = True
            super().__init__(memory)

        def close(self) -> None:
            nonlocal is_open
            is_open = False

    check(Locked)

    assert not is_open


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_found(fault: type[MemoryStorage]) -> None:
    found = []
    for check in STORAGE_CHECKS:
        try:
            check(opener(fault))
        except (AssertionError, ValueError):
            found.append(check)
            break

    assert found


@pytest.mark.slow
def test_every_check_finds_a_fault() -> None:
    useless = set(STORAGE_CHECKS)
    for fault in FAULTS:
        for check in list(useless):
            try:
                check(opener(fault))
            except (AssertionError, ValueError):
                useless.discard(check)

    assert not useless


# --- crashes


class UnsyncedStorage(MemoryStorage):
    """Says that it is on a disk, and is: but a crash takes it away."""

    def __init__(self, memory: Memory, disk: SimulatedDisk) -> None:
        if disk.names() == []:
            memory.stored = Stored()
            disk.append("here", b"")
        super().__init__(memory)


@pytest.mark.slow
def test_a_storage_that_a_crash_empties_is_found() -> None:
    memory = Memory()

    with pytest.raises(
        AssertionError, match=r"lost writes|completed writes|but the written state is"
    ):
        check_crashes(lambda disk: UnsyncedStorage(memory, disk), Random(1), lives=20)


def test_a_storage_that_invents_data_is_detected() -> None:
    class Inventive(UnsyncedStorage):
        def load(self) -> Stored:
            if self.loaded == Stored():
                return self.loaded
            return Stored(hard_state=HardState(2**50))

    memory = Memory()

    with pytest.raises(AssertionError, match="a state that was never written"):
        check_crashes(lambda disk: Inventive(memory, disk), Random(1), lives=20)


class BuffersUntilClosed(WalStorage):
    """Writes when it is closed, which a crash does not wait for."""

    def __init__(self, disk: SimulatedDisk) -> None:
        super().__init__(disk, log_id=LOG)
        self.waiting: list[Persist] = []

    def write(self, persists: Iterable[Persist]) -> int:
        self.waiting += persists
        return self.waiting[-1].seq

    def close(self) -> None:
        super().write(self.waiting)


def test_a_storage_that_writes_only_on_close_is_detected() -> None:
    with pytest.raises(AssertionError, match=r"had completed, but only \d+ were recovered"):
        check_crashes(BuffersUntilClosed, Random(1), lives=20)


class SyncsNothing(WalStorage):
    """A storage whose `write` forgets to sync."""

    def write(self, persists: Iterable[Persist]) -> int:
        disk = self._disk
        self._disk = Unsynced(disk)
        try:
            return super().write(persists)
        finally:
            self._disk = disk


class Unsynced:
    """A disk without `sync`, for a while."""

    def __init__(self, disk: Files) -> None:
        self._disk = disk

    def __getattr__(self, name: str) -> Any:
        return (lambda _: None) if name == "sync" else getattr(self._disk, name)


def test_a_missing_sync_is_reported_as_documented(seed: int) -> None:
    with pytest.raises(AssertionError, match=r"completed writes|lost writes"):
        check_crashes(lambda disk: SyncsNothing(disk, log_id=LOG), Random(seed), lives=100)


# --- the model


def test_a_model_makes_everything_that_a_server_writes() -> None:
    model = PersistModel(Random(1), Stored())
    made = [model.next() for _ in range(500)]

    assert any(one.snapshot and one.snapshot.index > 0 for one in made)
    assert any(one.truncate_from for one in made)
    assert any(one.hard_state.voted_for for one in made)
    assert any(not one.entries and one.snapshot is None for one in made)
    assert any(
        before.entries and one.entries and one.entries.first_index <= before.entries.last_index
        for before, one in pairwise(made)
    )


def test_a_model_knows_its_prefixes() -> None:
    model = PersistModel(Random(1), Stored())
    model.put(HardState(1), Entries.of([Entry(1, 1, kind=EntryKind.EMPTY)]))

    assert model.prefix(model.states[1]) == 1
    assert model.prefix(Stored()) == 0
    assert model.prefix(Stored(hard_state=HardState(7))) == -1


def test_entries_after_the_snapshot_do_not_matter() -> None:
    snapshot = Snapshot(2, 1, Configuration(("n1",)), 1, b"")
    log = Entries.of([Entry(1, index) for index in (1, 2, 3)])

    long = Stored(snapshot=snapshot, entries=log, applied=2)
    short = Stored(snapshot=snapshot, entries=log.between(3, 3), applied=2)

    assert essence(long) == essence(short)


def test_a_seed_is_not_accepted_as_an_rng() -> None:
    with pytest.raises(TypeError, match=r"rng must be a Random, such as Random\(1\), not int"):
        check_crashes(lambda disk: WalStorage(disk, log_id=LOG), 1, lives=1)  # type: ignore[arg-type]
