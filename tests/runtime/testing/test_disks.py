"""Each host's own directory, and what a crash leaves of it."""

import asyncio
import fcntl
import os
import sqlite3
import sys
import tempfile
import time
from contextlib import closing, nullcontext
from pathlib import Path

import pytest

import shoal
from raft import Entries, HardState, Persist
from shoal.disk import LogDirectory, directory_lock
from shoal.testing.sim.fault_plan import Fault
from shoal.testing.sim.process import outside
from tests.runtime.testing.support import simulate, story


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def after(kind, write, name="state"):
    """Return the contents that a file can have after a fault, over several seeds."""

    def program():
        if time.monotonic() < 1.0:
            write()
        else:
            print(Path(name).read_text() if Path(name).exists() else "(missing)")
        time.sleep(100)

    fault = Fault(5, kind, "n1", 1)
    return {simulate(program, fault, seed=seed, seconds=7).printed[0] for seed in range(8)}


def append():
    with Path("state").open("a") as file:
        file.write("synced")
        file.flush()
        os.fsync(file.fileno())
        file.write("+written")
        file.flush()
        file.write("+buffered")
        time.sleep(100)


@pytest.mark.slow
def test_a_killed_process_loses_only_its_buffers():
    assert after("process", append) == {"synced+written"}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["power", "all"])
def test_a_power_cut_keeps_the_synced_data_and_a_prefix_of_the_rest(kind):
    found = after(kind, append)

    assert "synced" in found
    assert len(found) > 1
    assert all(text.startswith("synced") and "synced+written".startswith(text) for text in found)


@pytest.mark.slow
def test_a_lost_disk_loses_everything():
    assert after("disk", append) == {"(missing)"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("syncs_file", "syncs_directory", "possible"),
    [
        (True, True, {"new"}),
        (True, False, {"old", "new"}),
        (False, True, {"", "n", "ne", "new"}),
    ],
)
def test_an_atomic_replace_needs_both_syncs(syncs_file, syncs_directory, possible):
    def replace():
        Path("state").write_text("old")
        sync("state")
        with tempfile.NamedTemporaryFile("w", dir=".", delete=False) as file:
            file.write("new")
        if syncs_file:
            sync(file.name)
        Path(file.name).replace("state")
        if syncs_directory:
            sync(".")

    found = after("power", replace)
    assert found <= possible
    assert (found == {"new"}) == (possible == {"new"})


@pytest.mark.slow
def test_a_lost_replace_brings_back_a_file_that_the_process_never_opened():
    def replace():
        with outside():  # as if the test had prepared the file
            Path("state").write_text("old")
        Path("next").write_text("new")
        sync("next")
        Path("next").replace("state")

    assert after("power", replace) == {"old", "new"}


@pytest.mark.slow
def test_a_deletion_can_be_lost_after_an_earlier_power_cut():
    def program():
        if time.monotonic() < 1.0:
            Path("state").write_text("old")
            sync("state")
        elif time.monotonic() < 5.0:
            Path("state").unlink()
        else:
            print(Path("state").exists())
        time.sleep(100)

    faults = [Fault(at, "power", "n1", 1) for at in (2, 5)]
    found = {simulate(program, *faults, seed=seed, seconds=7).printed[0] for seed in range(8)}
    assert found == {"True", "False"}


@pytest.mark.slow
def test_a_directory_lock_of_a_killed_process_does_not_affect_later_forks(monkeypatch):
    registered = []
    monkeypatch.setattr(directory_lock, "let_go_in_children", registered.append)

    def write():
        directory_lock.DirectoryLock(Path())
        Path("state").write_text("written")

    after("process", write)
    assert registered == []


@pytest.mark.slow
def test_a_file_opened_through_a_directory_descriptor_loses_unsynced_data():
    def write():
        folder = os.open(".", os.O_RDONLY)
        os.write(os.open("state", os.O_WRONLY | os.O_CREAT, dir_fd=folder), b"written")
        os.fsync(folder)

    assert "" in after("power", write)


@pytest.mark.slow
@pytest.mark.parametrize("uses_with", [False, True])
def test_a_power_cut_can_separate_an_sqlite_commit_from_the_next_line(uses_with):
    def program():
        database = sqlite3.connect("jobs.db")
        database.execute("create table if not exists jobs (id integer primary key)")
        while True:
            with database if uses_with else nullcontext():
                number = database.execute("insert into jobs default values").lastrowid
            database.commit()
            print(number)
            time.sleep(1.0)

    cluster = simulate(program, Fault(2.5, "sync power", "n1", 1), seconds=35)

    assert cluster.printed[:5] == ["1", "2", "3", "5", "6"]


@pytest.mark.slow
def test_a_power_cut_during_fsync_exposes_a_rewrite_in_place():
    async def program():
        if time.monotonic() > 1.0:
            print(Path("state").read_text())
        while True:
            Path("state").write_text("complete")
            sync("state")
            await asyncio.sleep(1.0)

    fault = Fault(2.5, "sync power", "n1", 1)
    runs = [simulate(program, fault, seed=seed, seconds=35) for seed in range(5)]

    assert {run.printed[0] for run in runs} > {"complete"}
    assert any(
        line.startswith("n1 is hit by a fault during fsync at test_disks.py:")
        for line in story(runs[0])
    )


@pytest.mark.slow
def test_sqlite_commits_survive_a_power_cut():
    def program():
        Path("state.db").touch()
        database = sqlite3.connect("state.db")
        database.execute("pragma synchronous = off")  # the real disk need not wait
        database.execute("create table if not exists starts (at)")
        database.execute("insert into starts values (1)")
        database.commit()
        print(*database.execute("select count(*) from starts").fetchone())
        database.execute("insert into starts values (1)")
        time.sleep(100)

    assert simulate(program, Fault(5, "power", "n1", 1)).printed == ["1", "2"]


@pytest.mark.parametrize(
    "uri",
    [
        "file:my state.db",
        "file:my%20state.db?mode=rw#fragment",
        "file:{directory}/my%20state.db?cache=private",
        "file://{directory}/my%20state.db",
        "file://localhost{directory}/my%20state.db",
    ],
)
def test_commits_to_an_sqlite_database_that_is_opened_by_uri_survive_a_power_cut(uri):
    def program():
        Path("my state.db").touch()
        database = sqlite3.connect(uri.format(directory=Path.cwd()), uri=True)
        database.execute("pragma synchronous = off")
        database.execute("create table if not exists starts (at)")
        database.execute("insert into starts values (1)")
        database.commit()
        print(*database.execute("select count(*) from starts").fetchone())
        time.sleep(100)

    for seed in range(3):
        cluster = simulate(program, Fault(5, "power", "n1", 1), seed=seed, seconds=7)
        assert cluster.printed == ["1", "2"]


def test_an_sqlite_uri_finds_a_database_in_the_tests_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(sqlite3.connect("prices.db")) as database:
        database.executescript("create table prices (cents); insert into prices values (250)")

    def program():
        database = sqlite3.connect("file:prices.db?mode=ro", uri=True)
        print(*database.execute("select * from prices").fetchone())

    assert simulate(program, seconds=1).printed == ["250"]


@pytest.mark.parametrize("query", ["mode=ro", "mode=memory", "immutable=1"])
def test_an_sqlite_connection_that_cannot_write_a_file_does_not_make_the_file_durable(query):
    def write():
        Path("state").touch()
        sqlite3.connect(f"file:state?{query}", uri=True).close()

    assert "(missing)" in after("power", write)


class SlottedConnection(sqlite3.Connection):
    """A connection class that does not support weak references."""

    __slots__ = ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "options"),
    [
        ((), {"factory": sqlite3.Connection}),
        ((), {"factory": SlottedConnection}),
        ((0.0, 0, "", True), {}),
        ((0.0, 0, "", True, sqlite3.Connection), {}),
    ],
)
@pytest.mark.filterwarnings("ignore:Passing more than 1 positional:DeprecationWarning")
def test_a_crash_closes_an_sqlite_connection_with_custom_arguments(args, options):
    if args and sys.version_info >= (3, 15):
        pytest.skip("sqlite3.connect accepts these arguments only as keywords")
    connections = []  # prevents the garbage collector from closing the connections

    def program():
        database = sqlite3.connect("state.db", *args, **options)
        connections.append(database)
        database.execute("pragma synchronous = off")
        database.execute("create table if not exists starts (at)")
        database.execute("insert into starts values (1)")
        print(*database.execute("select count(*) from starts").fetchone())
        time.sleep(100)

    assert simulate(program, Fault(5, "process", "n1", 1)).printed == ["1", "1"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["process", "power"])
def test_file_locks_end_with_their_process(kind):
    def program():
        log = LogDirectory(Path("log"))
        with Path("lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            print(log.log_id.hex())
            time.sleep(100)

    assert len(simulate(program, Fault(5, kind, "n1", 1)).printed) == 2


@pytest.mark.slow
def test_each_process_has_its_own_working_directory(tmp_path):
    async def program(name, home):
        Path(home).mkdir()
        os.chdir(home)
        await asyncio.sleep(1.0)
        print(name, Path.cwd().name)

    before = Path.cwd()
    cluster = simulate(program, hosts=2, arguments=lambda host: [host.name, tmp_path / host.name])

    assert sorted(cluster.printed) == ["n1 n1", "n2 n2"]
    assert Path.cwd() == before


@pytest.mark.slow
def test_a_host_gets_a_private_copy_of_the_projects_files(tmp_path, monkeypatch):
    (tmp_path / "config").mkdir()
    (tmp_path / "config" / "app.toml").write_text("shared")
    monkeypatch.chdir(tmp_path)
    directories = []

    def program(name):
        assert [path.name for path in Path("config").iterdir()] == ["app.toml"]
        with Path("config/app.toml").open("a") as file:
            file.write(f" {name}")

    def look(cluster):
        directories.append(cluster.directory("n2"))
        assert (directories[0] / "config/app.toml").read_text() == "shared n2"
        with pytest.raises(ValueError, match="no host 'n3'"):
            cluster.directory("n3")

    simulate(program, hosts=2, then=look)
    assert (tmp_path / "config" / "app.toml").read_text() == "shared"
    assert not directories[0].exists()


@pytest.mark.slow
def test_a_directory_that_the_program_creates_starts_empty(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "cursor").write_text("from a real run")
    monkeypatch.chdir(tmp_path)

    def program():
        Path("data").mkdir(exist_ok=True)
        print(Path("data/cursor").exists())

    assert simulate(program, seconds=1).printed == ["False"]


@pytest.mark.slow
def test_the_directory_of_a_node_exists_for_the_programs_own_files():
    async def program(name):
        async with shoal.Node(name, directory="data", expect=1):
            print(Path("data/cursor").write_text("0"))

    assert simulate(program, seconds=5).printed == ["1"]


@pytest.mark.slow
def test_the_syncs_of_shoal_disk_survive_a_power_cut():
    def program():
        log = LogDirectory(Path("log"))
        print(log.load().hard_state.term)
        log.write([Persist(1, HardState(7), Entries.of([]))])
        time.sleep(100)

    for seed in range(4):
        cluster = simulate(program, Fault(1, "power", "n1", 1), seed=seed, seconds=3)
        assert cluster.printed == ["0", "7"]


@pytest.mark.slow
def test_a_node_of_the_test_leaves_the_working_directory_empty(tmp_path, monkeypatch):
    async def start_node(_):
        async with shoal.Node("own", directory="data", expect=1) as node:
            await node.put("key", b"")

    monkeypatch.chdir(tmp_path)
    simulate(lambda: None, seconds=1, then=start_node)
    assert list(tmp_path.iterdir()) == []
