"""HTTP checks: status 2xx is passing, 429 is a warning, and any other status is critical.

Redirects are followed, and the status of the final response decides the result.

This module uses `h11` directly on asyncio streams instead of a full HTTP client. An agent may have
thousands of checks, so each request must be cheap. Connections are not reused.
"""

from __future__ import annotations

import asyncio
import base64
import string
import zlib
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import SplitResult, quote, unquote_to_bytes, urljoin, urlsplit

import h11
from attrs import frozen

from shoal.base import timeouts
from shoal.runtime.servers.consul.checks.tcp import tls, why
from shoal.runtime.servers.consul.rules.checks import (
    CRITICAL,
    PASSING,
    WARNING,
    Result,
    Tail,
    output_max,
    seconds,
)
from shoal.runtime.servers.consul.rules.text import without_password

TIMEOUT: Final = 10.0

_HEADERS: Final = (
    ("User-Agent", "Consul Health Check"),
    ("Accept", "text/plain, text/*, */*"),
    ("Accept-Encoding", "gzip"),
    ("Connection", "close"),
)
_PORTS: Final = {"http": 80, "https": 443}
_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})
_REDIRECTS_MAX: Final = 10
#: Headers that are sent only to the host of the check's own URL, as with Go's client.
_PRIVATE: Final = frozenset({"authorization", "cookie", "cookie2", "host", "proxy-authorization"})
_CHUNK: Final = 65_536
#: The `wbits` value with which `zlib` reads gzip.
_GZIP: Final = 16 + zlib.MAX_WBITS


class _Failed(Exception):
    """An HTTP check received no final response; the exception's message gives the reason."""


@frozen
class _Answer:
    status: int
    reason: str
    location: str


async def run(definition: dict[str, Any]) -> Result:
    """Run an HTTP check once, following redirects, and return the check's result."""
    given, method = definition["HTTP"], definition.get("Method") or "GET"
    url = without_password(given)  # others may read the output
    tail = Tail(output_max(definition))
    try:
        async with timeouts.timeout(seconds(definition, "Timeout", TIMEOUT)):
            answer = await _follow(definition, method, given, tail)
    except TimeoutError:
        text = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
        return Result(CRITICAL, f'{method.capitalize()} "{url}": {text}')
    except (_Failed, h11.ProtocolError, OSError, ValueError, zlib.error) as error:
        return Result(CRITICAL, f'{method.capitalize()} "{url}": {_describe(error, given)}')
    url = without_password(given, is_well_formed=True)  # the URL's host has responded
    text = f"HTTP {method} {url}: {answer.status} {answer.reason} Output: {tail.text}"
    if HTTPStatus.OK <= answer.status < HTTPStatus.MULTIPLE_CHOICES:
        return Result(PASSING, text)
    is_busy = answer.status == HTTPStatus.TOO_MANY_REQUESTS
    return Result(WARNING if is_busy else CRITICAL, text)


def _describe(error: Exception, url: str) -> str:
    """Return the reason why a request to `url` failed, without any part of the URL's password."""
    redacted = without_password(url)
    if redacted == url:
        return str(error)
    try:
        _server_of(url)
    except ValueError:  # the message may quote the password
        return "invalid URL: check the host and port, and percent-encode the password"
    is_ambiguous = redacted != without_password(url, is_well_formed=True)
    if is_ambiguous and isinstance(error.__cause__, OSError):
        # The host and port may be parts of the password, and some messages quote them.
        cause = error.__cause__
        is_refused = isinstance(cause, ConnectionRefusedError)
        return f"dial tcp: {why(cause) if is_refused else type(cause).__name__}"
    return str(error)


async def _follow(definition: dict[str, Any], method: str, url: str, tail: Tail) -> _Answer:
    body = definition.get("Body", "").encode()
    for _ in range(_REDIRECTS_MAX):
        answer = await _ask(definition, method, url, body, tail)
        if answer.status not in _REDIRECTS or not answer.location:
            return answer
        before, url = url, urljoin(url, answer.location)
        if _server_of(before) != _server_of(url):
            definition = definition | {"Header": _public(definition.get("Header") or {})}
        if answer.status not in (307, 308):
            method, body = "HEAD" if method == "HEAD" else "GET", b""
    raise _Failed(f"stopped after {_REDIRECTS_MAX} redirects")


def _server_of(url: str) -> tuple[str, str | None, int]:
    place = urlsplit(url)
    return place.scheme, place.hostname, place.port or _PORTS.get(place.scheme, 0)


def _public(headers: dict[str, list[str]]) -> dict[str, list[str]]:
    """Return the headers that are safe to send to another server after a redirect."""
    return {name: values for name, values in headers.items() if name.lower() not in _PRIVATE}


async def _ask(
    definition: dict[str, Any], method: str, url: str, body: bytes, tail: Tail
) -> _Answer:
    """Send one HTTP request, and keep the last bytes of the response body in the buffer `tail`.

    The body of a redirect is not kept.
    """
    place = urlsplit(url)
    port = place.port or _PORTS.get(place.scheme, 0)
    if not port or not place.hostname:
        raise _Failed(f'unsupported protocol scheme "{place.scheme}"')
    options = tls(definition, place.hostname) if place.scheme == "https" else {}
    host = f"[{place.hostname}]" if ":" in place.hostname else place.hostname
    try:
        reader, writer = await asyncio.open_connection(place.hostname, port, **options)
    except TimeoutError:
        raise
    except OSError as error:
        raise _Failed(f"dial tcp {host}:{port}: {why(error)}") from error
    try:
        connection = h11.Connection(h11.CLIENT)
        target = (place.path or "/") + ("?" + place.query if "?" in url.partition("#")[0] else "")
        # Escape only what a request line cannot contain: spaces, controls and non-ASCII text.
        target = quote(target, string.punctuation)
        headers = _headers(definition, place, body)
        request = h11.Request(method=method, target=target, headers=headers)
        writer.write(connection.send(request) or b"")
        if body:
            writer.write(connection.send(h11.Data(data=body)) or b"")
        connection.send(h11.EndOfMessage())
        return await _read(connection, reader, tail)
    finally:
        writer.close()


async def _read(connection: h11.Connection, reader: asyncio.StreamReader, tail: Tail) -> _Answer:
    """Read an HTTP response, and return its status, reason phrase and `Location` header.

    Unless the response is a redirect, the body is added to `tail`, which keeps only the last bytes.
    """
    answer = _Answer(0, "", "")
    unpack: Any = None
    while True:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            data = await reader.read(_CHUNK)
            if not data and not answer.status:
                raise _Failed("EOF")
            connection.receive_data(data)
        elif isinstance(event, h11.Response | h11.InformationalResponse):
            headers = dict(event.headers)
            location = headers.get(b"location", b"").decode("latin-1")
            answer = _Answer(event.status_code, event.reason.decode("latin-1"), location)
            if answer.status in _REDIRECTS and location:
                return answer
            if headers.get(b"content-encoding", b"").lower() == b"gzip":
                unpack = zlib.decompressobj(_GZIP)
        elif isinstance(event, h11.Data):
            data = bytes(event.data)
            while unpack is not None and data:  # in chunks: a few bytes can expand to gigabytes
                tail.add(unpack.decompress(data, _CHUNK))
                data = unpack.unconsumed_tail
            tail.add(data)
        elif event is h11.PAUSED or isinstance(event, h11.EndOfMessage):
            return answer  # paused: the connection switches to another protocol


def _headers(definition: dict[str, Any], place: SplitResult, body: bytes) -> list[tuple[str, str]]:
    given = [
        (name, value)
        for name, values in (definition.get("Header") or {}).items()
        for value in values
    ]
    named = {name.lower() for name, _ in given}
    user, _, host = place.netloc.rpartition("@")
    ours = [("Host", host if host.isascii() else host.encode("idna").decode()), *_HEADERS]
    if user:
        pair = unquote_to_bytes(user if ":" in user else f"{user}:")
        ours.append(("Authorization", f"Basic {base64.b64encode(pair).decode()}"))
    if body:
        ours.append(("Content-Length", str(len(body))))
    return [pair for pair in ours if pair[0].lower() not in named] + given
