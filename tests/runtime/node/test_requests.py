"""The decisions of a request, and the client that carries them out."""

import asyncio
from random import Random

import pytest

import shoal
from raft.sessions import OUTSTANDING_MAX, ClientSession, Register, decode_request
from shoal.runtime.node.client import connection
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.connection import ClientConnection
from shoal.runtime.node.client.pending import plain
from shoal.runtime.node.client.request import ClientSessions, Request, Unsent, Write
from shoal.runtime.node.wire.connection import FramedConnection
from shoal.runtime.node.wire.messages import RequestKind, encode_reply
from shoal.runtime.node.wire.messages import decode_request as decode_frame
from shoal.runtime.node.wire.responses import Done, Gone, Opened, Refused, Retry

UNSENT, LOST, DEPOSED = Unsent("refused"), ConnectionError("lost"), Retry("leadership lost")


def prepared(*earlier):
    sessions = ClientSessions()
    sessions.open += [ClientSession(1), ClientSession(2)]
    write = Write(sessions, b"payload", 10.0)
    assert write.prepare()
    for response in earlier:
        sent = write.data
        assert write.handle(response) is None
        assert write.prepare()
        assert write.data == sent
    return write


@pytest.mark.parametrize("earlier", [(), (UNSENT,)])
def test_a_write_that_cannot_have_been_applied_moves_to_a_new_session(earlier):
    write = prepared(*earlier)

    assert write.handle(Gone()) is None
    assert write.prepare()
    assert decode_request(write.data).session == 2
    assert write.handle(Done(b"result")) == b"result"


@pytest.mark.parametrize("earlier", [(LOST,), (DEPOSED,), (LOST, UNSENT)])
@pytest.mark.parametrize("last", [Gone(), Refused("a clone")])
def test_a_write_that_may_have_been_applied_ends_with_an_unknown_outcome(earlier, last):
    assert type(prepared(*earlier).handle(last)) is shoal.OutcomeUnknown


@pytest.mark.parametrize("earlier", [(), (UNSENT,)])
def test_a_rejected_first_attempt_is_a_refusal(earlier):
    assert type(prepared(*earlier).handle(Refused("no"))) is shoal.StoreRefused


@pytest.mark.parametrize(
    ("earlier", "is_in_flight", "error"),
    [
        ((), False, shoal.NoAnswer),
        ((UNSENT, UNSENT), False, shoal.NoAnswer),
        ((UNSENT,), True, shoal.OutcomeUnknown),
        ((LOST, UNSENT), False, shoal.OutcomeUnknown),
    ],
)
def test_the_error_at_the_deadline_says_whether_a_write_was_sent(earlier, is_in_flight, error):
    assert type(prepared(*earlier).give_up("late", is_in_flight=is_in_flight)) is error


def test_a_read_never_has_an_unknown_outcome():
    read = Request(RequestKind.READ, b"get", 10.0)

    assert read.handle(LOST) is None
    assert type(read.handle(Refused("no"))) is shoal.StoreRefused
    assert type(read.give_up("late", is_in_flight=True)) is shoal.NoAnswer


class Server:
    """A local server that opens sessions at once, and otherwise responds when the test says so."""

    def __init__(self, timeout=30.0):
        self.received = asyncio.Queue()
        self.sessions = 0
        self.registration = None
        self.client = StoreClient("n1", dict, ("n1.1", self), rng=Random(1), timeout=timeout)
        self.client.tracker.local_leader = lambda: "n1.1"

    def submit(self, kind, data, reply):
        request = decode_request(data) if kind is RequestKind.WRITE else data
        if isinstance(request, Register):
            self.sessions += 1
            if self.registration != "lost":
                response = self.registration or Opened(self.sessions)
                asyncio.get_running_loop().call_soon(reply, response)
        else:
            self.received.put_nowait((request, reply))
        return 0

    def forget(self, _):
        pass

    def write(self):
        return self.client.begin_write(b"payload", plain)


def run(story):
    asyncio.run(asyncio.wait_for(story(), 60))


def test_a_write_is_retried_in_its_session_and_restarted_after_an_expiry():
    async def story():
        server = Server()
        for response, expected in ((Retry("busy", "n1.1"), (1, 1)), (Gone(), (2, 1))):
            write = server.write()
            _, reply = await server.received.get()
            reply(response)
            request, reply = await server.received.get()
            reply(Done(b"result"))
            assert (request.session, request.serial) == expected
            assert await write == b"result"

    run(story)


def test_the_next_write_acknowledges_a_cancelled_one():
    async def story():
        server = Server()
        write = server.write()
        await server.received.get()
        write.cancel()
        server.write()
        request, _ = await server.received.get()
        assert (request.session, request.serial, request.acknowledged) == (1, 2, 2)

    run(story)


def test_a_server_opens_another_session_when_one_is_full_and_then_returns_to_the_first():
    async def story():
        server = Server()
        writes = [server.write() for _ in range(OUTSTANDING_MAX + 2)]
        received = [await server.received.get() for _ in writes]
        assert [request.session for request, _ in received] == [1] * OUTSTANDING_MAX + [2, 2]
        for _, reply in received:
            reply(Done(b""))
        server.write()
        assert (await server.received.get())[0].session == 1

    run(story)


def test_waiting_writes_get_a_new_session_when_the_full_one_has_ended(monkeypatch):
    monkeypatch.setattr("shoal.runtime.node.client.client.SESSIONS_MAX", 1)
    monkeypatch.setattr("shoal.runtime.node.client.backoff.PAUSE", (0, 0))

    async def story():
        server = Server()
        writes = [server.write() for _ in range(OUTSTANDING_MAX + 1)]
        for response in (Retry("deposed", "n1.1"), Gone()):
            for _, reply in [await server.received.get() for _ in range(OUTSTANDING_MAX)]:
                reply(response)
        assert {type(write.exception()) for write in writes[:-1]} == {shoal.OutcomeUnknown}
        assert (await server.received.get())[0].session == 2

    run(story)


def test_a_refused_registration_fails_the_waiting_writes():
    async def story():
        server = Server()
        server.registration = Refused("a clone")
        for write in [server.write(), server.write()]:
            with pytest.raises(shoal.StoreRefused, match="a clone"):
                await write

    run(story)


def test_requests_fail_at_their_deadline_or_when_the_client_ends():
    async def story():
        server = Server()
        first = server.write()
        await server.received.get()
        with pytest.raises(shoal.OutcomeUnknown, match=r"the server n1\.1 did not respond"):
            await server.client.write(b"", timeout=0.01)
        with pytest.raises(shoal.NoAnswer, match=r"the server n1\.1 did not respond"):
            await server.client.read(b"", timeout=0.01)

        server.client.end("it stops")
        with pytest.raises(shoal.OutcomeUnknown, match="it stops"):
            await first
        with pytest.raises(shoal.NoAnswer, match="it stops"):
            await server.write()

    run(story)


class Wire:
    """The transport and the clock of a connection. `tick` fires the pending timer."""

    def __init__(self):
        self.sent, self.responses = [], []
        self.connection = ClientConnection(b"", ("host", 1), lambda: None, clock=self)

    def connect(self):
        self.connection.connection_made(self)

    def call_later(self, seconds, function):
        assert seconds == connection.SILENCE
        self.tick = function
        return function

    def write(self, data):
        self.sent += [decode_frame(data[4:])] if data else []

    def __getattr__(self, name):
        return lambda *_, **__: None


def test_a_connection_is_closed_only_after_a_ping_has_gone_unanswered():
    async def story():
        wire = Wire()
        wire.connection.submit(RequestKind.WATCH, b"", wire.responses.append)
        wire.connect()
        for _ in range(5):
            wire.tick()
            kind, number, _ = wire.sent[-1]
            assert kind == RequestKind.PING
            wire.connection.data_received(encode_reply(number, Done(b"")))
            wire.tick()
        wire.tick()
        assert wire.connection.is_open

        wire.tick()
        assert [type(each) for each in wire.responses] == [ConnectionError]

    run(story)


def test_a_request_that_waits_for_its_connection_is_known_to_be_unsent():
    async def story():
        wire = Wire()
        cancelled = wire.connection.submit(RequestKind.WRITE, b"a", wire.responses.append)
        assert not wire.connection.cancel(cancelled)
        wire.connect()
        assert wire.sent == []

        wire = Wire()
        wire.connection.submit(RequestKind.WRITE, b"a", wire.responses.append)
        wire.connection.close()
        assert [type(each) for each in wire.responses] == [Unsent]

    run(story)


def test_a_registration_without_a_response_is_repeated_for_later_writes():
    async def story():
        server = Server(timeout=0.01)
        server.registration = "lost"
        first, later = server.write(), server.client.begin_write(b"payload", plain, 600)
        server.registration = None
        _, reply = await server.received.get()
        assert type(first.exception()) is shoal.NoAnswer
        reply(Done(b"result"))
        assert await later == b"result"

    run(story)


def test_a_request_waits_outside_a_full_write_buffer():
    async def story():
        wire = Wire()
        wire.connect()
        wire.connection.pause_writing()
        cancelled = wire.connection.submit(RequestKind.WRITE, b"a", wire.responses.append)
        kept = wire.connection.submit(RequestKind.WRITE, b"b", wire.responses.append)
        assert not wire.connection.cancel(cancelled)
        wire.connection.resume_writing()
        wire.connection.write_frames()
        assert wire.sent == [(RequestKind.WRITE, kept, b"b")]

    run(story)


@pytest.mark.slow
def test_a_connection_reads_responses_while_its_requests_are_backed_up(monkeypatch):
    monkeypatch.setattr(connection, "SILENCE", 600)
    large = bytes(1 << 19)

    class Echo(FramedConnection):
        def received(self, body):
            self.write(encode_reply(decode_frame(body)[1], Done(large)))

    async def story():
        async with await asyncio.get_running_loop().create_server(Echo, "127.0.0.1") as listener:
            client = ClientConnection(b"", listener.sockets[0].getsockname(), lambda: None)
            client.open()
            requests = [client.request(RequestKind.WRITE, large) for _ in range(64)]
            assert await asyncio.gather(*requests) == [Done(large)] * 64
            client.close()

    run(story)
