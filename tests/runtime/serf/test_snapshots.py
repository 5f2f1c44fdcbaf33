"""The Serf snapshot file on a real disk."""

from __future__ import annotations

import asyncio
import resource
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from serfevents.records import Alive, Clock, EventClock, Leave, NotAlive
from serfevents.snapshots.snapshot import SIZE_MIN
from shoal.disk import serf_snapshot
from shoal.runtime.serf import snapshots
from shoal.runtime.serf.files import FileError
from shoal.runtime.serf.journal import Journal
from shoal.runtime.serf.snapshots import SnapshotFile

pytestmark = pytest.mark.real_time

ADDRESS = ("10.0.0.1", 7946)


class Disk:
    """A snapshot file, and the journal lines logged while it is open."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.lines: list[str] = []
        self._opened: list[SnapshotFile] = []

    def open(self, *, rejoin_after_leave: bool = False) -> SnapshotFile:
        journal = Journal(clock=lambda: 0.0)
        journal.listen("trace", self.lines.append)
        file = SnapshotFile(self.path, rejoin_after_leave=rejoin_after_leave, journal=journal)
        self._opened.append(file)
        return file

    async def failed(self) -> None:
        """Wait until the journal reports a failure."""
        while not self.said("Failed to update snapshot"):  # noqa: ASYNC110 - a line is no future
            await asyncio.sleep(0.001)

    def restored(self) -> tuple[Alive, ...]:
        """Return the members that a start would find now, without one."""
        found = serf_snapshot.read(self.path, rejoin_after_leave=False)
        return () if found is None else found.recovered.alive

    def run(self, work: Callable[[], Awaitable[None]]) -> None:
        async def bounded() -> None:
            async with asyncio.timeout(60.0):
                await work()
            for file in self._opened:
                file.close()

        asyncio.run(bounded())

    def said(self, text: str) -> bool:
        return any(text in line for line in self.lines)


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    return Disk(tmp_path / "snapshot")


def test_appended_records_are_recovered(disk: Disk) -> None:
    async def work() -> None:
        first = disk.open()
        for record in (Alive("a", ADDRESS), Alive("b", ADDRESS), NotAlive("b"), EventClock(7)):
            first.append(record)
        first.close()

        recovered = disk.open().recovered
        assert recovered.alive == (Alive("a", ADDRESS),)
        assert recovered.event_clock == 7

    disk.run(work)


@pytest.mark.slow
def test_lines_are_written_soon(disk: Disk) -> None:
    async def work() -> None:
        disk.open().append(Clock(3))
        assert disk.path.read_bytes() == b""

        while disk.path.read_bytes() != b"clock: 3\n":  # noqa: ASYNC110 - a file is no future
            await asyncio.sleep(0.05)

    disk.run(work)


def test_a_leave_is_written_immediately_and_voids_earlier_records(disk: Disk) -> None:
    async def work() -> None:
        first = disk.open()
        first.append(Alive("a", ADDRESS))
        first.append(Leave())
        assert disk.path.read_bytes() == b"alive: a 10.0.0.1:7946\nleave\n"

        assert disk.open().recovered.alive == ()
        assert disk.open(rejoin_after_leave=True).recovered.alive == (Alive("a", ADDRESS),)

    disk.run(work)


def test_a_torn_line_is_cut_off(disk: Disk) -> None:
    disk.path.write_bytes(b"clock: 5\nalive: a 10.0")

    async def work() -> None:
        file = disk.open()
        assert file.recovered.clock == 5
        file.append(Clock(6))
        file.close()

    disk.run(work)
    assert disk.path.read_bytes() == b"clock: 5\nclock: 6\n"
    assert disk.said("line 2 of the snapshot was skipped: torn b'alive: a 10.0'")


@pytest.mark.slow
def test_a_file_that_has_grown_is_replaced(disk: Disk) -> None:
    async def work() -> None:
        file = disk.open()
        for number in range(SIZE_MIN // 10):
            file.append(Clock(number + 1))
        file.append(Leave())
        file.close()

    disk.run(work)
    expected = b"leave\nclock: 13107\nevent-clock: 0\nquery-clock: 0\n"
    assert disk.path.read_bytes() == expected
    assert [path.name for path in disk.path.parent.iterdir()] == ["snapshot"]
    assert disk.said("Compacted the snapshot")


def test_a_replacement_that_was_not_renamed_is_found(disk: Disk) -> None:
    """Serf deletes the file before it renames the new one."""
    disk.path.with_name("snapshot.compact").write_bytes(b"clock: 9\n")

    async def work() -> None:
        assert disk.open().recovered.clock == 9

    disk.run(work)
    assert disk.path.read_bytes() == b"clock: 9\n"


@pytest.mark.slow
def test_a_replacement_that_fails_leaves_the_file_in_use(disk: Disk) -> None:
    async def work() -> None:
        file = disk.open()
        disk.path.with_name("snapshot.compact").mkdir()
        for number in range(SIZE_MIN // 10):
            file.append(Clock(number + 1))
        file.append(Leave())
        file.append(Clock(99999))
        file.close()

    disk.run(work)
    assert disk.said("[ERR] serf: Failed to update snapshot")
    assert disk.path.read_bytes().endswith(b"leave\nclock: 99999\n")


# --- a disk that is full for a while ----------------------------------------------------------


@contextmanager
def full_disk(room: int) -> Iterator[None]:
    """Let no file grow beyond so many bytes: the rest of a write fails, as without space."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (room, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))


def quick(monkeypatch: pytest.MonkeyPatch, *, retry: float) -> None:
    monkeypatch.setattr(snapshots, "FLUSH_INTERVAL", 0.001)
    monkeypatch.setattr(snapshots, "RETRY_INTERVAL", retry)


MANY = tuple(Alive(f"member-{number:03}", ADDRESS) for number in range(400))


@pytest.mark.parametrize("room", [0, 100, 9000])
def test_records_are_written_once_a_full_disk_has_space(
    disk: Disk, monkeypatch: pytest.MonkeyPatch, room: int
) -> None:
    quick(monkeypatch, retry=0.01)

    async def work() -> None:
        file = disk.open()
        with full_disk(room):
            for number, record in enumerate(MANY):
                file.append(record)
                if number % 100 == 0:
                    await asyncio.sleep(0.005)
            await disk.failed()

        # Nothing else happens in the cluster, and nobody closes the file.
        while disk.restored() != MANY:  # noqa: ASYNC110 - a file is no future
            await asyncio.sleep(0.01)

    disk.run(work)


def test_a_leave_after_the_disk_was_full_does_not_wait_for_the_next_try(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    quick(monkeypatch, retry=3600.0)

    async def work() -> None:
        file = disk.open()
        file.append(MANY[0])
        with full_disk(30):
            file.append(MANY[1])
            await disk.failed()
        file.append(Clock(7))
        file.append(Leave())

        assert disk.path.read_bytes() == b"leave\nclock: 7\nevent-clock: 0\nquery-clock: 0\n"

    disk.run(work)


def test_a_full_disk_keeps_old_records_and_no_partial_lines(disk: Disk) -> None:
    async def work() -> None:
        file = disk.open()
        file.append(MANY[0])
        file.append(MANY[1])
        with full_disk(50):
            file.close()

        assert disk.restored() == (MANY[0],)

    disk.run(work)


def test_a_file_that_can_not_be_opened_is_refused(disk: Disk) -> None:
    disk.path.mkdir()

    async def work() -> None:
        with pytest.raises(FileError, match="can't open the snapshot"):
            disk.open()

    disk.run(work)


def test_records_after_a_leave_count_only_after_a_rejoin(disk: Disk) -> None:
    async def work() -> None:
        file = disk.open()
        file.append(Leave())
        file.append(Alive("a", ADDRESS))
        file.resume()
        file.append(Alive("b", ADDRESS))
        file.close()

        assert disk.open().recovered.alive == (Alive("b", ADDRESS),)

    disk.run(work)


def test_records_reach_a_compacted_file_whose_directory_was_not_synced(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sync(path: Path) -> None:
        if path.is_dir():
            raise OSError("failed")

    async def work() -> None:
        file = disk.open()
        monkeypatch.setattr(snapshots, "FLUSH_INTERVAL", 0.0)
        monkeypatch.setattr(snapshots, "RETRY_INTERVAL", 3600.0)
        monkeypatch.setattr(serf_snapshot, "sync_path", sync)
        for time in range(SIZE_MIN // 20):
            file.append(EventClock(10**15 + time))
        await disk.failed()
        file.append(Alive("a", ADDRESS))
        await asyncio.sleep(0.001)  # the flush's timer is earlier
        assert disk.restored() == (Alive("a", ADDRESS),)

    disk.run(work)
