"""A client of the stream that writes its own frames."""

from contextlib import asynccontextmanager

import aiohttp
import msgpack


class Peer:
    def __init__(self, socket):
        self.socket, self.frames = socket, []

    async def send(self, *frames):
        await self.socket.send_bytes(msgpack.packb(frames))

    async def receive(self):
        """Return the next frame, or None at the end."""
        if not self.frames:
            message = await self.socket.receive(10)
            if message.type is not aiohttp.WSMsgType.BINARY:
                return None
            self.frames = msgpack.unpackb(message.data)
        return self.frames.pop(0)

    async def ask(self, *frame):
        await self.send(frame)
        return await self.receive()

    async def begin(self, call, requests, first=1):
        """Send numbered calls, and return once the server has read them."""
        numbered = enumerate(map(msgpack.packb, requests), first)
        await self.send(*[(number, call, body) for number, body in numbered], (0, "", b""))
        early = []
        while (frame := await self.receive())[0]:
            early.append(frame)
        self.frames[:0] = early

    async def responses(self, count):
        """Return the status and the whole body of the next responses, in the order of the calls."""
        bodies, statuses = {}, {}
        while len(statuses) < count:
            number, status, body = await self.receive()
            bodies[number] = bodies.get(number, b"") + body
            if number and status != 206:
                statuses[number] = status
        return [(statuses[number], bodies[number]) for number in sorted(statuses)]

    async def call(self, call, *requests):
        await self.begin(call, requests)
        return await self.responses(len(requests))


@asynccontextmanager
async def connected(cluster):
    async with aiohttp.ClientSession() as session:
        peer = Peer(await session.ws_connect(f"{cluster.urls['a']}/execute"))
        peer.greeting = await peer.receive()
        yield peer
