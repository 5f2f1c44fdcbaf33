"""Damage to any file of a log is harmless, or raises an error that names the file."""

from __future__ import annotations

from copy import deepcopy
from itertools import product
from random import Random

import pytest

from raft import Configuration, Entries, HardState, Persist
from raft.testing import SimulatedDisk
from raft.wal import (
    SnapshotMissing,
    WalCorrupted,
    WalDamaged,
    WalForeign,
    WalStorage,
    read_log,
    salvage,
)
from raft.wal.watermark import WATERMARK_BYTES
from tests.support.raft.logs import (
    contents,
    entry,
    last_index,
    open_log,
    replace,
    snapshot,
)


def write_log(*, snapshots=(3, 7), trailing=2):
    """Write 16 entries in four segments; return the disk, the log and each file's versions."""
    disk, versions = SimulatedDisk(Random(1)), {}
    for index in range(1, 17):
        if index % 4 == 1:
            log = open_log(disk, trailing)
        log.write([entry(index)])
        if index in snapshots:
            log.write([snapshot(index)])
        for name, data in contents(disk).items():
            versions.setdefault(name, {})[data] = None
    return disk, log, versions


#: By kind of damage, the contents that a file may have afterwards; None is a deleted file.
DAMAGE = {
    "bit flipped": lambda data, _: [
        data[:at] + bytes([data[at] ^ 1 << at % 8]) + data[at + 1 :]
        for at in range(0, len(data), 7)
    ],
    "truncated": lambda data, _: [data[:at] for at in range(0, len(data), 7)],
    "zeroed": lambda data, _: [data[:at].ljust(len(data), b"\0") for at in range(0, len(data), 29)],
    "deleted": lambda *_: [None],
    "older copy": lambda _, versions: list(versions),
}


@pytest.mark.slow
@pytest.mark.parametrize(("damage", "end"), list(product(DAMAGE, ["closed", "killed"])))
def test_damage_to_any_file_is_harmless_or_reported(damage, end):
    intact, log, versions = write_log()
    if end == "closed":
        log.close()
        intact.crash()
    expected, reported = read_log(intact, trailing=0).stored, set()
    for name, data in contents(intact).items():
        for damaged in DAMAGE[damage](data, versions[name]):
            disk = deepcopy(intact)
            replace(disk, name, damaged)
            before = contents(disk)
            try:
                outcome = open_log(disk, trailing=0).stored
            except WalDamaged as error:
                outcome = error
            if not isinstance(outcome, WalDamaged):
                assert outcome == expected, f"{name} became {damaged!r}"
                continue
            reported.add(name)
            assert (outcome.file, outcome.voters) == (name, 3)
            assert name in str(outcome)
            assert "backup" in str(outcome)
            assert contents(disk) == before
    assert reported >= {"00000002.wal", "00000003.wal", "00000004.wal"}
    assert "watermark" not in reported


def test_a_deleted_last_segment_is_detected_after_a_power_cut():
    for seed in range(20):
        disk = SimulatedDisk(Random(seed))
        open_log(disk).write([entry(1)])
        open_log(disk).write([entry(2)])
        disk.crash()
        disk.delete("00000002.wal")

        with pytest.raises(WalCorrupted, match=r"00000002\.wal"):
            open_log(disk)


@pytest.mark.parametrize("has_watermark", [True, False])
def test_a_snapshot_without_a_log_is_not_a_new_log(has_watermark):
    disk, _, _ = write_log()
    for name in disk.names():
        if name.endswith(".wal") or (name == "watermark" and not has_watermark):
            disk.delete(name)
    before = contents(disk)

    with pytest.raises(WalCorrupted) as raised:
        open_log(disk)

    assert raised.value.voters == (3 if has_watermark else 0)
    assert contents(disk) == before


def test_a_snapshot_is_named_after_the_segment_with_its_record_was_deleted():
    disk = SimulatedDisk(Random(1))
    open_log(disk).write([snapshot(5)])
    open_log(disk).write([entry(6)])
    (name,) = (name for name in disk.names() if name.endswith(".snapshot"))
    assert "00000001.wal" not in disk.names()
    disk.flip(name, 0, 1)

    with pytest.raises(SnapshotMissing, match=name):
        open_log(disk)


def test_segments_of_another_log_do_not_match_the_watermark():
    disk, other = SimulatedDisk(Random(1)), SimulatedDisk(Random(1))
    open_log(disk).write([entry(1)])
    WalStorage(other, log_id=b"x" * 16).write([entry(1), entry(2)])
    replace(disk, "00000001.wal", other.read("00000001.wal"))

    with pytest.raises(WalForeign, match=r"00000001\.wal .* watermark file belong to different"):
        open_log(disk)


def test_copies_with_other_names_are_neither_read_nor_deleted():
    disk, _, _ = write_log()
    disk.append("copy.wal", b"x")
    disk.append("backup.snapshot", b"x")

    open_log(disk).write([snapshot(16)])

    assert {"copy.wal", "backup.snapshot"} <= set(disk.names())


def test_the_error_has_the_number_of_voters_of_the_last_configuration():
    disk = SimulatedDisk(Random(1))
    alone = Entries(3, ((3, 1),), (b"", b""), ((3, Configuration(("n1",))), (4, None)))
    log = open_log(disk)
    log.write([entry(1), entry(2), Persist(3, HardState(1, "n1", 2), alone)])
    log.write([snapshot(2)])  # with the earlier configuration
    disk.delete("00000001.wal")

    with pytest.raises(WalCorrupted) as raised:
        open_log(disk)

    assert raised.value.voters == 1


def test_a_write_costs_one_sync_and_the_watermark_file_is_bounded(monkeypatch):
    disk = SimulatedDisk(Random(1))
    log, synced = open_log(disk), []
    monkeypatch.setattr(disk, "sync", synced.append)
    monkeypatch.setattr("raft.wal.storage.WATERMARKS_MAX", 10)

    for index in range(1, 13):
        log.write([entry(index)])

    assert (synced.count("00000001.wal"), synced.count("watermark")) == (12, 1)
    assert len(disk.read("watermark")) == 3 * WATERMARK_BYTES


def test_a_closed_log_rejects_writes():
    log = open_log(SimulatedDisk(Random(1)))
    log.close()
    log.close()

    with pytest.raises(ValueError, match="closed"):
        log.write([entry(1)])


# --- salvage


@pytest.mark.parametrize(
    ("name", "left"),
    [("00000001.wal", 16), ("00000002.wal", 7), ("00000003.wal", 8), ("00000004.wal", 12)],
)
def test_salvage_returns_everything_up_to_the_first_loss_that_no_snapshot_covers(name, left):
    disk, _, _ = write_log(snapshots=(7,), trailing=100)
    replace(disk, name, None if name >= "00000003.wal" else disk.read(name)[:-5])
    before = contents(disk)

    stored = salvage(disk)

    assert last_index(stored) == left
    assert stored.snapshot.data == b"the state at 7"
    assert contents(disk) == before


@pytest.mark.parametrize(("trailing", "left"), [(100, 16), (2, 0)])
def test_salvage_does_without_a_damaged_snapshot_if_all_entries_are_there(trailing, left):
    disk, _, _ = write_log(trailing=trailing)
    disk.flip(read_log(disk).snapshot_file, 0, 1)

    stored = salvage(disk)

    assert (stored.snapshot, last_index(stored)) == (None, left)
