r"""A replicated key-value service that wires `raft` to asyncio sockets by hand.

    python raft_service.py data1 127.0.0.1 127.0.0.2 127.0.0.3 &
    python raft_service.py data2 127.0.0.2 127.0.0.1 127.0.0.3 &
    python raft_service.py data3 127.0.0.3 127.0.0.1 127.0.0.2 &
    until printf 'set a 1\nget a\n' | nc -w 3 127.0.0.2 7001 | grep -q ok; do sleep 1; done
    printf 'set colour blue\nget colour\n' | nc -w 3 127.0.0.2 7001

`test_raft_service.py` runs it unchanged under faults.
"""

import asyncio
import json
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import closing, suppress
from random import Random
from time import monotonic

from raft.statemachine import InlineStateMachine, RequestCompleted
from shoal.disk import LogDirectory

PEER_PORT, CLIENT_PORT = 7000, 7001


class Values:
    """The replicated state."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}

    def apply(self, _: int, command: bytes) -> bytes:
        """Execute "set KEY VALUE"."""
        key, value = (word.decode(errors="replace") for word in command.split()[1:])
        self.values[key] = value
        return b"ok"

    def query(self, query: bytes) -> bytes:
        """Execute "get KEY"."""
        return self.values.get(query.split()[1].decode(errors="replace"), "missing").encode()

    def snapshot(self) -> bytes:
        """Return the whole state."""
        return json.dumps(self.values).encode()

    def restore(self, data: bytes) -> None:
        """Replace the whole state."""
        self.values = json.loads(data)


class Server:
    """Connects one Raft server to its peers and its clients. A server's ID is its address."""

    def __init__(self, log: LogDirectory, address: str, peers: tuple[str, ...]) -> None:
        self.raft = InlineStateMachine(
            Values(),
            address,
            rng=Random(),
            now=monotonic(),
            storage=log,
            initial=sorted([address, *peers]),
        )
        self.outboxes = {peer: asyncio.Queue[bytes](100) for peer in peers}
        self.has_input = asyncio.Event()

    async def run(self) -> None:
        """Handle the state machine's outputs after every input and every timeout."""
        while True:
            self.has_input.clear()
            for outcome in self.raft.pump(monotonic(), self.send):
                is_done = isinstance(outcome, RequestCompleted)
                outcome.context.put_nowait(outcome.result if is_done else b"unavailable")  # type: ignore[union-attr]
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self.raft.next_timeout()):
                    await self.has_input.wait()

    def send(self, peer: str, message: bytes) -> None:
        """Queue a message for a peer. Raft tolerates lost messages."""
        with suppress(asyncio.QueueFull):
            self.outboxes[peer].put_nowait(message)

    async def connect(self, peer: str) -> None:
        """Send the queued messages to a peer, and reconnect after an error."""
        while True:
            with suppress(OSError):
                _, writer = await asyncio.wait_for(asyncio.open_connection(peer, PEER_PORT), 1.0)
                with closing(writer):
                    while True:
                        message = await self.outboxes[peer].get()
                        writer.write(len(message).to_bytes(4) + message)
                        await writer.drain()
            await asyncio.sleep(0.2)

    async def serve_peer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Receive the messages of a peer."""
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            while (size := int.from_bytes(await reader.readexactly(4))) < 1 << 24:
                self.raft.receive(await reader.readexactly(size), monotonic())
                self.has_input.set()

    async def serve_client(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Respond to each line of a client."""
        results = asyncio.Queue[bytes]()
        with closing(writer), suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                match (line := await reader.readuntil()).split():
                    case [b"set", _, _]:
                        self.raft.submit(line, monotonic(), context=results)
                    case [b"get", _]:
                        self.raft.query(line, monotonic(), context=results)
                    case _:
                        results.put_nowait(b"usage: set KEY VALUE, or get KEY")
                self.has_input.set()
                writer.write(await results.get() + b"\n")


async def main(directory: str, address: str, *peers: str) -> None:
    """Run one server until it is killed."""
    with closing(LogDirectory(directory)) as log:  # locked, so a second start fails here
        server = Server(log, address, peers)
        with (  # `async with` would wait for the peers to disconnect.
            closing(await asyncio.start_server(server.serve_peer, address, PEER_PORT)),
            closing(await asyncio.start_server(server.serve_client, address, CLIENT_PORT)),
        ):
            await asyncio.gather(server.run(), *map(server.connect, peers))


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("directory")
    parser.add_argument("address", help="this server's IP address")
    parser.add_argument("peers", nargs="*", default=[], help="the other servers' IP addresses")
    args = parser.parse_args()
    with suppress(KeyboardInterrupt):
        asyncio.run(main(args.directory, args.address, *args.peers))
