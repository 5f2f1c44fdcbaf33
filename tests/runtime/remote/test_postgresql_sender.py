"""What a failed write reports is true of what the database received."""

import asyncio
import json

import pytest

import shoal
from shoal.runtime.remote.postgresql.link import Failure
from shoal.runtime.remote.postgresql.sender import Sender


class Database:
    """The backend and the connection of a `Sender`."""

    stopped, is_closed, advice = "", False, ""
    spawn = staticmethod(asyncio.create_task)

    def __init__(self, *failures):
        self.failures, self.received, self.is_up = list(failures), [], asyncio.Event()

    def check_running(self):
        pass

    check = close = check_running

    async def connect(self):
        await self.is_up.wait()
        return self

    async def execute(self, statement, arguments, timeout, wait):
        self.received += (ops := json.loads(arguments[0]))
        if self.failures:
            raise self.failures.pop(0)
        return json.dumps(ops).encode()


@pytest.mark.parametrize(("lost", "expected"), [(0, shoal.StoreRefused), (1, shoal.OutcomeUnknown)])
def test_the_refusal_of_a_retry_leaves_a_write_in_doubt(lost, expected):
    async def story():
        database = Database(*[Failure("lost")] * lost, Failure("denied", "42501"))
        database.is_up.set()
        with pytest.raises(expected):
            await Sender(database, database.connect, "s", 60).call({"op": "a"}, is_write=True)

    asyncio.run(story())


def test_a_write_that_raised_no_answer_is_never_sent():
    async def story():
        database = Database()
        sender = Sender(database, database.connect, "s", 60)
        first, second = (asyncio.create_task(sender.call({"op": n}, is_write=True)) for n in "ab")
        await asyncio.sleep(0)
        request = next(iter(sender._queue))
        await asyncio.sleep(0)  # both are in one batch, which waits for the connection
        assert not sender._queue

        sender._fail(request)  # as its timeout does
        with pytest.raises(shoal.NoAnswer):
            await first
        database.is_up.set()

        assert [await second] == database.received == [{"op": "b"}]

    asyncio.run(story())


def test_a_connection_that_fails_after_its_caller_left_reports_nothing_to_the_loop():
    async def story():
        async def connect():
            await database.is_up.wait()
            raise Failure("refused")

        database, reports = Database(), []
        asyncio.get_running_loop().set_exception_handler(lambda _, it: reports.append(it))
        sender = Sender(database, connect, "s", 60)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(sender.connect(), 0.001)
        database.is_up.set()
        with pytest.raises(Failure):
            await sender.connect()
        assert not reports

    asyncio.run(story())
