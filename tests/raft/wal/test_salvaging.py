"""`salvage` returns the newest state that the readable records and snapshots prove."""

from __future__ import annotations

from copy import deepcopy
from random import Random
from unittest.mock import patch

import pytest

from raft import Config, Configuration, Entries, HardState, Persist, Raft, Snapshot
from raft.entries import NO_ENTRIES
from raft.testing import SimulatedDisk
from raft.wal import WalForeign, WalStorage, WriteGuard, read_log, salvage
from raft.wal.records import HEADER_BYTES, PREAMBLE_BYTES, RecordKind, encode_record, segment_seed
from tests.support.raft.logs import (
    LOG,
    THREE,
    contents,
    entry,
    last_index,
    open_log,
    replace,
    snapshot,
)

FIRST = "00000001.wal"


def write(*persists, disk=None):
    """Write one segment; return the disk, and the offset of the record of each `Persist`."""
    disk = disk or SimulatedDisk(Random(1))
    log, offsets = open_log(disk), []
    name = max(name for name in disk.names() if name.endswith(".wal"))
    commit = 0
    for persist in persists:
        commit = persist.hard_state.commit = max(commit, persist.hard_state.commit)
        offsets.append(len(disk.read(name)))
        log.write([persist])
    return disk, offsets


def entries(first, last):
    return [entry(index) for index in range(first, last + 1)]


def in_term(term, index, commit):
    return Persist(1, HardState(term, "n1", commit), Entries(index, ((index, term),), (b"y",)))


def index_in(data):
    """Verify the data that `snapshot` writes, and return the snapshot's index."""
    return int(data.split()[-1]) if data.startswith(b"the state at ") else None


def salvaged(disk, **options):
    """Call `salvage`, and check that no file changes and that a server accepts the result."""
    before = contents(disk)
    stored = salvage(disk, **options)
    assert contents(disk) == before
    Raft("n1", Config(), rng=Random(1), now=0.0, stored=stored)
    return stored


def test_a_bit_flip_loses_only_entries_that_no_snapshot_covers():
    # The snapshot's record follows two entries that the snapshot does not cover.
    intact, offsets = write(*entries(1, 8), snapshot(6), *entries(9, 11))
    lost = dict(zip(offsets, [*range(1, 9), 0, 9, 10, 11], strict=True))
    for position in range(len(intact.read(FIRST))):
        disk = deepcopy(intact)
        disk.flip(FIRST, position, 1)
        index = lost.get(max((each for each in offsets if each <= position), default=0), 0)

        stored = salvaged(disk)

        assert last_index(stored) == (index - 1 if index > 6 else 11), position


def test_entries_before_the_damage_extend_a_snapshot_after_the_damage():
    disk, offsets = write(*entries(1, 2), snapshot(2), *entries(3, 9), snapshot(6))
    disk.flip(FIRST, offsets[-2], 1)

    stored = salvaged(disk)

    assert (stored.snapshot.index, last_index(stored)) == (6, 8)


def test_a_snapshot_replaces_a_longer_log_that_conflicts_with_the_snapshot():
    installed = Persist(1, HardState(2, None, 4), NO_ENTRIES, Snapshot(4, 2, THREE, 1, b"new"), 5)
    stale = [in_term(1, index, 0) for index in range(1, 9)]
    disk, offsets = write(*stale, installed)
    disk.flip(FIRST, offsets[-2], 1)

    stored = salvaged(disk)

    assert (stored.snapshot.data, last_index(stored), stored.hard_state.term) == (b"new", 4, 2)


@pytest.mark.parametrize(("term", "commit", "left"), [(1, 0, 3), (2, 2, 3), (2, 0, 2)])
def test_entries_are_joined_across_a_lost_record_only_if_the_logs_match(term, commit, left):
    vote = Persist(1, HardState(term, "n1", commit), NO_ENTRIES)
    disk, offsets = write(entry(1), in_term(1, 2, commit), vote, in_term(term, 3, commit))
    disk.flip(FIRST, offsets[2], 1)

    assert last_index(salvaged(disk)) == left


@pytest.mark.parametrize("has_watermark", [True, False])
def test_records_are_read_after_a_damaged_preamble(has_watermark):
    disk, _ = write(*entries(1, 3))
    disk.flip(FIRST, 0, 1)
    if not has_watermark:
        disk.delete("watermark")

    assert last_index(salvaged(disk)) == 3


def test_records_that_an_earlier_start_discarded_are_ignored():
    disk = SimulatedDisk(Random(1))
    log = open_log(disk)
    log.write(entries(1, 2))
    durable, torn = disk.read("watermark"), len(disk.read(FIRST))
    log.write(entries(3, 6))
    disk.flip(FIRST, torn, 1)
    replace(disk, "watermark", durable)
    write(in_term(2, 3, 2), disk=disk)

    assert salvaged(disk) == read_log(disk).stored


@pytest.mark.parametrize(
    ("kind", "body"), [(RecordKind.MARK, b""), (RecordKind.PERSIST, b"\x01"), (9, b"")]
)
def test_records_without_a_usable_body_are_skipped(kind, body):
    disk, offsets = write(*entries(1, 2))
    disk.flip(FIRST, offsets[1] + HEADER_BYTES, 1)
    seed = segment_seed(LOG, 1) + len(disk.read(FIRST))
    disk.append(FIRST, encode_record(kind, body, 4, 3, seed))

    assert last_index(salvaged(disk)) == 1


def test_entries_after_a_gap_in_the_indexes_are_not_kept():
    with patch.object(WriteGuard, "admit"):  # as in releases that accepted a gap
        disk, _ = write(*entries(1, 2), *entries(5, 6))

    assert last_index(salvaged(disk)) == 2


def test_a_renamed_segment_after_the_damage_is_reported():
    disk, offsets = write(*entries(1, 2))
    disk.append("00000002.wal", disk.read(FIRST))
    disk.flip(FIRST, offsets[0], 1)

    with pytest.raises(WalForeign):
        salvage(disk)


def test_a_segment_of_another_log_after_the_damage_is_not_used():
    disk, offsets = write(*entries(1, 3))
    disk.flip(FIRST, offsets[1], 1)
    other = SimulatedDisk(Random(1))
    for persists in (entries(1, 1), entries(2, 9)):
        WalStorage(other, log_id=b"x" * 16).write(persists)
    disk.append("00000002.wal", other.read("00000002.wal"))

    assert last_index(salvaged(disk)) == 1


# --- snapshots whose record is lost


def test_a_truncated_log_never_hides_a_snapshot_that_the_application_verifies():
    intact, offsets = write(*entries(1, 8), snapshot(6))
    for size in range(0, offsets[-1], 5):
        disk = deepcopy(intact)
        replace(disk, FIRST, disk.read(FIRST)[:size])
        readable = sum(end <= size for end in offsets[1:])

        stored = salvaged(disk, snapshot_index=index_in)

        assert (stored.snapshot.index, last_index(stored)) == (6, max(6, readable))
        assert last_index(salvaged(disk)) == readable


def test_a_snapshot_without_a_record_is_extended_with_the_later_entries():
    disk, _ = write(*entries(1, 3), snapshot(3))
    write(entry(4), snapshot(4), disk=disk)
    two = Configuration(("n1", "n2"))
    change = Persist(1, HardState(1, "n1", 4), Entries(5, ((5, 1),), (b"",), ((5, two),)))
    _, offsets = write(change, entry(6), snapshot(6, two), *entries(7, 8), disk=disk)
    disk.flip("00000003.wal", offsets[2], 1)

    stored = salvaged(disk, snapshot_index=index_in)

    assert stored.snapshot == Snapshot(6, 1, two, 5, b"the state at 6")
    assert last_index(stored) == 8


def test_a_snapshot_without_a_record_is_not_extended_with_a_log_that_may_conflict():
    disk, offsets = write(*(in_term(1, index, 0) for index in range(1, 9)), snapshot(4))
    disk.flip(FIRST, offsets[-1], 1)

    assert last_index(salvaged(disk, snapshot_index=index_in)) == 4


def test_an_incomplete_snapshot_file_is_ignored():
    disk, _ = write(*entries(1, 3), snapshot(2))
    disk.append(f"{6:020}.snapshot", b"the sta")
    disk.flip(FIRST, PREAMBLE_BYTES, 1)

    stored = salvaged(disk, snapshot_index=index_in)

    assert (stored.snapshot.index, last_index(stored)) == (2, 3)


def test_the_application_cannot_accept_a_snapshot_that_fails_the_checksum_in_the_log():
    disk, _ = write(*entries(1, 3), snapshot(2))
    replace(disk, read_log(disk).snapshot_file, b"the state at 9")

    stored = salvaged(disk, snapshot_index=index_in)

    assert (stored.snapshot, last_index(stored)) == (None, 3)
