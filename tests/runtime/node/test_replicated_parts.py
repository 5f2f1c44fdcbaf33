"""In-process tests of the replicated store's log on disk, state machine and state."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from kvstore.codec.codec import decode_result, encode_command
from kvstore.commands import Get, Put, Range, Rebase
from kvstore.durations import Milliseconds, seconds
from kvstore.results import GetOk, PutOk
from raft import (
    Config,
    Configuration,
    ConfigurationChanged,
    Entries,
    Entry,
    HardState,
    LeaderChanged,
    LogRegression,
    Persist,
    QuiescenceChanged,
    Role,
    SendMessage,
    Snapshot,
    SnapshotInstalled,
)
from raft.outputs import Cause, RoleChanged
from raft.sessions import Close, Command, Register, encode_request
from raft.statemachine.replicated.state import CannotApply, request_entry
from raft.wal.recovered import SnapshotMissing
from raft.wal.recovery import WalCorrupted
from shoal.disk.directory_lock import DirectoryInUse
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.node.server.log_messages import narrate
from shoal.runtime.node.state.expiry import TICK_INTERVAL
from shoal.runtime.node.state.replica import ANSWER_BYTES_MAX, CannotRestore, Replica
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.responses import (
    Answered,
    Done,
    Gone,
    Oversized,
    Refused,
    Retry,
)
from tests.support.log_entries import upkeep_entry
from tests.support.single_server import ONE, Alone

# --- the log on disk -------------------------------------------------------------------------


def persist(seq: int, first: int, *payloads: bytes, snapshot: Snapshot | None = None) -> Persist:
    entries = Entries.of(Entry(1, first + at, payload) for at, payload in enumerate(payloads))
    return Persist(seq, HardState(1, "n1", first - 1), entries, snapshot)


def payloads(disk: LogDirectory) -> list[bytes]:
    return list(disk.stored.entries.payloads)


def test_written_entries_are_read_after_reopening(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path / "log")

    assert disk.write([persist(1, 1, b"a", b"b"), persist(2, 3, b"c")]) == 2
    disk.close()

    again = LogDirectory(tmp_path / "log")
    assert payloads(again) == [b"a", b"b", b"c"]
    assert again.stored.hard_state == HardState(1, "n1", 2)
    assert again.recovered.torn is None


def test_many_persists_share_one_sync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = LogDirectory(tmp_path)
    syncs: list[int] = []
    monkeypatch.setattr("shoal.disk.log_directory.sync_data", syncs.append)

    disk.write([persist(seq, seq, b"x") for seq in range(1, 101)])

    assert len(syncs) == 1
    assert disk.syncs == 1


def test_one_process_at_a_time_has_a_directory(tmp_path: Path) -> None:
    first = LogDirectory(tmp_path)

    with pytest.raises(DirectoryInUse):
        LogDirectory(tmp_path)

    first.close()
    LogDirectory(tmp_path).close()


@pytest.mark.slow
def test_a_torn_write_loses_nothing_that_was_reported_wherever_it_is_torn(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path / "log")
    disk.write([persist(1, 1, b"reported")])
    path = tmp_path / "log" / "00000001.wal"
    durable = path.stat().st_size
    watermark = (tmp_path / "log" / "watermark").read_bytes()
    disk.write([persist(2, 2, b"torn")])
    disk.close()
    (tmp_path / "log" / "watermark").write_bytes(watermark)  # as before the second write returned
    size = path.stat().st_size
    outcomes = set()

    for length in range(durable, size + 1):
        copy = tmp_path / f"copy-{length}"
        shutil.copytree(tmp_path / "log", copy)
        os.truncate(copy / "00000001.wal", length)
        again = LogDirectory(copy)
        outcomes.add(tuple(payloads(again)))
        again.write([persist(1, 2, b"new")])
        again.close()
        assert payloads(LogDirectory(copy)) == [b"reported", b"new"]

    assert outcomes == {(b"reported",), (b"reported", b"torn")}


def test_damage_to_durable_data_is_rejected(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path)
    disk.write([persist(1, 1, b"reported")])
    disk.close()
    path = tmp_path / "00000001.wal"
    content = path.read_bytes()
    path.write_bytes(content.replace(b"reported", b"rep0rted"))

    with pytest.raises(WalCorrupted):
        LogDirectory(tmp_path)

    path.write_bytes(content)
    assert payloads(LogDirectory(tmp_path)) == [b"reported"]


def test_segments_and_snapshots_that_are_not_needed_are_deleted(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path, segment_bytes=300, trailing=2)
    for index in range(1, 41):
        snapshot = Snapshot(index - 1, 1, ONE, 1, b"%d" % index) if index % 10 == 0 else None
        disk.write([persist(index, index, b"x" * 50, snapshot=snapshot)])
    disk.close()

    segments = sorted(int(path.stem) for path in tmp_path.glob("*.wal"))
    assert segments[0] > 1
    assert len(segments) < 6
    assert len(list(tmp_path.glob("*.snapshot"))) == 1
    again = LogDirectory(tmp_path, trailing=2)
    assert again.stored.snapshot is not None
    assert (again.stored.snapshot.index, again.stored.snapshot.data) == (39, b"40")
    assert again.stored.entries.first_index == 38
    assert again.stored.entries.last_index == 40


def test_a_snapshot_left_by_a_crash_is_skipped_and_deleted(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path)
    disk.write([persist(1, 1, b"a", snapshot=Snapshot(0, 0, ONE, 0, b"whole"))])
    disk.close()
    (tmp_path / f"{99:020}.snapshot").write_bytes(b"half")

    again = LogDirectory(tmp_path)
    again.write([persist(1, 2, b"b")])

    assert again.stored.snapshot is not None
    assert again.stored.snapshot.data == b"whole"
    assert [path.read_bytes() for path in tmp_path.glob("*.snapshot")] == [b"whole"]


def test_a_missing_snapshot_is_detected(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path)
    disk.write([persist(1, 2, b"b", snapshot=Snapshot(1, 1, ONE, 1, b"state"))])
    disk.close()
    for path in tmp_path.glob("*.snapshot"):
        path.unlink()

    with pytest.raises(SnapshotMissing):
        LogDirectory(tmp_path)


def test_everything_is_synced_before_it_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = LogDirectory(tmp_path, segment_bytes=1)
    calls: list[tuple[str, str]] = []

    def spy(home: Any, name: str, label: str) -> None:
        real: Callable[..., Any] = getattr(home, name)

        def call(file: int, *rest: Any) -> Any:
            target = Path(f"/proc/self/fd/{file}").readlink()
            calls.append((label, "directory" if target.is_dir() else target.suffix or target.name))
            return real(file, *rest)

        monkeypatch.setattr(home, name, call)

    spy(os, "pwrite", "write")
    spy(os, "fsync", "sync")
    spy(os, "fdatasync", "sync")

    disk.write([persist(1, 2, b"b", snapshot=Snapshot(1, 1, ONE, 1, b"state"))])

    assert calls == [
        # The new segment's beginning and its name; only then the watermark that refers to it.
        ("write", ".wal"),
        ("sync", ".wal"),
        ("sync", "directory"),
        ("write", "watermark"),
        ("sync", "watermark"),
        ("sync", "directory"),
        # The snapshot and its name, before the record that refers to it.
        ("write", ".snapshot"),
        ("sync", ".snapshot"),
        ("sync", "directory"),
        ("write", ".wal"),
        ("sync", ".wal"),
        ("write", "watermark"),
    ]


# --- the machine -----------------------------------------------------------------------------


def test_a_command_that_is_sent_twice_is_executed_once() -> None:
    alone = Alone().led()
    _, request = alone.session().command(encode_command(Put("a", b"1", cas=0)))

    first, second = alone.execute(request), alone.execute(request)

    assert first == second
    assert isinstance(first, Done)
    assert isinstance(decode_result(first.result), PutOk)


def test_has_advanced_is_set_by_a_write_but_not_by_a_read() -> None:
    alone = Alone().led()
    session = alone.session()
    alone.machine.has_advanced = False

    alone.answer(alone.machine.query(encode_command(Get("a")), alone.now))
    assert not alone.machine.has_advanced

    alone.execute(session.command(encode_command(Put("a", b"1")))[1])
    assert alone.machine.has_advanced


def test_reads_return_committed_state() -> None:
    alone = Alone().led()
    alone.execute(alone.session().command(encode_command(Put("a", b"1")))[1])

    answer = alone.answer(alone.machine.query(encode_command(Get("a")), alone.now))

    assert isinstance(answer, Done)
    result = decode_result(answer.result)
    assert isinstance(result, GetOk)
    assert result.entry is not None
    assert result.entry.value == b"1"


def test_many_requests_between_two_polls_are_one_write() -> None:
    alone = Alone().led()
    session = alone.session()
    for number in range(100):
        request = session.command(encode_command(Put(f"key-{number}", b"")))[1]
        alone.machine.execute(request, alone.now)

    came = alone.drain()

    assert len([each for each in came if isinstance(each, Persist) and each.entries]) == 1
    assert len([each for each in came if isinstance(each, Answered)]) == 100


def test_reads_between_two_polls_are_one_read_of_raft() -> None:
    """After a poll an answered write may be new to them."""
    alone = Alone().led()
    before = alone.machine.raft.stats.reads
    get = encode_command(Get("a"))

    asked = [alone.machine.query(get, alone.now) for _ in range(10)]
    answered = [each.request for each in alone.drain() if isinstance(each, Answered)]
    alone.answer(alone.machine.query(get, alone.now))

    assert answered == asked
    assert alone.machine.raft.stats.reads == before + 2


def test_a_follower_reports_that_it_is_not_the_leader() -> None:
    machine = ReplicatedStore("n1", Config(), rng=Random(1), now=0.0)

    executed, asked = machine.execute(b"x", 0.0), machine.query(b"x", 0.0)
    machine.handle_timeout(60.0)

    answers = [each for each in iter(machine.poll, None) if isinstance(each, Answered)]
    assert answers == [
        Answered(executed, Retry("this server does not lead")),
        Answered(asked, Retry("no leader is known, and 'n1' has not joined a Raft cluster")),
    ]


def test_an_oversized_proposal_is_rejected() -> None:
    alone = Alone(payload_size_max=100).led()

    assert isinstance(alone.execute(bytes(101)), Refused)


def test_misuse_raises_and_changes_nothing() -> None:
    alone = Alone().led()
    alone.drain()

    for misuse in (alone.machine.execute, alone.machine.query):
        with pytest.raises(TypeError):
            misuse("text", 0.0)  # type: ignore[arg-type]

    assert alone.drain() == []
    assert alone.machine.execute(encode_request(Register()), 0.0) == 1


def test_a_server_restarts_from_its_snapshot() -> None:
    alone = Alone(compact_every=10, trailing_entries=0).led()
    session = alone.session()
    for number in range(30):
        serial, request = session.command(encode_command(Put(f"key-{number}", b"x")))
        alone.execute(request)
        session.answered(serial)
    snapshot = alone.machine.raft.snapshot
    assert snapshot is not None
    assert snapshot.index >= 10

    replica = Replica()
    replica.restore(bytes(snapshot.data))

    assert replica.index == snapshot.index
    assert replica.store.count("key-") >= 5
    assert session.id in replica.sessions


def test_the_leader_expires_keys() -> None:
    alone = Alone().led()
    alone.now = 1.0
    alone.execute(alone.session().command(encode_command(Put("brief", b"", ttl=seconds(2))))[1])
    alone.machine.unreachable("nobody", alone.now)  # any input

    due = 3.0
    while (at := alone.machine.next_timeout()) is not None and at < due + TICK_INTERVAL:
        assert at > alone.now or alone.now == 1.0
        assert alone.now >= due or alone.machine.replica.store.get("brief") is not None
        alone.now = max(at, alone.now)
        alone.machine.handle_timeout(alone.now)
        alone.drain()

    assert alone.machine.replica.store.get("brief") is None


def test_an_early_timeout_changes_nothing() -> None:
    alone = Alone().led()
    alone.drain()
    due = alone.machine.next_timeout()
    assert due is not None

    alone.machine.handle_timeout(due - 0.01)

    assert alone.machine.next_timeout() == due
    assert alone.drain() == []


def test_a_deposed_leader_tells_its_clients_to_retry() -> None:
    machines = {
        name: ReplicatedStore(name, Config(), rng=Random(name), now=0.0)
        for name in ("n1", "n2", "n3")
    }
    cut: set[str] = set()

    def settle(now: float) -> list[Any]:
        answers = []
        busy = True
        while busy:
            busy = False
            for name, machine in machines.items():
                while (output := machine.poll()) is not None:
                    busy = True
                    match output:
                        case Persist(seq=seq):
                            machine.persisted(seq, now)
                        case SendMessage() if not {name, output.to} & cut:
                            machines[output.to].receive(output.message, now)
                        case Answered():
                            answers.append(output)
                        case _:
                            pass
        return answers

    for machine in machines.values():
        machine.bootstrap(Configuration(voters=machines), 0.0)
    settle(0.0)
    machines["n1"].campaign(0.0)
    settle(0.0)
    cut.add("n1")
    request = machines["n1"].execute(encode_request(Register()), 0.0)
    settle(0.0)
    machines["n2"].handle_timeout(5.0)
    machines["n3"].handle_timeout(5.0)
    settle(5.0)
    machines["n2"].campaign(5.0)
    settle(5.0)
    assert machines["n2"].raft.role is Role.LEADER
    cut.clear()
    due = machines["n2"].next_timeout()
    assert due is not None
    machines["n2"].handle_timeout(due)

    answers = settle(due)

    assert answers == [Answered(request, Retry("another leader took over", "n2"))]


# --- the state -------------------------------------------------------------------------------


def registered() -> Replica:
    replica = Replica()
    replica.apply(1, request_entry(encode_request(Register()), 0))
    return replica


def command(payload: bytes, serial: int = 1, session: int = 1) -> bytes:
    return request_entry(encode_request(Command(session, serial, 1, payload)), 5)


def test_any_entry_gets_a_response() -> None:
    replica = registered()

    assert isinstance(replica.apply(2, b""), Refused)
    assert isinstance(replica.apply(3, b"\x00short"), Refused)
    assert isinstance(replica.apply(4, b"\x00short"), Refused)
    assert isinstance(replica.apply(5, request_entry(b"no request", 0)), Refused)
    assert isinstance(replica.apply(6, command(b"no command")), Done)
    assert isinstance(replica.apply(7, command(b"", serial=5000)), Refused)
    assert replica.apply(8, command(b"", session=9)) == Gone()
    assert replica.apply(9, upkeep_entry(Rebase(), 0)) is None
    assert replica.apply(10, request_entry(encode_request(Close(1)), 0)) == Done(b"")
    assert replica.apply(11, request_entry(encode_request(Close(1)), 0)) == Gone()


def test_answers_that_are_too_large_are_not_kept_but_the_command_is_executed_once() -> None:
    replica = registered()
    count = ANSWER_BYTES_MAX // 400_000 + 1
    for number in range(count):
        replica.apply(
            2 + number, command(encode_command(Put(f"{number}", bytes(400_000))), 1 + number)
        )
    listing = command(encode_command(Range("")), 90)
    retained = replica.sessions.retained_bytes

    assert replica.apply(50, listing) == Oversized()
    assert replica.apply(51, listing) == Oversized()
    assert replica.query(encode_command(Range(""))) == Oversized()
    assert replica.sessions.retained_bytes == retained


def test_a_snapshot_is_of_the_moment_it_was_begun() -> None:
    replica = registered()
    replica.apply(2, command(encode_command(Put("a", b"1")), 1))
    before = replica.digest
    pieces = replica.snapshot_pieces()
    replica.apply(3, command(encode_command(Put("a", b"2")), 2))

    restored = Replica()
    restored.restore(b"".join(pieces))

    assert restored.digest == before != replica.digest
    assert restored.index == 2


def test_a_snapshot_of_a_later_version_is_rejected() -> None:
    replica, copy = Replica(), Replica()
    replica.apply(1, request_entry(encode_request(Register()), 0))
    data = replica.snapshot()

    with pytest.raises(CannotApply, match="entry 2 has format 2 and kind 0"):
        replica.apply(2, b"\x20" + bytes(20))
    for wrong, message in (
        (b"\x03" + data[1:], "format version 3, which this release cannot read: install"),
        (b"", "is empty"),
        (bytes(8) + data, "cannot be read: the exported session table"),
        (data[:-1], "cannot be read: truncated"),
        (data.replace(b"shoalkv\x01", b"shoalkv\x02"), "the major version is 2"),
    ):
        with pytest.raises(CannotRestore, match=message):
            copy.restore(wrong)
    assert (copy.index, len(copy.sessions)) == (0, 0)
    copy.restore(data)
    assert copy.digest != Replica().digest


def test_the_same_entries_make_the_same_bytes() -> None:
    first, second = registered(), registered()
    for replica in (first, second):
        replica.apply(2, command(encode_command(Put("a", b"1", ttl=Milliseconds(100))), 1))

    assert first.snapshot() == second.snapshot()


@pytest.mark.parametrize(
    ("event", "line"),
    [
        (RoleChanged(Role.LEADER, Role.CANDIDATE, 3, Cause.ELECTION_WON), "LEADS in term 3"),
        (
            RoleChanged(Role.FOLLOWER, Role.LEADER, 3, Cause.QUORUM_LOST),
            "stepped down as leader in term 3: no quorum was heard in time",
        ),
        (
            RoleChanged(Role.PRE_CANDIDATE, Role.FOLLOWER, 3, Cause.TIMEOUT),
            "started a pre-vote: no leader was heard in time",
        ),
        (RoleChanged(Role.CANDIDATE, Role.PRE_CANDIDATE, 3, Cause.PRE_VOTE_WON), ""),
        (LeaderChanged(None, 3), "has no known leader"),
        (LeaderChanged("n2", 3), "the leader is n2 in term 3"),
        (ConfigurationChanged(ONE, Configuration(), 1), "is in a cluster of n1"),
        (SnapshotInstalled(Snapshot(7, 1, ONE, 1, b"")), "installed a snapshot up to entry 7"),
        (LogRegression(3, 9), "Raft log regressed from index 9 to 3; this server will not vote"),
        (QuiescenceChanged(quiescent=True), ""),
    ],
)
def test_events_are_formatted_as_log_lines(event: object, line: str) -> None:
    assert narrate(event) == line
