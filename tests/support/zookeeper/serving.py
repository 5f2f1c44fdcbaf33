"""An in-process server."""

from __future__ import annotations

import struct
from contextlib import asynccontextmanager

import msgpack

from shoal.runtime.servers.zookeeper.clients.connection import Connection
from shoal.runtime.servers.zookeeper.serving import Server
from shoal.runtime.servers.zookeeper.settings import make_settings
from shoal.runtime.servers.zookeeper.state import replica as kinds
from shoal.runtime.servers.zookeeper.wire.jute import Reader, pack_buffer, pack_int
from tests.support.waiting import until


class Client:
    """A connection whose transport records each call of `write`."""

    def __init__(self, server):
        self.sent, self.is_closed = [], False
        self.connection = Connection(server.sessions, server.settings, str)
        self.connection.connection_made(self)

    def get_extra_info(self, name):
        return {"peername": ("127.0.0.1", 1), "sockname": ("127.0.0.1", 2)}.get(name)

    def write(self, data):
        self.sent.append(bytes(data))

    def is_closing(self):
        return self.is_closed

    def close(self):
        self.is_closed = True

    def send(self, *requests):
        """Send requests in one segment, with the xids 1, 2 and so on."""
        packets = (
            pack_int(xid) + pack_int(op) + body for xid, (op, body) in enumerate(requests, 1)
        )
        self.connection.data_received(b"".join(map(pack_buffer, packets)))

    async def segment(self):
        await until(lambda: self.sent)
        return self.sent.pop(0)

    async def receive(self):
        """Return the xid, code and body of each packet in the next call of `write`."""
        reader, packets = Reader(await self.segment()), []
        while not reader.is_at_end:
            packet = reader.buffer()
            packets.append((*struct.unpack_from(">i8xi", packet), packet[16:]))
        return packets


@asynccontextmanager
async def serving(directory, count, settings=None):
    """Yield a server, `count` clients, and a list of the kinds of the proposed write entries."""
    keys = {"dataDir": str(directory), "clientPort": "0", "clientPortAddress": "127.0.0.1"}
    async with Server(make_settings(keys | (settings or {})), profile="local") as server:
        await server.ready()
        clients = [Client(server) for _ in range(count)]
        for client in clients:
            head = struct.pack(">iqiq", 0, 0, 30_000, 0) + pack_buffer(bytes(16))
            client.connection.data_received(pack_buffer(head))
        for client in clients:
            await client.segment()
        proposed, begin_write = [], server.node.begin_write

        def record(request, *arguments):
            if (kind := msgpack.unpackb(request[1:])[0]) in {kinds.WRITE, kinds.BATCH}:
                proposed.append(kind)
            return begin_write(request, *arguments)

        server.node.begin_write = record
        yield server, clients, proposed
