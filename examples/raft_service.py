r"""A replicated key-value service that wires `raft` to asyncio sockets and to files by hand.

    python raft_service.py data1 127.0.0.1 127.0.0.2 127.0.0.3 &
    python raft_service.py data2 127.0.0.2 127.0.0.1 127.0.0.3 &
    python raft_service.py data3 127.0.0.3 127.0.0.1 127.0.0.2 &
    printf 'set colour blue\nget colour\n' | nc 127.0.0.2 7001

It uses nothing from the `shoal` runtime. `test_raft_service.py` runs it unchanged under faults.
"""

import asyncio
import json
import os
import sys
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from time import monotonic

from raft.statemachine import InlineStateMachine, RequestCompleted, pump
from raft.wal import WalStorage

PEER_PORT, CLIENT_PORT = 7000, 7001


class Values:
    """The replicated state."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}

    def apply(self, _: int, command: bytes) -> bytes:
        """Execute "set KEY VALUE"."""
        key, value = command.decode(errors="replace").split()[1:3]
        self.values[key] = value
        return b"ok"

    def query(self, query: bytes) -> bytes:
        """Execute "get KEY"."""
        return self.values.get(query.decode(errors="replace").split()[1], "missing").encode()

    def snapshot(self) -> bytes:
        """Return the whole state."""
        return json.dumps(self.values).encode()

    def restore(self, data: bytes) -> None:
        """Replace the whole state."""
        self.values = json.loads(data)


class Directory:
    """The file operations that `raft.wal` needs."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.mkdir(exist_ok=True)

    def names(self) -> list[str]:
        """Return the names of the files."""
        return sorted(file.name for file in self.path.iterdir())

    def read(self, name: str, begin: int = 0, size: int | None = None) -> bytes:
        """Read a part of a file."""
        with (self.path / name).open("rb") as file:
            file.seek(begin)
            return file.read(size)

    def append(self, name: str, data: bytes | memoryview) -> None:
        """Append to a file."""
        with (self.path / name).open("ab") as file:
            file.write(data)

    def sync(self, name: str) -> None:
        """Make a file durable on Linux. `shoal.disk.Directory` supports macOS and Windows too."""
        descriptor = os.open(self.path / name, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def sync_directory(self) -> None:
        """Make the creation and deletion of files durable."""
        self.sync(".")

    def delete(self, name: str) -> None:
        """Delete a file."""
        (self.path / name).unlink()


class Server:
    """Connects one Raft server to its peers and its clients. A server's ID is its address."""

    def __init__(self, directory: Path, address: str, peers: tuple[str, ...]) -> None:
        self.log = WalStorage(Directory(directory), log_id=os.urandom(16))
        self.raft = InlineStateMachine(
            Values(),
            address,
            rng=Random(),
            now=monotonic(),
            stored=self.log.load(),
            initial=sorted([address, *peers]),
        )
        self.outboxes = {peer: asyncio.Queue[bytes](100) for peer in peers}
        self.has_input = asyncio.Event()

    async def run(self) -> None:
        """Handle the state machine's outputs after every input and every timeout."""
        while True:
            self.has_input.clear()
            for outcome in pump(self.raft, monotonic(), self.send, self.log):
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
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
            while (size := int.from_bytes(await reader.readexactly(4))) < 1 << 24:
                self.raft.receive(await reader.readexactly(size), monotonic())
                self.has_input.set()

    async def serve_client(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Respond to each line of a client."""
        results = asyncio.Queue[bytes]()
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError):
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
    server = Server(Path(directory), address, peers)
    async with (
        await asyncio.start_server(server.serve_peer, address, PEER_PORT),
        await asyncio.start_server(server.serve_client, address, CLIENT_PORT),
    ):
        await asyncio.gather(server.run(), *map(server.connect, peers))


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(main(*sys.argv[1:]))
