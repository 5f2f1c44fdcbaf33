"""A server refuses the async functions and methods that it would call without awaiting."""

import asyncio
from concurrent.futures import Future
from random import Random

import pytest

from raft.statemachine import Applier, InlineStateMachine, MemoryStorage


async def never(*_):
    pass


class Echo:
    def apply(self, index, command, version=1):
        return command

    def snapshot(self):
        return b""

    def restore(self, data):
        pass


def changed(kind, **attributes):
    return type(kind.__name__, (kind,), attributes)()


def start(application, initial="a", **options):
    options.setdefault("storage", MemoryStorage())
    return InlineStateMachine(
        application, "a", rng=Random(1), now=0.0, initial=[*initial], **options
    )


def run(server, send=print, handle=None):
    return [outcome for now in range(4) for outcome in server.pump(now, send, handle=handle)]


@pytest.mark.parametrize(
    "name", ["apply", "snapshot", "restore", "state_digest", "upgrade", "backup_restored"]
)
def test_an_async_method_is_refused(name):
    with pytest.raises(TypeError, match=f"`Echo.{name}` must not be async"):
        start(changed(Echo, supported_versions=(1, 2), **{name: never}))


def test_a_method_that_the_server_does_not_call_may_be_async():
    server = start(changed(Echo, upgrade=never, expire=never, query=never))
    server.submit(b"x", 0.0)
    assert [outcome.result for outcome in run(server)] == [b"x"]


def test_the_caller_may_await_the_result_of_a_query():
    server = start(changed(Echo, query=lambda _, query: asyncio.sleep(0, query)))
    run(server)
    server.query(b"x", server.now)
    [outcome] = run(server)
    assert asyncio.run(outcome.result) == b"x"


def test_a_coroutine_from_another_method_is_refused():
    with pytest.raises(TypeError, match="`snapshot` must be a plain function"):
        Applier(changed(Echo, snapshot=lambda _: never())).snapshot()


@pytest.mark.parametrize("name", ["send", "handle"])
def test_pump_refuses_an_async_callback(name):
    server = start(Echo(), "ab")
    with pytest.raises(TypeError, match=f"`{name}` must be a plain function"):
        run(server, **{name: never})
    assert server.now == 0
    with pytest.raises(TypeError, match=f"`{name}` must be a plain function"):
        run(server, **{name: lambda *_: never()})


@pytest.mark.parametrize("write", [never, lambda *_: never(), lambda *_: Future()])
def test_an_async_write_does_not_count_as_durable(write):
    with pytest.raises(TypeError, match=r"write` must .* never awaited"):
        run(start(Echo(), storage=changed(MemoryStorage, write=write)))
