"""The connections of one client, which cost a busy cluster about one handshake.

A `RemoteClient` turns to another server after each refusal or silence. In a crowd, every server is
slow to shake hands, and each such turn would add a handshake. Three rules prevent that:

1. An attempt to connect, a *dial*, outlasts its call, and so keeps its place in the server's queue.
   The first that succeeds ends the others.
2. While it waits for a dial, and for a time after a slow one, the client is *patient*: it repeats
   no call, and sees no server that would need another dial.
3. Once every server has failed, the dials slow down.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import lru_cache, partial
from io import BytesIO
from math import inf
from random import Random
from typing import Any, Final, NamedTuple

import aiohttp
from yarl import URL

from shoal.base import timeouts
from shoal.base.net.certificates import Pair
from shoal.drivers.http.bodies import OVERHEAD, RESULT_MAX, read_body

#: The most connections to one server.
_CONNECTIONS_MAX: Final = 16
#: Seconds after which an idle connection is closed.
_IDLE: Final = 600.0
#: The limit on one dial.
_DIAL: Final = aiohttp.ClientTimeout(sock_connect=30)
#: A call stops waiting for a connection this many seconds before its caller stops waiting for it.
_MARGIN: Final = 0.1
#: The parts in which a call waits for a dial.
_STEPS: Final = 10
#: The most dials to one address.
_DIALS_MAX: Final = 3
#: The longest patience after a slow dial, in seconds.
_PATIENCE_MAX: Final = 10.0
#: The pause before a dial grows with the outage, within these seconds.
_PAUSE_MIN, _PAUSE_MAX = 0.25, 1.5
#: aiohttp warns of a larger body, unless it is a file.
_BYTES_MAX: Final = 1 << 20


class Response(NamedTuple):
    status: int
    body: bytes

    def __str__(self) -> str:
        return f"HTTP status {self.status}: {self.body[:300].decode(errors='replace').strip()}"


class _NotSent(Exception):
    """No connection was found. It is no `OSError`, which aiohttp would wrap."""


class _Link:
    """The connections to one address."""

    def __init__(self) -> None:
        self.transports: set[asyncio.Transport] = set()
        self.dials: set[asyncio.Task[Exception | None]] = set()
        self.paused_until = -inf  # when the latest dial begins
        self.silent_since = inf  # the first call since the last response

    def is_open(self) -> bool:
        return any(not each.is_closing() for each in self.transports)

    def add(self, transport: asyncio.Transport | None) -> None:
        if transport is not None and transport not in self.transports:
            self.transports = {transport, *(t for t in self.transports if not t.is_closing())}


@lru_cache(256)
def _route(url: str, path: str, scheme: str) -> URL:
    parsed = URL(url)
    if parsed.scheme != scheme or not parsed.host:
        how = "`tls`" if scheme == "https" else "`plaintext=True`"
        raise ValueError(f"with {how}, each URL must have the form {scheme}://HOST:PORT")
    return parsed.with_path(f"{parsed.path.rstrip('/')}/{path}")


class Pool(Collection[str]):
    """Posts to servers. As a collection, it has the names of those that the client may use now.

    Args:
        on_patience: Receives the seconds of the patience, whenever they change.

    Attributes:
        current: The server that last responded.
        patient_until: The end of the patience, by `time.monotonic`.
    """

    def __init__(
        self,
        urls: Collection[str],
        certificates: Pair | None,
        retry_timeout: float,
        on_patience: Callable[[float], object],
    ) -> None:
        self._on_patience = on_patience
        self._urls, self._certificates, self._retry_timeout = urls, certificates, retry_timeout
        self._scheme = "http" if certificates is None else "https"
        for name in urls:
            self._url(name, "")
        self.current: str | None = None
        self._session: aiohttp.ClientSession | None = None
        self._links: dict[tuple[str | None, int | None], _Link] = {}
        self._chosen, self.patient_until = _Link(), -inf  # for rule 2
        self._failures, self._failing_since = 0, inf  # for rule 3
        self._last_failure = ""
        self._rng = Random()

    def __contains__(self, name: object) -> bool:
        return name in self._urls if time.monotonic() >= self.patient_until else name in [*self]

    def __iter__(self) -> Iterator[str]:
        names, chosen = list(self._urls), self._chosen
        if time.monotonic() < self.patient_until and (chosen.dials or chosen.is_open()):
            links = {name: self._link_of(name) for name in names}
            if chosen in links.values():
                return (name for name, link in links.items() if link is chosen or link.is_open())
        return iter(names)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def stay(self) -> None:
        """For a moment, hide the servers that would need a dial, if `current` needs none."""
        if self.current is not None and time.monotonic() >= self.patient_until:
            self._choose(self._link_of(self.current), _MARGIN)

    async def post(self, name: str, path: str, data: bytes, seconds: float) -> Response:
        """Make one request, whose caller waits for `seconds`.

        Raises:
            ConnectionRefusedError: The server has not received the request.
        """
        self._session = self._session or aiohttp.ClientSession(
            connector=_Connector(self), cookie_jar=aiohttp.DummyCookieJar(), auto_decompress=False
        )
        wait = seconds - min(_MARGIN, seconds / 2)
        try:
            async with self._session.post(
                self._checked_url(name, path),
                data=data if len(data) <= _BYTES_MAX else BytesIO(data),
                ssl=self._certificates is None or self._certificates.contexts()[1],
                timeout=aiohttp.ClientTimeout(sock_connect=wait),  # read only by `connect`
                allow_redirects=False,
                skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"),
            ) as response:
                body = await read_body(response.content, RESULT_MAX + OVERHEAD)
        except _NotSent as error:
            raise ConnectionRefusedError(str(error)) from None
        except aiohttp.ClientError as error:
            # In TLS 1.3, a client learns only from this alert that its handshake has failed.
            if isinstance(cause := error.__cause__, ssl.SSLError) and _is_refusal(cause):
                text = f"the server has refused this client's certificate ({cause.reason})"
                self._on_failure(text)
                raise ConnectionRefusedError(text) from None
            self._on_failure(str(error))
            raise
        self.current, self._failures, self._failing_since = name, 0, inf
        self._link_of(name).silent_since = inf
        return Response(response.status, body)

    async def close(self, calls: list[asyncio.Task[Any]]) -> None:
        """Close the connections, once the cancelled `calls` have ended."""
        dials = [dial for link in self._links.values() for dial in link.dials]
        for dial in dials:
            dial.cancel()
        await asyncio.gather(*calls, *dials, return_exceptions=True)
        if self._session is not None:
            # A frozen server would never confirm the end of a TLS connection.
            for link in self._links.values():
                for transport in link.transports:
                    if not transport.is_closing():
                        transport.abort()
            await self._session.close()

    def _url(self, name: str, path: str) -> URL:
        url = self._urls[name] if isinstance(self._urls, Mapping) else name
        return _route(url, path, self._scheme)

    def _checked_url(self, name: str, path: str) -> URL:
        try:
            return self._url(name, path)
        except (KeyError, TypeError, ValueError) as error:  # The caller has changed `urls`.
            raise _NotSent(f"it has no valid URL: {error}") from None

    def _link_of(self, name: str) -> _Link:
        try:
            url = self._checked_url(name, "")
        except _NotSent:
            return _Link()
        return self._links.get((url.host, url.port)) or _Link()

    def _choose(self, link: _Link, seconds: float) -> None:
        self._chosen, self.patient_until = link, time.monotonic() + seconds
        self._on_patience(seconds)

    def _on_failure(self, cause: str) -> None:
        self._failures, self._last_failure = self._failures + 1, cause
        self._failing_since = min(self._failing_since, time.monotonic())

    # --- for the connector

    async def connect(self, url: URL, connect: Any, timeout: aiohttp.ClientTimeout) -> Any:
        """Return the result of `connect`, once the address has a connection."""
        if (link := self._links.get(address := (url.host, url.port))) is None:
            self._links = {k: v for k, v in self._links.items() if v.dials or v.is_open()}
            link = self._links[address] = _Link()
        try:
            async with timeouts.timeout(timeout.sock_connect):
                if not link.is_open():
                    await self._await_dial(link, connect)
                # After a silence, the idle connections probably lead to the same dead server.
                is_silent = time.monotonic() >= link.silent_since + 0.9 * self._retry_timeout
                suspects = set(link.transports) if is_silent else ()
                while (connection := await connect(_DIAL)).transport in suspects:
                    connection.transport.abort()
                    connection.close()
        except (aiohttp.ClientError, OSError) as error:
            raise _NotSent(str(error) or self._still_connecting()) from None
        link.add(connection.transport)
        link.silent_since = min(inf if is_silent else link.silent_since, time.monotonic())
        return connection

    async def _await_dial(self, link: _Link, connect: Any) -> None:
        is_awaited = link is self._chosen and self.patient_until == inf
        # A lone address may be a balancer's, where another dial reaches another server.
        if len(link.dials) < (_DIALS_MAX if len(self._urls) == 1 and not is_awaited else 1):
            now, pause = time.monotonic(), 0.0
            if self._failures > len(self._urls):
                outage = now - self._failing_since
                pause = self._rng.uniform(0.5, 1) * min(_PAUSE_MIN + outage, _PAUSE_MAX)
            link.paused_until = now + pause
            link.dials.add(dial := asyncio.create_task(self._dial(link, connect, pause)))
            dial.add_done_callback(link.dials.remove)
        self._choose(link, inf)
        dials, steps = set(link.dials), 0
        try:
            # In steps, so that the server is not blamed for the time that this loop is blocked.
            while steps < _STEPS and not any(each.done() for each in dials):
                steps += time.monotonic() >= link.paused_until
                step = self._retry_timeout / _STEPS
                await asyncio.wait(dials, timeout=step, return_when=asyncio.FIRST_COMPLETED)
        finally:
            if link is self._chosen and self.patient_until == inf:
                self._choose(link, -inf)
        if not link.is_open():
            errors = [each.result() for each in dials if each.done() and not each.cancelled()]
            if None in errors:  # as at a balancer without a ready server
                self._on_failure("the server has closed a new connection")
            raise _NotSent(next(filter(None, errors), self._still_connecting()))

    def _still_connecting(self) -> str:
        earlier = f"; the last failure: {self._last_failure}" if self._failures else ""
        return f"still connecting{earlier}"

    async def _dial(self, link: _Link, connect: Any, pause: float) -> Exception | None:
        """Add a connection to aiohttp's pool, or return the error."""
        if pause:
            await asyncio.sleep(pause)
        began = time.monotonic()
        try:
            connection = await connect(_DIAL)
        except (aiohttp.ClientError, OSError) as error:
            self._on_failure(str(error))
            return error
        link.add(connection.transport)
        connection.release()
        for other in self._links.values():
            for dial in other.dials - {asyncio.current_task()}:
                dial.cancel()
        self._choose(link, min(3 * (time.monotonic() - began), _PATIENCE_MAX))
        return None


def _is_refusal(error: ssl.SSLError) -> bool:
    reason = error.reason or ""
    return "_ALERT_" in reason and ("CERTIFICATE" in reason or reason.endswith("UNKNOWN_CA"))


class _Connector(aiohttp.TCPConnector):
    def __init__(self, pool: Pool) -> None:
        super().__init__(limit=0, limit_per_host=_CONNECTIONS_MAX, keepalive_timeout=_IDLE)
        self._pool = pool

    async def connect(self, req: aiohttp.ClientRequest, traces: Any, timeout: Any) -> Any:
        return await self._pool.connect(req.url, partial(super().connect, req, traces), timeout)
