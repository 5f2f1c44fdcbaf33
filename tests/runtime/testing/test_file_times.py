"""The timestamps of the files in a host's directory follow the virtual clock."""

import asyncio
import os
import shutil
import sqlite3
import sys
import time
from contextlib import closing
from importlib.machinery import SOURCE_SUFFIXES, FileFinder, SourceFileLoader
from pathlib import Path

import pytest

from shoal.testing.runner.decorator import play
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate


def age(path):
    return round(time.time() - Path(path).stat().st_mtime)


def by_descriptor(name):
    with Path(name).open() as file:
        return os.fstat(file.fileno()).st_mtime


def by_entry(name):
    with os.scandir() as entries:
        return next(entry for entry in entries if entry.name == name).stat().st_mtime


@pytest.mark.parametrize(
    "read",
    [
        os.path.getmtime,
        os.path.getctime,
        os.path.getatime,
        lambda name: os.lstat(name).st_mtime_ns / 1e9,
        by_descriptor,
        by_entry,
    ],
)
@pytest.mark.parametrize("is_async", [False, True])
def test_a_file_has_the_virtual_time_of_the_last_write(read, is_async):
    def program():
        for seconds in (10, 0, 20):
            Path("file").write_text("x")
            written = time.time()
            time.sleep(seconds)
            Path("file").read_text()
            print(abs(read("file") - written) < 1e-6)

    async def coroutine():
        program()

    assert simulate(coroutine if is_async else program).printed == ["True"] * 3


def test_a_buffered_write_counts_when_the_buffer_is_flushed():
    def program():
        with Path("old").open("w") as file:
            Path("old").rename("new")
            file.write("x")
            time.sleep(3)
            file.flush()
            file.write("y")
            time.sleep(5)
            print(age("new"))
        time.sleep(7)
        print(age("new"), age("."))

    assert simulate(program).printed == ["5", "7 15"]


def test_directories_and_databases_have_virtual_times():
    def program():
        Path("a/b").mkdir(parents=True)
        with closing(sqlite3.connect("db")) as database:
            time.sleep(3)
            Path("a/b").rmdir()
            time.sleep(4)
            database.execute("create table t (x)")
            time.sleep(5)
            print(age("a"), age("db"))

    assert simulate(program).printed == ["9 5"]


def test_utime_touch_and_shutil_set_virtual_times():
    def program():
        Path("a").mkdir()
        Path("a/touched").touch()
        Path("a/old").write_text("x")
        Path("a/link").symlink_to("old")
        os.utime("a/old", (0, time.time() - 100))
        time.sleep(5)
        Path("a/touched").touch()
        time.sleep(5)
        shutil.copytree("a", "b", symlinks=True)
        shutil.copy2("a/link", "link", follow_symlinks=False)
        shutil.rmtree("a")
        time.sleep(1)
        print(age("b/touched"), age("b/old"), age("b/link"), age("b"))

    assert simulate(program).printed == ["6 111 111 11"]


def test_the_test_reads_and_writes_virtual_times(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("inherited").touch()

    def program():
        time.sleep(10)
        print(age("inherited"), age("prepared"))

    async def test(cluster):
        await asyncio.sleep(5)
        (cluster.directory("n1") / "prepared").write_text("x")
        await cluster.run(program, virtual_minutes=0.5)
        assert cluster.printed == ["15 10"]
        assert age(cluster.directory("n1") / "inherited") == round(time.monotonic())

    play(test, 1, ["n1"], planned=[])


def test_a_synced_file_keeps_the_modification_time_after_a_power_cut():
    def program():
        if not Path("file").exists():
            Path("file").write_text("x")
            os.sync()
        print(Path("file").stat().st_mtime_ns)
        time.sleep(100)

    first, second = simulate(program, Fault(5, "power", "n1", 1)).printed
    assert first == second


def test_files_outside_the_hosts_directory_keep_their_real_times(tmp_path):
    (tmp_path / "file").touch()
    before = (tmp_path / "file").stat().st_mtime_ns

    def program():
        Path("link").symlink_to(tmp_path / "file")
        Path("folder").symlink_to(tmp_path)
        os.link(tmp_path / "file", "hard")
        print(*{Path(name).stat().st_mtime_ns for name in ("link", "folder/file", "hard")})

    assert simulate(program).printed == [str(before)]


def test_the_import_system_finds_a_module_that_was_created_at_the_same_virtual_time(monkeypatch):
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def program():
        finder = FileFinder(str(Path.cwd()), (SourceFileLoader, SOURCE_SUFFIXES))
        for name in "abc":
            Path(f"{name}.py").touch()
            Path().stat()
            print(finder.find_spec(name) is not None)

    assert simulate(program).printed == ["True"] * 3


def test_a_mock_of_a_function_that_modifies_a_directory_stays_in_effect(monkeypatch):
    monkeypatch.setattr(os, "truncate", lambda path, _: print("mocked", path))

    assert simulate(lambda: os.truncate("file", 0)).printed == ["mocked file"]
