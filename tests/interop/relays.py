"""TCP relays between the members of a real etcd, which can drop the peer traffic of one member."""

import asyncio
import threading
from contextlib import AsyncExitStack, closing, suppress
from functools import partial

from shoal.base.net.addresses import format_address
from tests.support.ports import free_address


class Relays:
    """One relay in front of each member's peer port. The relays run on a separate thread."""

    def __init__(self, names):
        self.listen = {name: free_address() for name in names}
        self.advertised = {name: free_address() for name in names}
        self.isolated = None
        self._closed = threading.Event()
        self._thread = threading.Thread(target=asyncio.run, args=(self._run(),))
        self._thread.start()

    def close(self):
        self._closed.set()
        self._thread.join()

    async def _run(self):
        async with AsyncExitStack() as stack:
            for name, address in self.advertised.items():
                server = await asyncio.start_server(partial(self._serve, name), *address)
                stack.callback(server.close)
            await asyncio.to_thread(self._closed.wait)

    async def _serve(self, target, reader, writer):
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            # Each Raft request names its sender in the header X-PeerURLs.
            head = await reader.readuntil(b"\r\n\r\n")
            members = {target}
            for name, address in self.advertised.items():
                if f"http://{format_address(address)}".encode() in head:
                    members.add(name)
            if self.isolated in members:
                return
            back, forth = await asyncio.open_connection(*self.listen[target])
            forth.write(head)
            await asyncio.gather(
                self._pipe(members, reader, forth), self._pipe(members, back, writer)
            )

    async def _pipe(self, members, reader, writer):
        """Copy data. A connection that has lost data is closed when the partition heals."""
        has_lost_data = False
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if self.isolated in members:
                    has_lost_data = True
                elif has_lost_data:
                    return
                else:
                    writer.write(data)
