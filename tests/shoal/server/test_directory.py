"""The ready server opens its own kind of directory, and changes nothing in any other."""

import asyncio
from contextlib import closing

import pytest

import kvstore as kv
from raft import Configuration, HardState, Persist, Snapshot
from raft.entries import NO_ENTRIES, Entries, Entry
from raft.statemachine import Extended, for_extension
from raft.statemachine.replicated.control import ACTIVATE, APPLICATION, control_entry
from raft.wal import WalDamaged
from shoal.disk import Directory, DirectoryInUse, LogDirectory
from shoal.server.directory import open_log, plain_backup
from tests.support.driver_recipes import Rig, run_virtually
from tests.support.ready_server import alone, as_if_killed, contents, other_program

PUT = kv.encode_command(kv.Put("k", b"v"))


class Notes:
    def apply(self, index, command):
        return b""

    def snapshot(self):
        return b"notes"

    def restore(self, data):
        pass


def extended(from_version=1):
    return Extended(kv.Replica(), kv.Replica(), from_version=from_version)


def write(tmp_path, application, command, *, is_killed):
    """Return the directory of another program, which has applied `command`."""

    async def main():
        async with other_program(tmp_path / "log", application) as server:
            await server.submit(command)
            if is_killed:
                as_if_killed(tmp_path / "log")

    asyncio.run(main())
    return tmp_path / ("killed" if is_killed else "log")


def refuses(directory, message, name="a", *, adopt=False):
    before = contents(directory)
    with pytest.raises(ValueError, match=message):
        open_log(directory, name, adopt=adopt)
    assert contents(directory) == before


def read(directory, **options):
    async def main():
        async with alone(directory, **options) as store:
            return (await store.get("k")).value

    return asyncio.run(main())


@pytest.mark.slow
@pytest.mark.real_time
class TestLogs:
    @pytest.mark.parametrize("is_killed", [False, True])
    @pytest.mark.parametrize(
        ("make", "command"),
        [(extended, for_extension(PUT)), (lambda: extended(2), for_extension(PUT)), (Notes, b"n")],
    )
    def test_another_applications_log_is_refused_also_with_adopt(
        self, make, command, is_killed, tmp_path
    ):
        directory = write(tmp_path, make(), command, is_killed=is_killed)

        refuses(directory, "has the log of an extended store", adopt=True)

    def test_an_extension_without_a_command_or_a_snapshot_is_refused(self, tmp_path):
        refuses(write(tmp_path, extended(), PUT, is_killed=True), "no snapshot shows")

    def test_an_extension_that_was_activated_after_the_last_snapshot_is_refused(self, tmp_path):
        directory = write(tmp_path, kv.Replica(), PUT, is_killed=False)
        with closing(LogDirectory(directory)) as log:
            state, index = log.stored.hard_state, log.stored.entries.last_index + 1
            activation = Entry(state.term, index, control_entry(ACTIVATE, APPLICATION, 2, True))
            log.write([Persist(1, state, Entries.of([activation]))])

        refuses(directory, "the log needs application version 2", adopt=True)

    def test_it_and_a_program_with_a_plain_store_replace_each_other(self, tmp_path):
        directory = write(tmp_path, kv.Replica(), PUT, is_killed=False)
        refuses(directory, "belongs to the server 'a'", "b")

        assert read(directory) == b"v"
        write(tmp_path, kv.Replica(), kv.encode_command(kv.Put("k", b"w")), is_killed=False)
        assert read(directory) == b"w"

    def test_a_plain_store_without_a_snapshot_is_adopted_once(self, tmp_path):
        directory = write(tmp_path, kv.Replica(), PUT, is_killed=True)
        refuses(directory, "--adopt")

        open_log(directory, "a", adopt=True).close()

        assert read(directory) == b"v"

    def test_its_own_log_opens_after_a_kill_and_a_clients_invalid_command(self, tmp_path):
        async def main():
            async with alone(tmp_path / "log") as store:
                await store.put("k", b"v")
                await store._backend.server.submit(for_extension(b"invalid"))
                return as_if_killed(tmp_path / "log")

        assert read(asyncio.run(main())) == b"v"

    def test_its_own_log_is_refused_once_an_extension_has_written_to_it(self, tmp_path):
        open_log(tmp_path / "log", "a", adopt=False).close()
        directory = write(tmp_path, extended(), for_extension(PUT), is_killed=True)

        refuses(directory, "has the log of an extended store", adopt=True)

    def test_a_program_that_only_opens_the_log_leaves_the_mark(self, tmp_path):
        open_log(tmp_path, "a", adopt=False).close()
        LogDirectory(tmp_path).close()

        assert (tmp_path / "shoal.server").exists()

    def test_the_mark_of_an_earlier_log_does_not_count(self, tmp_path):
        directory = write(tmp_path, extended(), PUT, is_killed=True)
        open_log(tmp_path / "earlier", "a", adopt=False).close()
        (tmp_path / "earlier/shoal.server").rename(directory / "shoal.server")

        refuses(directory, "no snapshot shows")

    def test_damage_is_reported_only_if_no_server_is_changing_the_files(self, tmp_path):
        directory = write(tmp_path, kv.Replica(), PUT, is_killed=False)
        next(directory.glob("*.snapshot")).unlink()

        with closing(Directory(directory)), pytest.raises(DirectoryInUse):
            open_log(directory, "a", adopt=False)
        with pytest.raises(WalDamaged):
            open_log(directory, "a", adopt=False)


def test_a_snapshot_of_another_format_is_refused(tmp_path):
    snapshot = Snapshot(1, 1, Configuration(voters=["a"]), 1, b"")
    with closing(LogDirectory(tmp_path)) as log:
        log.write([Persist(1, HardState(1, None, 1), NO_ENTRIES, snapshot)])

    refuses(tmp_path, "another application")


@pytest.mark.parametrize("store", ["store", "store.new", "shoal/store"])
def test_no_toolkit_server_starts_in_the_directory_of_the_runtime(store, tmp_path):
    LogDirectory(tmp_path / store).close()
    (tmp_path / store / "cluster").touch()
    before = contents(tmp_path)

    refuses(tmp_path, "belongs to a server of the runtime")
    with pytest.raises(ValueError, match="belongs to a server of the runtime"):
        LogDirectory(tmp_path)

    assert contents(tmp_path) == before


def test_a_program_may_keep_a_second_log_inside_its_first(tmp_path):
    LogDirectory(tmp_path / "store").close()
    LogDirectory(tmp_path).close()
    (tmp_path / "store/cluster").touch()  # Release 3.0 let both kinds start in one directory.

    open_log(tmp_path, "a", adopt=False).close()

    assert (tmp_path / "shoal.server").exists()


def test_a_new_directory_may_have_files_but_no_other_data(tmp_path):
    (tmp_path / "member").mkdir()
    refuses(tmp_path, "other data, such as member/")
    LogDirectory(tmp_path / "member").close()
    refuses(tmp_path, "has no log, but .*member has")
    (tmp_path / "member").rename(tmp_path / "lost+found")
    (tmp_path / ".snapshot").mkdir()
    (tmp_path / "restore").touch()

    open_log(tmp_path, "a", adopt=False).close()


def test_a_failure_to_mark_the_log_unlocks_it(tmp_path, monkeypatch):
    append = Directory.append

    def fail(self, name, data):
        if name == "shoal.server":
            raise OSError("the disk is full")
        append(self, name, data)

    with monkeypatch.context() as patch:
        patch.setattr(Directory, "append", fail)
        with pytest.raises(OSError, match="full"):
            open_log(tmp_path, "a", adopt=False)

    open_log(tmp_path, "a", adopt=False).close()


@pytest.mark.parametrize("make", [kv.Replica, extended])
def test_only_a_plain_stores_backup_is_restored(make):
    backups = []

    async def main():
        async with Rig(make) as rig:
            backups.append(await rig.servers["a"].backup())

    run_virtually(main)

    if make is extended:
        with pytest.raises(ValueError, match="extended store"):
            plain_backup(backups.pop)
    else:
        assert plain_backup(lambda: backups[0]) == backups[0]
