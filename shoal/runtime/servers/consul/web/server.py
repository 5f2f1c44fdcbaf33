"""The HTTP server: it passes requests to the endpoints, and sends their responses.

The server adds the common headers, redirects non-canonical paths, and limits the size of
requests. `aiohttp` implements the protocol.
"""

from __future__ import annotations

import asyncio
import gzip
import logging
import re
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from functools import partial
from html import escape
from http import HTTPStatus
from posixpath import normpath
from time import perf_counter
from typing import TYPE_CHECKING, Final, TypeAlias
from urllib.parse import quote

from aiohttp import HttpVersion11, web

import shoal.runtime.servers.consul.endpoints  # noqa: F401 (the import registers the routes)
from shoal.base.net.listeners import BACKLOG, Acceptor
from shoal.base.net.sockets import tcp_listener
from shoal.errors import NotRunning
from shoal.runtime.servers.consul import page
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.networks import Networks
from shoal.runtime.servers.consul.state import snapshots
from shoal.runtime.servers.consul.web import connections
from shoal.runtime.servers.consul.web.bodies import Bodies
from shoal.runtime.servers.consul.web.certificates import ReplaceableContext, https_context
from shoal.runtime.servers.consul.web.connections import LimitedServer
from shoal.runtime.servers.consul.web.request import (
    BadQuery,
    Request,
    check_namespace,
    parse_options,
    unescape,
)
from shoal.runtime.servers.consul.web.response import (
    JSON,
    Response,
    compressed,
    empty,
    in_turns,
    is_long,
    json_pieces,
    text_of,
    write_json,
)
from shoal.runtime.servers.consul.web.response_cache import JsonBody
from shoal.runtime.servers.consul.web.routes import PUBLIC, ROUTES, allowed, find

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

Address: TypeAlias = tuple[str, int]

LOGGER = logging.getLogger("shoal.consul.http")

#: The minimum size of a response body to compress, in bytes. The minimum does not apply to a JSON
#: body that is streamed while it is encoded.
_COMPRESS_FROM: Final = 1400
#: Responses larger than this many bytes are compressed in a separate thread.
_LARGE: Final = 1 << 18
#: The maximum number of connections accepted in one event-loop iteration. The value is far below
#: the number of reserved file descriptors.
_ACCEPTED: Final = 100
#: The maximum number of bytes of a request line or a header.
_HEADERS_MAX: Final = 1 << 20
#: The maximum number of bytes of a body on paths without their own limit.
_BODY_MAX: Final = 8 << 20
#: The maximum number of bytes of a snapshot.
_SNAPSHOT_MAX: Final = 1 << 30

#: The scheme and authority that a proxy puts before the path (RFC 9112, 3.2.2).
_ABSOLUTE: Final = re.compile(r"^https?://[^/?]*", re.IGNORECASE)
_PRETTY: Final = re.compile(r"(^|&)pretty(=|&|$)")
_MANUAL: Final = "https://www.consul.io/docs/agent/options.html"
_ROBOTS: Final = "# http://www.robotstxt.org\nUser-agent: *\nDisallow: /\n"
_MOVED: Final = "text/html; charset=utf-8"


class HttpServer:
    """Serves an agent's endpoints.

    Args:
        agent: The agent.
        make_server: Creates the protocol factory; tests use it to inject faults.
    """

    def __init__(
        self, agent: Agent, make_server: Callable[..., LimitedServer] = LimitedServer
    ) -> None:
        self._make_server = make_server
        self._agent = agent
        settings = agent.settings
        # A prefix without a leading slash would block nothing.
        self._blocked = tuple(f"/{path.lstrip('/')}" for path in settings.http_block_endpoints)
        self._writers = Networks(settings.allow_write_http_from)
        self._extra = dict(settings.http_response_headers)
        # Headers of every response below `/v1/`.
        policy = settings.acl_default_policy if settings.acl_enabled else "allow"
        self._common = {"Vary": "Accept-Encoding", "X-Consul-Default-ACL-Policy": policy}
        if settings.translate_wan_addrs:
            self._common["X-Consul-Translate-Addresses"] = "true"
        self._limits: Mapping[str, tuple[int, str]] = {
            "/v1/kv/": (settings.kv_max_value_size, "kv_max_value_size"),
            "/v1/txn": (settings.request_size_max, "txn_max_req_len"),
            "/v1/snapshot": (_SNAPSHOT_MAX, "limits"),
        }
        self._bodies = Bodies()
        self._runner: web.ServerRunner | None = None
        self._acceptors: list[Acceptor] = []
        self._secure: ReplaceableContext | None = None

    async def listen(self) -> tuple[Address, Address]:
        """Start the HTTP and HTTPS listeners, and return their addresses in that order.

        The address of a disabled listener is `("", 0)`.

        Raises:
            ConfigurationError: The TLS settings or certificates are invalid.
            OSError: An address cannot be bound, for example because the port is in use.
        """
        settings = self._agent.settings
        headers_max = settings.http_max_header_bytes
        server = self._make_server(
            lambda: self._agent.settings.http_max_conns_per_client,
            self._handle,
            handler_cancellation=True,  # a blocking query ends with its connection
            logger=LOGGER,
            access_log=None,
            max_line_size=headers_max if headers_max > 0 else _HEADERS_MAX,
            max_field_size=headers_max if headers_max > 0 else _HEADERS_MAX,
            keepalive_timeout=120.0,
        )
        self._runner = web.ServerRunner(server, shutdown_timeout=0.05)
        await self._runner.setup()
        if settings.https_port >= 0:
            self._secure = ReplaceableContext(ssl.PROTOCOL_TLS_SERVER)
            self.use_tls(https_context(settings))
        return (
            await self._serve(server, settings.http_addr, settings.http_port, None),
            await self._serve(server, settings.https_addr, settings.https_port, self._secure),
        )

    async def _serve(
        self, server: LimitedServer, host: str, port: int, context: ssl.SSLContext | None
    ) -> Address:
        """Listen on `port` at each configured host, and return the first bound address.

        A negative port disables the listener.
        """
        if port < 0:
            return "", 0
        addresses: list[Address] = []
        for each in (host or self._agent.settings.client_addr).split():
            family = socket.AF_INET6 if ":" in each else socket.AF_INET
            listener = tcp_listener((each, port), family)
            acceptor = Acceptor(
                listener,
                server,
                LOGGER.warning,
                batch=_ACCEPTED,
                tls=context,
                handshake_timeout=connections.HANDSHAKE_TIME,
                make_room=partial(server.limiter.make_room, _ACCEPTED),
            )
            self._acceptors.append(acceptor)
            await acceptor.start(BACKLOG)
            addresses.append(listener.getsockname()[:2])
            port = addresses[0][1]  # reuse a chosen free port on all addresses
        return addresses[0]

    @property
    def tls(self) -> ssl.SSLContext | None:
        """The TLS context of new HTTPS connections."""
        return None if self._secure is None else self._secure.current

    def use_tls(self, context: ssl.SSLContext) -> None:
        """Use another TLS context for new HTTPS connections."""
        assert self._secure is not None
        self._secure.current = context

    async def close(self) -> None:
        """Close all connections."""
        acceptors, self._acceptors = self._acceptors, []
        for acceptor in acceptors:
            acceptor.close()
        for acceptor in acceptors:
            await acceptor.wait_closed()
        if self._runner is not None:
            await self._runner.cleanup()

    # --- one request

    async def _handle(self, incoming: web.BaseRequest) -> web.StreamResponse:
        raw, _, query = _ABSOLUTE.sub("", incoming.raw_path).partition("?")
        raw = raw or "/"
        method = incoming.method
        is_pretty = self._agent.settings.dev_mode
        common: Mapping[str, str] = {}
        extra = self._extra
        try:
            path = unescape(raw)
            route = find(path)
            if (moved := self._moved(raw, path, route)) is not None:
                answer, extra = _redirect(moved, query, method), {}
            elif not path.isprintable():
                answer = empty(400)
            elif route is None:
                answer = self._outside(path, method)
            else:
                common = self._common if route.startswith("/v1/") else {}
                answer = await self._answer(incoming, path, query, route)
                is_pretty = is_pretty or (query != "" and _PRETTY.search(query) is not None)
        except BadQuery:
            answer = text_of("400 Bad Request", 400)
        headers = {**extra, **common, **answer.headers}
        response = await self._send(incoming, answer, headers, is_pretty=is_pretty)
        if "Expect" in incoming.headers and not incoming.content.is_eof():
            response.force_close()  # the client may omit the rejected body
        return response

    def _moved(self, raw: str, path: str, route: str | None) -> str | None:
        """Return the path to redirect to, None if `path` needs no redirect.

        A path is redirected if it is not normalized. A path without a route is also redirected if
        appending a slash gives a route or the web UI's path. The normalization check uses `raw`,
        the path before percent-decoding, so percent-encoded slashes in a name do not cause a
        redirect.
        """
        cleaned = None if _clean(raw) is None else _clean(path)
        if cleaned is None and route is None:
            is_page = self._agent.settings.ui and path + "/" == page.PATH
            return path + "/" if is_page or path + "/" in ROUTES else None
        return cleaned

    def _outside(self, path: str, method: str) -> Response:
        """Serve a path outside the HTTP API, such as a page of the web UI."""
        if self._agent.settings.ui:
            if path == "/":
                return _redirect(page.PATH, "", method)
            if path == "/robots.txt":
                return text_of(_ROBOTS)
            if path.startswith(page.PATH):
                return page.answer(path, method)
        return text_of("Consul Agent") if path == "/" else empty(404)

    async def _answer(
        self, incoming: web.BaseRequest, path: str, query: str, route: str
    ) -> Response:
        """Check a request's path, method, client address and query, and call its endpoint."""
        method, methods = incoming.method, ROUTES[route]
        if path.startswith(self._blocked):
            return text_of("Endpoint is blocked by agent configuration", 403)
        if method not in methods:
            headers = {"Allow": allowed(route)}
            if method == "OPTIONS":
                return empty(headers=headers)
            return text_of(f"method {method} not allowed", 405, headers=headers)
        if method not in {"GET", "HEAD"} and not self._writers.has(incoming.remote or ""):
            return text_of("Access is restricted", 403)
        try:
            options = parse_options(query)
        except BadQuery:
            return empty(500)
        return await self._call(incoming, path, options, route)

    async def _call(
        self, incoming: web.BaseRequest, path: str, options: dict[str, list[str]], route: str
    ) -> Response:
        """Call the request's endpoint, and return the endpoint's response.

        If the endpoint raises an exception, return an HTTP error response instead.
        """
        method, began = incoming.method, perf_counter()
        try:
            ask = partial(
                Request,
                method=method,
                path=path,
                options=options,
                headers=incoming.headers,
                route=route,
            )
            if (method, route) == ("PUT", "/v1/snapshot"):  # check before reading a large body
                await self._agent.read(ask(), snapshots.allowed)
            request = ask(body=await self._body(incoming, route))
            check_namespace(request)
            return _checked(request, await ROUTES[route][method](self._agent, request))
        except ConsulError as error:
            return text_of(error.text, error.status, headers=error.headers)
        except NotRunning as error:  # until the agent has restarted after a disk failure
            return text_of(str(error), 500)
        except Exception:
            LOGGER.exception(
                "the HTTP request %s %s failed with an internal error", method, route
            )  # the rest of the path may be a secret
            return text_of("internal error", 500)
        finally:
            self._agent.telemetry.answered(method, route, began)

    async def _body(self, incoming: web.BaseRequest, route: str) -> bytes:
        """Read and return the request body; reject a body over the route's size limit with 413."""
        limit, name = self._limits.get(route, (_BODY_MAX, "limits"))
        size = incoming.content_length or 0
        body, content = b"", incoming.content
        if size <= limit and content.is_eof():  # the whole body arrived with the headers
            body = content.read_nowait()
            size = len(body)
        elif size <= limit and incoming.body_exists:
            _invite(incoming)
            body, size = await self._bodies.read(content, limit)
        if size > limit:
            text = f"Request body({size} bytes) too large, max size: {limit} bytes."
            raise ConsulError(413, f"{text} See {_MANUAL}#{name}.")
        return body

    async def _send(
        self,
        incoming: web.BaseRequest,
        answer: Response,
        headers: dict[str, str],
        *,
        is_pretty: bool,
    ) -> web.StreamResponse:
        if answer.stream is not None:
            headers["Content-Type"] = answer.kind
            return await _stream(incoming, answer.status, headers, answer.stream)
        accepts_gzip = "gzip" in incoming.headers.get("Accept-Encoding", "")
        body, value = answer.body, answer.value
        shared = value if isinstance(value, JsonBody) else None
        if body is None:
            headers["Content-Type"] = JSON
            if shared is not None:
                body = shared.data
            elif not is_long(value):
                body = write_json(value, pretty=is_pretty)
        elif body or answer.kind != "text/plain; charset=utf-8":
            headers["Content-Type"] = answer.kind
        if body is None:
            pieces = json_pieces(value, pretty=is_pretty) if shared is None else shared.pieces()
            if accepts_gzip:
                headers["Content-Encoding"] = "gzip"
                pieces = compressed(pieces)
            return await _stream(incoming, answer.status, headers, in_turns(pieces))
        if accepts_gzip and len(body) >= _COMPRESS_FROM and "Content-Encoding" not in headers:
            headers["Content-Encoding"] = "gzip"
            body = await _compress(body, shared)
        if shared is not None and len(body) > _LARGE:
            # Write in slices, so that a slow client's connection does not buffer its own copy.
            headers["Content-Length"] = str(len(body))
            slices = (body[at : at + _LARGE] for at in range(0, len(body), _LARGE))
            return await _stream(incoming, answer.status, headers, in_turns(slices))
        return web.Response(status=answer.status, headers=headers, body=body)


async def _compress(body: bytes, shared: JsonBody | None) -> bytes:
    """Return `body` in gzip format.

    If `shared` is given, the compressed bytes are cached in `shared.gzipped`, so that other
    responses with the same body can reuse them.
    """
    if shared is not None and shared.gzipped is not None:
        return shared.gzipped
    compress = partial(gzip.compress, body, 1)
    data = await asyncio.to_thread(compress) if len(body) > _LARGE else compress()
    if shared is not None:
        shared.gzipped = data
    return data


async def _stream(
    incoming: web.BaseRequest,
    status: int,
    headers: Mapping[str, str],
    parts: AsyncIterator[bytes],
) -> web.StreamResponse:
    """Send a body in chunks, as fast as the client reads them."""
    response = web.StreamResponse(status=status, headers=headers)
    await response.prepare(incoming)
    with suppress(ConnectionResetError):
        async for part in parts:
            await response.write(part)
    return response


def _invite(incoming: web.BaseRequest) -> None:
    """Send `100 Continue` if the client expects that response.

    Without the response, curl waits for one second before it sends the body.

    Raises:
        ConsulError: The `Expect` header has a value other than `100-continue`.
    """
    expected = incoming.headers.get("Expect", "")
    if expected and expected.lower() != "100-continue":
        raise ConsulError(417, "")
    if expected and incoming.version >= HttpVersion11 and incoming.transport is not None:
        incoming.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")


def _checked(request: Request, answer: Response) -> Response:
    """Return `answer`, or a 403 response if `answer` has data and no permission was checked.

    This safeguard stops an endpoint that lacks an ACL check from leaking data. Error responses and
    the responses of public routes are always returned unchanged.
    """
    is_empty = answer.stream is None and not answer.body and not answer.value
    if (
        request.checks.were_made
        or (request.method, request.route) in PUBLIC
        or is_empty  # an empty list reveals no hidden data
        or answer.status >= HTTPStatus.BAD_REQUEST
    ):
        return answer
    LOGGER.error(
        "%s %s: response withheld: the endpoint checked no permission",
        request.method,
        request.route,
    )
    return text_of("Permission denied", 403)


def _clean(path: str) -> str | None:
    """Normalize a URL path by resolving `//`, `/./` and `/../`; None if nothing changes.

    >>> _clean("/v1/kv/a/../b"), _clean("//v1/kv/"), _clean("/v1/kv/a/")
    ('/v1/kv/b', '/v1/kv/', None)
    """
    if "//" not in path and "/." not in path:
        return None
    cleaned = "/" + normpath(path).lstrip("/")
    if path.endswith("/") and cleaned != "/":
        cleaned += "/"
    return None if cleaned == path else cleaned


def _redirect(path: str, query: str, method: str) -> Response:
    place = quote(path, safe="/:@!$&'()*+,;=~-._") + (f"?{query}" if query else "")
    if method not in {"GET", "HEAD"}:
        return empty(301, headers={"Location": place})
    text = f'<a href="{escape(place)}">Moved Permanently</a>.\n\n'
    return text_of(text, 301, headers={"Location": place}, kind=_MOVED)
