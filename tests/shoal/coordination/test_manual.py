"""The examples of the pages about recipes do what the pages show."""

import ast
import asyncio
import json
import logging
import re
import threading
import time
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from textwrap import indent

import pytest

import kvstore as kv
import shoal.sync
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from tests.manual import blocks
from tests.support.driver_recipes import Rig, on_followers, run_virtually

PAGE = (Path(__file__).parents[3] / "docs" / "how-to" / "recipes.md").read_text()
BLOCK = r"((?:(?!```).*\n)*)```\n"

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_each_example_prints_its_output(capsys):
    examples = re.findall(rf"```python\n{BLOCK}\n```text\n{BLOCK}", PAGE)
    assert len(examples) == PAGE.count("```python") - 1

    @on_followers(grace=25)
    async def test(one):
        for source, output in examples:
            code = compile(source, "recipes.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            await eval(code, {"asyncio": asyncio, "json": json, "shoal": shoal, "store": one})
            assert capsys.readouterr().out == output

    test()


def test_the_surrounding_program_runs_an_example(shoal_server, capsys):
    program, example = blocks("how-to/recipes.md", "python")[:2]
    program = program.replace('"http://127.0.0.1:7103"', "server.url, tls=server.tls")

    exec(program.replace("        ...\n", indent(example, " " * 8)), {"server": shoal_server})

    assert capsys.readouterr().out == blocks("how-to/recipes.md", "text")[0]


def test_the_references_table_refuses_a_late_write(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    table, holders, _ = blocks("reference/locks.md", "python")
    exec(table, names := {})

    @on_followers()
    async def test(one):
        code = compile(holders, "locks.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        names["store"] = one
        await eval(code, names)

    with closing(names["db"]) as db:
        assert not names["add"](1, 0)  # the token of a lost hold
        test()
        assert capsys.readouterr().out == blocks("reference/locks.md", "text")[0]
        assert names["add"](5, names["token_b"])
        assert db.execute("SELECT balance FROM account").fetchall() == [(105,)]


def test_the_references_example_revokes_a_hold(capsys):
    @on_followers()
    async def test(one):
        source = blocks("reference/locks.md", "python")[-1]
        code = compile(source, "locks.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        await eval(code, {"store": one})

    test()

    assert capsys.readouterr().out == blocks("reference/locks.md", "text")[-1]


def test_the_guides_daily_job_runs_once_a_day_despite_restarts():
    (source,) = (it for it in blocks("how-to/asyncio-service.md", "python") if "def bill" in it)
    days = []
    exec(source.replace("...", "days.append(today)"), names := {"days": days})

    async def main():
        async with Rig() as rig:
            for number in range(4):
                async with rig.connect(grace=25) as store:
                    if number == 3:
                        assert len(days) == 1
                        await store.put("last-billing", b"1970-01-01")
                    job = partial(names["bill"], store)
                    work = asyncio.create_task(store.lock("billing").work(job, interval=60))
                    await asyncio.sleep(5)
                await work

    run_virtually(main)

    assert len(days) == 2


def test_the_threaded_guides_cache_loads_if_its_server_starts_first(caplog):
    servers = {}
    names = {"shoal": shoal, "Event": threading.Event, "LOGGER": logging.getLogger(__name__)}

    @asynccontextmanager
    async def serve(name):
        def send(to, data):
            if to in servers:
                servers[to].receive(data)

        disk, cluster = MemoryStorage(), ["a", "b"]
        async with RaftDriver(kv.Replica(), name, disk, send=send, initial=cluster) as server:
            servers[name] = server
            async with shoal.DriverCoordinator(server, grace=25) as store:
                yield store

    def program():
        stopping = threading.Event()
        with shoal.sync.DriverCoordinator(serve("a")) as names["store"]:
            thread = threading.Thread(target=names["follow_flags"], args=[stopping])
            thread.start()
            time.sleep(14)
            with shoal.sync.DriverCoordinator(serve("b")) as other:
                other.put("flags/beta", b"on")
                time.sleep(3)
                stopping.set()
                thread.join()

    exec(blocks("how-to/threaded-service.md", "python")[1], names)
    run_virtually(lambda: asyncio.to_thread(program))

    assert "cannot load the flags yet" in caplog.text
    assert names["flags"].get("flags/beta", b"off") == b"on"
