"""The work that frequent requests cause, counted instead of timed."""

import asyncio
from types import SimpleNamespace
from unittest import mock

from shoal.runtime.servers.etcd.http2.frames import ACK, PING, PREFACE, frame
from shoal.runtime.servers.etcd.http2.sending import Sender, Stream
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.watches import Watching
from shoal.runtime.servers.etcd.settings import make_settings
from shoal.runtime.servers.etcd.state.replica import EtcdReplica
from shoal.runtime.servers.etcd.state.requests import encode_request
from shoal.runtime.servers.etcd.state.usage import Usage
from shoal.runtime.servers.etcd.web import port
from shoal.runtime.servers.etcd.web.calls import Call, Caller, Telemetry


def test_a_ping_soon_after_another_is_acknowledged_later_and_in_order(monkeypatch):
    monkeypatch.setattr(port, "PING_INTERVAL", 0)
    pings, acks = ([frame(PING, flags, 0, b"%8d" % n) for n in range(4)] for flags in (0, ACK))

    async def writes():
        written, flushed = [], asyncio.Queue()
        connection = port.Port({}, None, Telemetry(), flushed.put_nowait, make_settings({}))()
        connection.connection_made(mock.Mock(write=written.append, get_extra_info={}.get))
        connection.data_received(PREFACE)
        written.clear()
        connection.data_received(pings[0])
        connection.data_received(pings[1])
        assert written == acks[:1]
        while len(written) < 2:
            (await asyncio.wait_for(flushed.get(), 10)).write_frames()
        connection.data_received(pings[0])
        connection.data_received(pings[2] + pings[3])
        connection.connection_lost(None)
        return written

    assert asyncio.run(writes()) == [acks[0], acks[1], acks[0], acks[2] + acks[3]]


def test_only_the_bytes_of_grpc_connections_are_counted():
    async def count(*reads):
        telemetry = Telemetry()
        connection = port.Port({}, mock.Mock(), telemetry, mock.Mock(), make_settings({}))()
        connection.connection_made(mock.Mock(get_extra_info={}.get))
        for data in reads:
            connection.data_received(data)
        connection.connection_lost(None)
        return telemetry.received

    ping = frame(PING, 0, 0, bytes(8))
    assert asyncio.run(count(b"GET /health HTTP/1.1\r\n\r\n")) == 0
    assert asyncio.run(count(b"P", b"OST /v3/kv/put HTTP/1.1\r\n\r\n")) == 0
    assert asyncio.run(count(PREFACE[:1], PREFACE[1:] + ping, ping)) == len(PREFACE + 2 * ping)


def test_the_size_is_computed_once_for_a_batch_of_writes():
    batched, stepwise = EtcdReplica(), EtcdReplica()
    puts = [pb.PutRequest(key=b"%d" % (n % 3), value=bytes(n)) for n in range(10)]
    requests = [encode_request("Put", "", put.SerializeToString())[1:] for put in puts]
    sizes = []
    for request in requests:
        stepwise.run(request, 0)
        sizes.append(stepwise.state.usage.size)
    assert sizes == sorted(set(sizes))
    with mock.patch.object(Usage, "update", autospec=True, side_effect=Usage.update) as update:
        for request in requests:
            batched.run(request, 0)
        assert {batched.state.usage.size for _ in requests} == {sizes[-1]}
    assert update.call_count == 1


async def at_once(_source, read):
    return read()


def test_watch_events_need_no_task_and_a_slow_client_gets_all_of_them_later():
    replica, settle = EtcdReplica(), lambda: asyncio.sleep(0.01)
    watching = Watching(
        SimpleNamespace(
            node=SimpleNamespace(in_turn=at_once),
            etcd=replica.state.etcd,
            users=replica.state.users,
            user=lambda _: "",
            header=lambda revision: pb.ResponseHeader(revision=revision),
            until_acknowledged=lambda: asyncio.sleep(0),
        )
    )
    written = bytearray()
    sender, stream = Sender(written.extend, lambda: None), Stream(1, 1 << 20)
    sender.streams[1] = stream

    def put(value):
        request = pb.PutRequest(key=b"key", value=value).SerializeToString()
        replica.run(encode_request("Put", "", request)[1:], 0)
        watching.changed()
        sender.flush()

    async def scenario():
        [method] = watching.methods()
        call = Call(mock.Mock(sender=sender), stream, method, Caller({}), Telemetry(), 1 << 20)
        request = pb.WatchRequest(create_request={"key": b"key"}).SerializeToString()
        call.received(len(request).to_bytes(5, "big") + request)
        call.run()
        while not sender.has_responded:
            await settle()
        put(b"<first>")
        assert b"<first>" in written

        sender.has_room = False
        values = [b"<%d>" % number for number in range(20)]
        for value in values:
            put(value)
        assert len(stream.waiting) == 1
        sender.has_room = True
        async with asyncio.timeout(10):
            while values[-1] not in written:
                sender.flush()
                await settle()
        assert sorted(values, key=written.index) == values
        call.task.cancel()

    asyncio.run(scenario())
