"""The connections of one client, which cost a busy cluster about one handshake.

Four parts of a client decide which server gets a call. Each knows something that the others do not:

| Part | Decides | Leaves a server |
|---|---|---|
| `RemoteClient` | where commands go | after a refusal, a hint, a lost race or a silence |
| `Queries` | where the other calls go: first to `Pool.current` | after a refusal or a silence |
| `Stream` | whether a connection takes calls | if it is asked to, or after `Pool.silence` |
| `Pool` | which servers the first two can see | never; it only delays their moves |

A silence lasts `retry_timeout`. `Stream` gives up slightly sooner, so that the retry gets a new
connection even if it has the same address, as behind a balancer. It fails the calls that it has not
sent, and its polls, and the first two parts treat that as a refusal. Each of those has its own
random order of the servers. Every response sets `current`, so the queries follow the commands.

In a crowd, every server is slow to shake hands, and each move would add a handshake. Three rules of
`Pool` prevent that:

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
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from io import BytesIO
from math import inf
from random import Random
from typing import Any, Final, TypeAlias

import aiohttp
from yarl import URL

from shoal.base import timeouts
from shoal.base.net.certificates import Pair
from shoal.drivers.http.client.names import Names
from shoal.drivers.http.client.urls import NamedUrls, route
from shoal.drivers.http.wire.bodies import RESPONSE_MAX, read_body
from shoal.drivers.http.wire.frames import (
    CALL_HEADER,
    EXECUTE,
    MESSAGE_MAX,
    OK,
    QUERY,
    UNAVAILABLE,
    WHOLE_HEADER,
)
from shoal.drivers.http.wire.security import raise_unchained, without_secret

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
_PAUSE_MIN, PAUSE_MAX = 0.25, 1.5
#: aiohttp warns of a larger body, unless it is a file.
_BYTES_MAX: Final = 1 << 20
STILL_CONNECTING: Final = "no response while connecting"
_REDIRECT: Final = "a redirect"

_Address: TypeAlias = tuple[str | None, int | None]


class ConnectTimeout(ConnectionRefusedError):
    """A server has not responded to an attempt to connect, and so has not received the request."""


def not_sent(cause: str) -> ConnectionRefusedError:
    """Return the error for a call that has found no connection. Users see the name of its class."""
    return (ConnectTimeout if cause.startswith(STILL_CONNECTING) else ConnectionRefusedError)(cause)


class NoUpgrade(Exception):
    """A server or a proxy has refused to open a stream."""

    def __init__(self, cause: str, status: int = 0) -> None:
        super().__init__(cause)
        self.status = status


class _NotSent(Exception):
    """No connection was found. It is no `OSError`, which aiohttp would wrap."""


class _Upgrade:
    """The handshake of a stream, as the connector sees it."""

    transport: asyncio.Transport

    def __init__(self, url: URL) -> None:
        self.url = url


class _Link:
    """The connections to one address."""

    def __init__(self, address: _Address = (None, None)) -> None:
        self.address = address
        self.transports: set[asyncio.Transport] = set()
        self.dials: set[asyncio.Task[Exception | None]] = set()
        self.paused_until = -inf  # when the latest dial begins
        self.silent_since = inf  # the first call since the last response
        self.heard_at = time.monotonic()

    def is_open(self) -> bool:
        return any(not each.is_closing() for each in self.transports)

    def add(self, transport: asyncio.Transport | None) -> None:
        if transport is not None and transport not in self.transports:
            self.transports = {transport, *(t for t in self.transports if not t.is_closing())}


def connection_wait(seconds: float) -> float:
    """Return how long a call waits for a connection, if its caller waits for `seconds`."""
    return seconds - min(_MARGIN, seconds / 2)


class Pool(Collection[str]):
    """Connects to servers. As a collection, it has the names of those that the client may use now.

    Args:
        on_patience: Receives the seconds of the patience, whenever they change.
        on_connect: Called when the client has a connection again, after it had none.
        authorization: The headers with the client's token, if it has one.

    Attributes:
        current: The server that last responded, or accepted the client's only connection.
        was_answered: Whether a server has ever opened a stream, said that it is unavailable, or
            refused the client's certificate.
        patient_until: The end of the patience, by `time.monotonic`.
        silence: The seconds without a response after which a connection is probably dead.
    """

    def __init__(
        self,
        urls: Collection[str],
        certificates: Pair | None,
        retry_timeout: float,
        on_patience: Callable[[float], object],
        on_connect: Callable[[], object],
        authorization: Mapping[str, str],
    ) -> None:
        # Without the first, a proxy may compress.
        self._headers = {"Accept-Encoding": "identity", **authorization}
        self._on_patience, self._on_connect = on_patience, on_connect
        self._urls: Mapping[str, str] = urls if isinstance(urls, Mapping) else NamedUrls(urls)
        self._certificates, self._retry_timeout = certificates, retry_timeout
        self._scheme = "http" if certificates is None else "https"
        for url in urls.values() if isinstance(urls, Mapping) else urls:
            if route(url, "", self._scheme).user is not None and authorization:
                raise ValueError("with `token`, a URL must have no user")
            if without_secret(url, authorization) != url:
                raise ValueError("a URL contains the token's secret: pass that only as `token`")
        self.current: str | None = None
        self._session: aiohttp.ClientSession | None = None
        self._links: dict[_Address, _Link] = {}
        self._chosen, self.patient_until = _Link(), -inf  # for rule 2
        self._failures, self._failing_since = 0, inf  # for rule 3
        self._last_failure, self.was_answered = "", False
        self._rng = Random()
        self.silence = 0.9 * retry_timeout
        self._upgrades: dict[object, _Upgrade] = {}  # by task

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

    @property
    def is_connected(self) -> bool:
        """Whether the client has a connection to any server, on which it still counts."""
        return any(link.is_open() for link in self._links.values())

    def stay(self) -> None:
        """For a moment, hide the servers that would need a dial, if `current` needs none."""
        if self.current is not None and time.monotonic() >= self.patient_until:
            self._choose(self._link_of(self.current), _MARGIN)

    def address(self, name: str) -> str:
        """Return a server's URL as the user has written it, or "" if it has none."""
        url = self._urls.get(name)
        return url if isinstance(url, str) else ""

    def addresses(self) -> set[str]:
        return set(map(self.address, self._urls))

    def tls(self) -> ssl.SSLContext | bool:
        """Return aiohttp's argument `ssl` for the certificate's files as they are now."""
        return self._certificates is None or self._certificates.contexts()[1]

    def on_response(self, name: str) -> None:
        self.current, self._failures, self._failing_since = name, 0, inf

    def distrust(self, name: str, stream: asyncio.Transport) -> None:
        """Count on no connection to a server whose stream is silent."""
        link = self._link_of(name)
        link.silent_since = -inf
        link.transports.discard(stream)

    def trust(self, name: str, stream: asyncio.Transport) -> None:
        """Count on that stream again, and end the dials that would replace it."""
        for dial in self._add(self._link_of(name), stream).dials:
            dial.cancel()

    def distrust_idle(self, before: float) -> None:
        """Replace the idle connections to each server that has not responded since `before`."""
        for link in self._links.values():
            if link.heard_at < before:
                link.silent_since = -inf

    async def post(
        self, name: str, kind: str, data: bytes, seconds: float, on_part: Callable[[int], object]
    ) -> tuple[int, Mapping[str, str], bytes]:
        """Return the status, headers and body. The request waits `seconds` for a connection.

        Raises:
            ConnectionRefusedError: The server has not received the request.
            OSError: It may have received it.
        """
        path, headers = EXECUTE, {WHOLE_HEADER: "1"}
        if kind != EXECUTE:
            path, headers = QUERY, {} if kind == QUERY else {CALL_HEADER: kind}
        with self._request(name) as session:
            async with session.post(
                self._checked_url(name, path),
                data=data if len(data) <= _BYTES_MAX else BytesIO(data),
                headers=headers,
                ssl=self.tls(),
                timeout=aiohttp.ClientTimeout(sock_connect=seconds),  # read only by `connect`
                allow_redirects=False,
            ) as response:
                body = await read_body(response.content, RESPONSE_MAX, on_part)
        if response.status != OK:  # The body goes into an error.
            body = without_secret(body.decode("latin-1"), self._headers).encode("latin-1")
        return response.status, response.headers, body

    async def upgrade(self, name: str) -> tuple[aiohttp.ClientWebSocketResponse, asyncio.Transport]:
        """Open a WebSocket, or raise `NoUpgrade` or an error of the connection."""
        with self._request(name) as session:
            task, url = asyncio.current_task(), self._checked_url(name, EXECUTE)
            upgrade = self._upgrades[task] = _Upgrade(url)
            try:
                socket = await session.ws_connect(url, ssl=self.tls(), max_msg_size=MESSAGE_MAX)
            except aiohttp.WSServerHandshakeError as error:
                self.was_answered |= error.status == UNAVAILABLE
                raise_unchained(NoUpgrade(f"HTTP status {error.status}", error.status))
            except (aiohttp.TooManyRedirects, aiohttp.RedirectClientError):
                raise_unchained(NoUpgrade(_REDIRECT))
            finally:
                del self._upgrades[task]
        self.was_answered = True
        return socket, upgrade.transport

    async def close(
        self, tasks: list[asyncio.Task[Any]], streams: Iterable[asyncio.Transport]
    ) -> None:
        """Close the connections, and wait for `tasks`, which are cancelled or end with them."""
        dials = [dial for link in self._links.values() for dial in link.dials]
        for dial in dials:
            dial.cancel()
        # A frozen server would never confirm the end of a TLS connection.
        for transport in set(streams).union(*(link.transports for link in self._links.values())):
            if not transport.is_closing():
                transport.abort()
        await asyncio.gather(*tasks, *dials, return_exceptions=True)
        if self._session is not None:
            await self._session.close()

    @contextmanager
    def _request(self, name: str) -> Iterator[aiohttp.ClientSession]:
        self._session = self._session or aiohttp.ClientSession(
            connector=_Connector(self),
            timeout=aiohttp.ClientTimeout(),
            cookie_jar=aiohttp.DummyCookieJar(),
            auto_decompress=False,
            headers=self._headers,
            skip_auto_headers=("Accept", "User-Agent"),
        )
        try:
            yield self._session
        except _NotSent as error:
            raise not_sent(str(error)) from None
        except aiohttp.ClientError as error:
            # In TLS 1.3, a client learns only from this alert that its handshake has failed.
            if isinstance(cause := error.__cause__, ssl.SSLError) and _is_refusal(cause):
                text = f"the server has refused this client's certificate ({cause.reason})"
                self.was_answered = True
                self.on_failure(text)
                raise_unchained(ConnectionRefusedError(text))
            self.on_failure(text := describe_failure(error))
            raise_unchained(ConnectionError(text))
        link = self._link_of(name)
        link.silent_since, link.heard_at = inf, time.monotonic()

    def _checked_url(self, name: str, path: str) -> URL:
        try:
            return route(self._urls[name], path, self._scheme)
        except (KeyError, TypeError, ValueError) as error:  # The caller has changed `urls`.
            raise _NotSent(f"it has no valid URL: {error}") from None

    def _link_of(self, name: str) -> _Link:
        try:
            url = self._checked_url(name, "")
        except _NotSent:
            return _Link()
        return self._links.get(address := (url.host, url.port)) or _Link(address)

    def _add(self, link: _Link, transport: asyncio.Transport | None) -> _Link:
        """Count on a connection, and return its link, which may have been replaced meanwhile."""
        was_connected = self.is_connected
        (link := self._links.setdefault(link.address, link)).add(transport)
        if not was_connected:
            self.current = next((it for it in self._urls if self._link_of(it) is link), None)
            self._on_connect()
        return link

    def _choose(self, link: _Link, seconds: float) -> None:
        self._chosen, self.patient_until = link, time.monotonic() + seconds
        self._on_patience(seconds)

    def on_failure(self, cause: str) -> None:
        self._failures, self._last_failure = self._failures + 1, cause or "no response"
        self._failing_since = min(self._failing_since, time.monotonic())

    # --- for the connector

    async def connect(self, url: URL, connect: Any, timeout: aiohttp.ClientTimeout) -> Any:
        """Return the result of `connect`, once the address has a connection."""
        upgrade = self._upgrades.get(asyncio.current_task())
        if upgrade is not None and url != upgrade.url:  # aiohttp would follow it even to plaintext.
            raise NoUpgrade(_REDIRECT)
        if (link := self._links.get(address := (url.host, url.port))) is None:
            self._links = {k: v for k, v in self._links.items() if v.dials or v.is_open()}
            link = self._links[address] = _Link(address)
        try:
            async with timeouts.timeout(timeout.sock_connect):
                if not link.is_open():
                    link.silent_since = inf  # The dial's connection is no suspect.
                    await self._await_dial(link, connect)
                # After a silence, the idle connections probably lead to the same dead server.
                is_silent = time.monotonic() >= link.silent_since + self.silence
                suspects = set(link.transports) if is_silent else ()
                while (connection := await connect(_DIAL)).transport in suspects:
                    connection.transport.abort()
                    connection.close()
        except (aiohttp.ClientError, OSError) as error:
            raise _NotSent(str(error) or self.still_connecting()) from None
        link = self._add(link, connection.transport)
        if upgrade is not None:
            upgrade.transport = connection.transport
        link.silent_since = min(inf if is_silent else link.silent_since, time.monotonic())
        return connection

    async def _await_dial(self, link: _Link, connect: Any) -> None:
        is_awaited = link is self._chosen and self.patient_until == inf
        # A lone address may be a balancer's, where another dial reaches another server.
        if len(link.dials) < (_DIALS_MAX if len(self._urls) == 1 and not is_awaited else 1):
            now, pause = time.monotonic(), 0.0
            if self._failures > len(self._urls):
                outage = now - self._failing_since
                pause = self._rng.uniform(0.5, 1) * min(_PAUSE_MIN + outage, PAUSE_MAX)
            link.paused_until = now + pause
            link.dials.add(dial := asyncio.create_task(self._dial(link, connect, pause)))
            dial.add_done_callback(link.dials.remove)
        self._choose(link, inf)
        dials, steps = set(link.dials), 0
        try:
            # In steps, so that the server is not blamed for the time that this loop is blocked.
            while steps < _STEPS and not any(each.done() for each in dials):
                steps += 1
                step = max(link.paused_until - time.monotonic(), 0) + self._retry_timeout / _STEPS
                await asyncio.wait(dials, timeout=step, return_when=asyncio.FIRST_COMPLETED)
        finally:
            if link is self._chosen and self.patient_until == inf:
                self._choose(link, -inf)
        if not link.is_open():
            errors = [each.result() for each in dials if each.done() and not each.cancelled()]
            if None in errors:  # as at a balancer without a ready server
                self.on_failure("the server has closed a new connection")
            raise _NotSent(next(filter(None, errors), self.still_connecting()))

    def still_connecting(self) -> str:
        earlier = f"; the last failure: {self._last_failure}" if self._failures else ""
        return STILL_CONNECTING + earlier

    async def _dial(self, link: _Link, connect: Any, pause: float) -> Exception | None:
        """Add a connection to aiohttp's pool, or return the error."""
        if pause:
            await asyncio.sleep(pause)
        began = time.monotonic()
        try:
            connection = await connect(_DIAL)
        except (aiohttp.ClientError, OSError) as error:
            self.on_failure(str(error))
            return error
        self._add(link, connection.transport)
        connection.release()
        for other in self._links.values():
            for dial in other.dials - {asyncio.current_task()}:
                dial.cancel()
        self._choose(link, min(3 * (time.monotonic() - began), _PATIENCE_MAX))
        return None


def describe_failure(error: aiohttp.ClientError) -> str:
    """Say why a request has failed. aiohttp quotes the response, which may repeat the token."""
    match error:
        case aiohttp.ClientResponseError():
            return "the response is not HTTP: is this the clients' port?"
        case aiohttp.ClientPayloadError():
            return "the response was cut off"
        case aiohttp.ServerDisconnectedError():
            return "Server disconnected"
    return str(error)


def _is_refusal(error: ssl.SSLError) -> bool:
    reason = error.reason or ""
    return "_ALERT_" in reason and ("CERTIFICATE" in reason or reason.endswith("UNKNOWN_CA"))


class _Connector(aiohttp.TCPConnector):
    def __init__(self, pool: Pool) -> None:
        super().__init__(
            limit=0, limit_per_host=_CONNECTIONS_MAX, keepalive_timeout=_IDLE, resolver=Names()
        )
        self._pool = pool

    async def connect(self, req: aiohttp.ClientRequest, traces: Any, timeout: Any) -> Any:
        return await self._pool.connect(req.url, partial(super().connect, req, traces), timeout)
