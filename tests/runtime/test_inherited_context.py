"""The runtime's context variables do not stay with a thread that has inherited them."""

import asyncio
import decimal
import queue
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass
from random import SystemRandom

import pytest

import shoal
from raft.statemachine.replicated.control import VERSION_MAX
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.instance import Entry, Instance
from shoal.runtime.node.objects.workers import Workers
from shoal.runtime.remote.inline import is_inline, run_inline
from tests.support.inheritance import let_threads_inherit


@pytest.fixture
def pool(monkeypatch):
    let_threads_inherit(monkeypatch)
    with ThreadPoolExecutor(1) as pool:
        yield pool


def test_a_commands_time_version_and_random_numbers_end_with_it(pool):
    def look():
        is_seeded = not isinstance(shoal.command_random(), SystemRandom)
        return shoal.command_time() == 7, shoal.command_version(), is_seeded

    @dataclass
    class Starter:
        @shoal.writes
        def start(self) -> None:
            during.append(pool.submit(look).result())

    during, instance = [], Instance()
    instance.define(definition := ServerDefinition(Starter))
    instance.load()
    method = definition.find(Starter.start)
    body = messages.Body("it", method.name, *method.encode_arguments((), {}))
    instance.apply(Entry(1, (9, 1), messages.stamp(body, 7.0, 0)), body)

    assert during == [(True, 1, True)]
    assert pool.submit(look).result() == (False, VERSION_MAX, False)


def test_an_objects_thread_does_not_inherit_the_decimal_precision(pool):
    async def main():
        with decimal.localcontext(prec=2):
            (workers := Workers()).submit("it", "it", lambda: seen.put(decimal.getcontext().prec))
        workers.close()

    seen = queue.Queue()
    asyncio.run(main())
    assert seen.get(timeout=30) == decimal.DefaultContext.prec


def test_only_the_calling_thread_is_inline_and_only_during_the_call(pool):
    async def work():
        return is_inline(), pool.submit(is_inline).result(), copy_context()

    here, there, copy = run_inline(work(), None)
    assert (here, there, copy.run(is_inline)) == (True, False, False)
