"""A client sends a request to the servers in turn, until one answers it."""

from collections import deque
from collections.abc import Sequence
from math import inf
from random import Random

from msgspec.structs import replace

from memberlist import SendMessage

from . import messages
from .messages import Error, Lookup, Reply, Request

RETRY_AFTER = 0.5  # seconds
TIMEOUT = 10.0  # seconds; enough for an election


class Client:
    """Makes one request at a time, without sockets or clocks. It is no member of the pool."""

    def __init__(self, servers: Sequence[str], *, rng: Random, registry: str | None = None) -> None:
        self.reply: Reply | None = None
        self._servers, self._rng = deque(servers), rng
        self._registry = messages.named(registry)
        self._outputs: deque[SendMessage] = deque()
        self._request: Request | None = None
        self._retry_at = self._deadline = inf
        self._problem = ""

    def ask(self, request: Request, now: float) -> None:
        """Start a request. Within `TIMEOUT`, `reply` is its result or an `Error`."""
        messages.validate(request)
        servers = tuple(sorted(self._servers))
        self._request = replace(
            request, id=self._rng.getrandbits(53), servers=self._registry or servers
        )
        self.reply, self._deadline = None, now + TIMEOUT
        self._problem = f"{messages.SILENCE} (tried {', '.join(servers)})"
        self._send(now)

    def poll(self) -> SendMessage | None:
        return self._outputs.popleft() if self._outputs else None

    def next_timeout(self) -> float:
        return min(self._retry_at, self._deadline)

    def handle_timeout(self, now: float) -> None:
        if now >= self._deadline:
            self._finish(Error(self._problem))
        elif now >= self._retry_at:
            self._servers.rotate(-1)
            self._send(now)

    def receive(self, data: bytes, source: str, now: float) -> None:
        if self._request is None or messages.decode_header(data).id != self._request.id:
            return
        try:
            reply = messages.decode(data)
        except ValueError as error:
            reply = Error(f"cannot decode its reply: {error}")
        if isinstance(reply, Error):  # Another server may succeed.
            self._problem = f"{source}: {reply.reason}"
            self._retry_at = min(self._retry_at, now + RETRY_AFTER)
        elif isinstance(reply, Reply):
            self._finish(reply)

    def _send(self, now: float) -> None:
        waits = isinstance(self._request, Lookup) and self._request.index is not None
        self._retry_at = now + RETRY_AFTER + (messages.WAIT if waits else 0)
        self._outputs.append(SendMessage((self._servers[0], 0), messages.encode(self._request)))

    def _finish(self, reply: Reply) -> None:
        self.reply, self._request = reply, None
        self._retry_at = self._deadline = inf
