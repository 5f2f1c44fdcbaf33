"""Conformance checks for a custom storage, which must preserve a server's persistent state.

A storage is any object with the methods `load` and `write`. Each check in `STORAGE_CHECKS` takes a
function that opens the storage. Every call of that function must open the same data, such as the
same directory. The check raises `AssertionError` if the state in the reopened storage differs from
the state that was written. If the storage has a `close` method, a check calls that method before
reopening the storage. The storage may therefore hold an exclusive lock on its files while it is
open. With pytest:

    @pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: check.__name__)
    def test_my_storage(check, tmp_path):
        check(lambda: MyStorage(tmp_path))

These checks simulate no crash or power loss, so they cannot detect a missing sync. `check_crashes`
can detect a missing sync in a storage that is built on `raft.wal.Files`.

Source: modeled on openraft's test suite for log stores.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import zip_longest
from random import Random
from typing import Protocol, TypeAlias

from attrs import fields

from raft.entries import NO_ENTRIES, Entries, Entry, EntryKind
from raft.membership.configuration import Configuration
from raft.outputs import Persist
from raft.stored import HardState, Snapshot, Stored
from raft.testing.simulated_disk import DiskStopped, SimulatedDisk


class Storage(Protocol):
    """Durable storage for one Raft server's hard state, log and snapshot.

    A storage may also have a `close` method without arguments.
    """

    def load(self) -> Stored:
        """Return the state that the storage contained when it was opened."""

    def write(self, persists: Sequence[Persist], /) -> object:
        """Write the `Persist` requests in order, and return only when the writes are durable."""


Open: TypeAlias = Callable[[], Storage]

_VOTERS = Configuration(("n1", "n2", "n3"))
#: Server IDs that a column's type, length or separator could change.
_IDS = ("007", "a b,'c\"/:#", "\N{LOCK}" + "\N{GREEK SMALL LETTER ALPHA}" * 125 + "x")
_EVERY_FIELD = Configuration(
    voters=_IDS,
    voters_outgoing=("n1", "n2", "n3"),
    learners=("N1",),
    learners_next=("n2",),
    witnesses=("n3",),
    auto_leave=True,
    addresses={"n1": "[2001:db8::1]:7000", "N1": "h" * 1024},
    metadata={"007": bytes(range(256)) * 16},
    cluster_id="c" * 64,
    removed=("old2", "old1"),
    removed_witnesses=("old3",),
)


def essence(stored: Stored) -> tuple[HardState, Snapshot | None, list[Entry]]:
    """Return the hard state, the snapshot, and the entries after the snapshot.

    Entries that the snapshot covers are omitted, because a storage may drop them.
    """
    behind = stored.snapshot.index if stored.snapshot else 0
    log = [entry for entry in stored.entries if entry.index > behind]
    return stored.hard_state, stored.snapshot, log


class PersistModel:
    """Generates random `Persist` outputs, and tracks what the storage must hold after each one.

    Attributes:
        states: The initial state, followed by the state after each `Persist`.
    """

    def __init__(self, rng: Random, start: Stored) -> None:
        self.states = [start]
        self._rng = rng

    def next(self) -> Persist:
        """Generate the next `Persist` at random, such as new entries, a vote or a snapshot."""
        kind = self._rng.random()
        if kind < 0.1:
            return self._snapshot_of_leader()
        if kind < 0.2:
            return self._snapshot_of_own()
        if kind < 0.3:
            return self._vote()
        return self._entries(replace=kind < 0.5)

    def put(
        self,
        hard_state: HardState,
        entries: Entries = NO_ENTRIES,
        snapshot: Snapshot | None = None,
        truncate_from: int = 0,
    ) -> Persist:
        """Return a `Persist` with the given fields, and append the expected state to `states`."""
        old = self.states[-1]
        log = {entry.index: entry for entry in old.entries}
        if truncate_from:
            log = {index: entry for index, entry in log.items() if index < truncate_from}
        if snapshot is not None and (
            snapshot.index not in log or log[snapshot.index].term != snapshot.term
        ):
            log = {}
        if entries:
            log = {index: entry for index, entry in log.items() if index < entries.first_index}
            log |= {entry.index: entry for entry in entries}
        newest = snapshot or old.snapshot
        self.states.append(
            Stored(
                hard_state=hard_state,
                snapshot=newest,
                entries=Entries.of(log.values()),
            )
        )
        return Persist(len(self.states) - 1, hard_state, entries, snapshot, truncate_from)

    def prefix(self, stored: Stored) -> int:
        """Return the largest `n` such that the first `n` `Persist`s produce `stored`, or -1."""
        found = essence(stored)
        for number in range(len(self.states) - 1, -1, -1):
            if essence(self.states[number]) == found:
                return number
        return -1

    # --- internals

    def _bounds(self) -> tuple[int, int, int]:
        """Return a random valid term and commit index, and the last log index."""
        old = self.states[-1]
        behind = old.snapshot.index if old.snapshot else 0
        last = max(old.entries.last_index if old.entries else 0, behind)
        term = max(1, old.hard_state.term + (self._rng.random() < 0.3))
        commit = self._rng.randint(min(max(old.hard_state.commit, behind), last), last)
        return term, commit, last

    def _hard_state(self, term: int, commit: int) -> HardState:
        old = self.states[-1].hard_state
        return HardState(term, old.voted_for if term == old.term else None, commit)

    def _vote(self) -> Persist:
        term, commit, _ = self._bounds()
        return self.put(HardState(term + 1, "n2", commit))

    def _entries(self, *, replace: bool) -> Persist:
        rng = self._rng
        term, commit, last = self._bounds()
        first, truncate_from = last + 1, 0
        if replace and last > commit:
            first, term = rng.randint(commit + 1, last), term + 1
            truncate_from = rng.choice((0, first))
        made = [
            Entry(term, index, rng.randbytes(rng.randint(0, 30)))
            for index in range(first, first + rng.randint(1, 6))
        ]
        return self.put(self._hard_state(term, commit), Entries.of(made), None, truncate_from)

    def _snapshot_of_leader(self) -> Persist:
        """Return a `Persist` that installs a leader's snapshot, which is ahead of the log."""
        term, _, last = self._bounds()
        index = last + self._rng.randint(1, 5)
        data = self._rng.randbytes(self._rng.randint(0, 80))
        snapshot = Snapshot(index, term, _VOTERS, 1, data)
        return self.put(self._hard_state(term, index), NO_ENTRIES, snapshot, index + 1)

    def _snapshot_of_own(self) -> Persist:
        """Return a `Persist` with a snapshot at a random committed entry, if the log has one."""
        term, commit, _ = self._bounds()
        old = self.states[-1]
        log = old.entries
        first = max(log.first_index, old.snapshot.index + 1 if old.snapshot else 1)
        if not log or commit < first:
            return self.put(self._hard_state(term, commit))
        index = self._rng.randint(first, commit)
        data = self._rng.randbytes(self._rng.randint(0, 80))
        snapshot = Snapshot(index, log.term_at(index), _VOTERS, 1, data)
        return self.put(self._hard_state(term, commit), snapshot=snapshot)


# --- single checks


def _same(found: Stored, expected: Stored) -> None:
    pairs = [(found.hard_state, expected.hard_state), (found.snapshot, expected.snapshot)]
    for loaded, written in (*pairs, *zip_longest(essence(found)[2], essence(expected)[2])):
        _same_fields(loaded, written, "")
    snapshot, entries = found.snapshot, found.entries
    # A server sends the entries that the snapshot covers to its followers, if they lead up to it.
    if snapshot and (snapshot.index, snapshot.term) in {(at.index, at.term) for at in entries}:
        known = {entry.index: entry for entry in expected.entries}
        for entry in entries:
            _same_fields(entry, known.get(entry.index, entry), "")


def _same_fields(loaded: object, written: object, path: str) -> None:
    """Compare field by field, because `Configuration.__eq__` ignores some."""
    path = path or (f"entry {written.index}" if isinstance(written, Entry) else "")
    if isinstance(written, HardState | Snapshot | Entry | Configuration) and isinstance(
        loaded, type(written)
    ):
        for name in (each.name for each in fields(type(written))):
            where = f"{path or type(written).__name__}.{name}"
            _same_fields(getattr(loaded, name), getattr(written, name), where)
    elif loaded != written or (path.endswith(".payload") and not isinstance(loaded, bytes)):
        raise AssertionError(
            f"{path or 'Stored'}: the storage loaded {_brief(loaded)}, but the written state is "
            f"{_brief(written)}"
        )


def _brief(value: object) -> str:
    return f"{value[:40]!r} ({len(value)} bytes)" if isinstance(value, bytes) else repr(value)[:400]


def _close(storage: Storage) -> None:
    close = getattr(storage, "close", None)
    if close is not None:
        close()


@contextmanager
def _opened(open_storage: Open) -> Iterator[Storage]:
    """Open the storage, and close it when the `with` block exits."""
    storage = open_storage()
    try:
        yield storage
    finally:
        _close(storage)


def _check_place(open_storage: Open, expected: Stored) -> None:
    with _opened(open_storage) as storage:
        _same(storage.load(), expected)


def _writes(open_storage: Open, *written: tuple[HardState, Entries, Snapshot | None, int]) -> None:
    """Write each tuple of `written` as one `Persist`, and then reopen and check the storage."""
    model = PersistModel(Random(0), Stored())
    for values in written:
        with _opened(open_storage) as storage:
            storage.write([model.put(*values)])
        _check_place(open_storage, model.states[-1])


def _log(first: int, *terms: int) -> Entries:
    return Entries.of(
        Entry(term, index, b"%d/%d" % (term, index)) for index, term in enumerate(terms, first)
    )


def a_new_place_is_empty(open_storage: Open) -> None:
    """Check that a storage that was never written to is empty, even after it is reopened."""
    for _ in range(2):
        with _opened(open_storage) as storage:
            found = storage.load()
        _same(found, Stored())
        assert found.applied == 0, found.applied


def term_vote_and_commit_index_are_kept_together(open_storage: Open) -> None:
    """Check that the loaded term, vote and commit index all come from the last write.

    A term and a vote from different writes could let a server vote twice in one term.
    """
    states = [
        HardState(1, "n1", 0),
        HardState(2, None, 0),
        HardState(2, "n2", 0),
        *(HardState(term, server) for term, server in enumerate(_IDS, 3)),
        HardState(2**40, "n3", 0, regressed=True),
        HardState(2**40 + 1),
    ]
    _writes(open_storage, *((state, NO_ENTRIES, None, 0) for state in states))


def entries_of_every_kind_are_kept(open_storage: Open) -> None:
    """Check that the storage keeps entries of every `EntryKind`, including a payload of 8 MiB."""
    kinds = Entries.of(
        [
            Entry(1, 1, kind=EntryKind.EMPTY),
            Entry(1, 2, b""),
            Entry(1, 3, b"context", EntryKind.CONFIGURATION, _VOTERS),
            Entry(4, 4, Random(0).randbytes(8 << 20)),
            Entry(4, 5, b"\x00\xff", EntryKind.CONFIGURATION, _EVERY_FIELD),
            Entry(4, 6, b" 007\r\n\x00"),
            Entry(2**40, 7, kind=EntryKind.EMPTY),
        ]
    )
    _writes(open_storage, (HardState(2**40), kinds, None, 0))


def entries_replace_everything_from_their_first_index_on(open_storage: Open) -> None:
    """Check that new entries replace all stored entries at or after the first new entry's index.

    Stored entries beyond the last new entry are removed too.
    """
    state = HardState(3)
    _writes(
        open_storage,
        (state, _log(1, 1, 1, 1, 1), None, 0),
        (state, _log(2, 2), None, 0),
        (state, _log(3, 3, 3), None, 0),
        (state, _log(1, 3), None, 0),
    )


def a_truncation_removes_the_tail(open_storage: Open) -> None:
    """Check that a `Persist` removes the entries at or after its `truncate_from` index.

    The truncation applies whether or not the `Persist` has new entries, and happens before any new
    entries are appended. The longest log has 12,000 entries.
    """
    state = HardState(2)
    _writes(
        open_storage,
        (state, _log(1, 1, 1, 1, 1), None, 0),
        (state, NO_ENTRIES, None, 3),
        (state, _log(2, 2), None, 2),
        (state, NO_ENTRIES, None, 3),
        (state, NO_ENTRIES, None, 1),
        (state, _log(1, *[1] * 12_000), None, 0),
        (state, _log(1200, 2), None, 1200),
        (HardState(2, None, 1100), NO_ENTRIES, Snapshot(1100, 1, _VOTERS, 1, b"state"), 0),
    )


def a_snapshot_leaves_the_entries_behind_it(open_storage: Open) -> None:
    """Check that writing a snapshot preserves the log entries after the snapshot's index.

    A storage must keep these entries if the log has an entry with the snapshot's index and term.
    The snapshots use every field, and the largest has 17 MiB.
    """
    state, later = HardState(1, None, 3), HardState(2, None, 5)
    _writes(
        open_storage,
        (state, _log(1, 1, 1, 1, 1, 1), None, 0),
        (state, NO_ENTRIES, Snapshot(2, 1, _VOTERS, 1, b"two"), 0),
        (state, _log(6, 1), None, 0),
        (state, NO_ENTRIES, Snapshot(3, 1, _VOTERS, 1, b""), 0),
        (later, NO_ENTRIES, Snapshot(4, 1, _VOTERS, 2, Random(0).randbytes(17 << 20)), 0),
        (later, NO_ENTRIES, Snapshot(5, 1, _EVERY_FIELD, 3, b"\x00\xff\r\n "), 0),
    )


def a_snapshot_replaces_a_log_that_it_contradicts(open_storage: Open) -> None:
    """Check that a snapshot replaces the whole log if the log lacks the snapshot's last entry.

    The log either ends before that entry's index, or has a different term at that index. The
    indexes reach 2**53: a cluster that is restored from a backup continues above 2**32.

    Source: Raft paper, section 7.
    """
    state = HardState(3)
    _writes(
        open_storage,
        (state, _log(1, 1, 1, 1), None, 0),
        (state, NO_ENTRIES, Snapshot(2, 3, _VOTERS, 1, b"two"), 3),
        (state, _log(3, 3), None, 0),
        (state, _log(10, 3, 3), Snapshot(9, 3, _VOTERS, 1, b"nine"), 10),
        (state, NO_ENTRIES, Snapshot(20, 3, _VOTERS, 1, memoryview(b"twenty")), 21),
        *_large_indexes(),
    )


def _large_indexes() -> Iterator[tuple[HardState, Entries, Snapshot | None, int]]:
    """Yield logs that cross the limits of integer and float types, and of decimal widths."""
    for limit in (2**16, 10**6, 10**8, 2**31, 2**32, 10**10, 10**12, 2**53):
        base, term = limit - 3, limit + 1
        first = Snapshot(base, term, _VOTERS, base - 1, b"first")
        second = Snapshot(limit + 1, term, _VOTERS, limit + 1, b"second")
        yield HardState(term, None, base), _log(base + 1, *[term] * 8), first, base + 1
        yield HardState(term + 1, None, limit + 1), _log(limit + 3, term + 1), second, 0


def many_are_written_as_one_by_one(open_storage: Open) -> None:
    """Check that one `write` of many `Persist`s has the same result as one `write` for each."""
    model = PersistModel(Random(1), Stored())
    with _opened(open_storage) as storage:
        storage.write([model.next() for _ in range(50)])
    _check_place(open_storage, model.states[-1])


def nothing_is_forgotten_over_many_lives(open_storage: Open) -> None:
    """Repeatedly write random data and reopen the storage; check that no data is lost."""
    for seed in range(5):
        rng = Random(seed)
        with _opened(open_storage) as storage:
            model = PersistModel(rng, storage.load())
        for _ in range(20):
            with _opened(open_storage) as storage:
                _same(storage.load(), model.states[-1])
                for _ in range(rng.randint(1, 5)):
                    storage.write([model.next() for _ in range(rng.randint(1, 4))])


STORAGE_CHECKS: tuple[Callable[[Open], None], ...] = (
    a_new_place_is_empty,
    term_vote_and_commit_index_are_kept_together,
    entries_of_every_kind_are_kept,
    entries_replace_everything_from_their_first_index_on,
    a_truncation_removes_the_tail,
    a_snapshot_leaves_the_entries_behind_it,
    a_snapshot_replaces_a_log_that_it_contradicts,
    many_are_written_as_one_by_one,
    nothing_is_forgotten_over_many_lives,
)
"""All storage checks. Run each check on its own empty storage, such as a new directory."""


# --- crashes


def check_crashes(open_on: Callable[[SimulatedDisk], Storage], rng: Random, *, lives: int) -> None:
    """Test a `Storage` implementation with repeated crashes on a simulated disk.

    After each crash, the recovered state is checked.

    Each simulated process ends after a random number of disk operations, with a process kill or a
    power loss. A power loss discards a random part of the unsynced writes, so a missing sync
    appears as a lost write.

    Args:
        open_on: A function that opens the storage on the given `SimulatedDisk`, which implements
            `raft.wal.Files`.
        rng: Determines the writes, the crash points, and what survives each crash.
        lives: Number of times that the storage is opened, written to and crashed.

    Raises:
        AssertionError: The storage lost a write, returned a state that was never written, or could
            not be opened after a crash.

    >>> from raft.wal import WalStorage
    >>> check_crashes(lambda disk: WalStorage(disk, log_id=bytes(16)), Random(1), lives=20)
    """
    if not isinstance(rng, Random):
        raise TypeError(f"rng must be a Random, such as Random(1), not {type(rng).__name__}")
    disk = SimulatedDisk(rng, sector=64)
    state = Stored()
    for _ in range(lives):
        disk.stop_at = disk.operations + int(2 ** rng.uniform(0, 8))
        model = PersistModel(rng, state)
        written = _live(open_on, disk, model, rng)
        if rng.random() < 0.6:
            disk.crash()
        disk.stop_at = None

        with _process(open_on, disk, written) as storage:
            found = storage.load()
        prefix = model.prefix(found)
        assert prefix >= 0, f"the storage loaded a state that was never written: {found}"
        assert prefix >= written, (
            f"the storage lost writes: {written} had completed, but only {prefix} were recovered"
        )
        state = model.states[prefix]
        # The state that `load` returned must survive another crash.
        disk.crash()


def _live(
    open_on: Callable[[SimulatedDisk], Storage],
    disk: SimulatedDisk,
    model: PersistModel,
    rng: Random,
) -> int:
    """Write random batches until the disk stops; return the number of complete `Persist`s."""
    written = 0
    with suppress(DiskStopped), _process(open_on, disk, written) as storage:
        _same(storage.load(), model.states[0])
        for _ in range(60):
            storage.write([model.next() for _ in range(rng.randint(1, 4))])
            written = len(model.states) - 1
    return written


@contextmanager
def _process(
    open_on: Callable[[SimulatedDisk], Storage], disk: SimulatedDisk, written: int
) -> Iterator[Storage]:
    """Open a storage for one simulated process, which ends when the `with` block exits.

    The exit simulates a crash: the disk stops accepting writes, and only then is the storage
    closed.
    """
    try:
        storage = open_on(disk)
    except DiskStopped:
        raise
    except Exception as error:  # The storage under test may raise anything.
        raise AssertionError(
            f"the storage cannot be opened after {written} completed writes: {error!r}"
        ) from error
    try:
        yield storage
    finally:
        disk.stop_at = 0
        with suppress(Exception):  # The process has crashed, so its writes must fail.
            _close(storage)
