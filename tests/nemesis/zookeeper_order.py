"""A ZooKeeper client that checks the order of a session's writes while the session moves.

The client abandons a slow server without waiting for its response, so the unanswered write is left
there. That write may be lost, but it must not be applied after a later write of the session.
"""

from __future__ import annotations

import time
from contextlib import suppress
from itertools import count

from shoal.runtime.servers.zookeeper.wire.jute import Reader
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.nemesis.history import Notes
from tests.runtime.zookeeper.raw import Client, create, read

#: Seconds after which the client gives up on a server.
TIMEOUT = 1.0

#: Seconds between two writes, and the number of writes after which the order is recorded.
PAUSE, ROUND = 0.1, 10

SEQUENTIAL = 2


def write_in_order(addresses: list[str], path: str, notes: Notes) -> None:
    """Create numbered, sequential nodes below `path`, forever; prefer the first server."""
    numbers, abandoned = count(), []
    session: Client | None = None
    attempt = 0
    while True:
        host, port = addresses[attempt % len(addresses)].split(":")
        try:
            client = Client(int(port), resume=session, host=host, socket_timeout=TIMEOUT)
        except OSError:
            attempt += 1
            time.sleep(PAUSE)
            continue
        if not client.session:  # expired; order is promised only within a session
            client.close()
            session = None
            continue
        session, parent = client, f"{path}-{client.session}"
        try:
            client.call(create(parent))
            for _ in range(ROUND):
                time.sleep(PAUSE)
                client.call(create(f"{parent}/{next(numbers)}-", flags=SEQUENTIAL))
            code, body = client.call(read(Op.GET_CHILDREN, parent))
        except OSError:
            abandoned.append(client)  # it stays open, so that the server still reads the write
            attempt += 1
            continue
        if not code:
            reader = Reader(body)
            names = sorted(name.split("-")[::-1] for name in reader.vector(reader.text))
            notes.note("order", numbers=[int(number) for _, number in names])
        with suppress(OSError):
            client.close()
        attempt = 0
