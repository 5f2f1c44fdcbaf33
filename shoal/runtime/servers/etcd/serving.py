"""An etcd-compatible server: a Shoal cluster node, plus the listeners for etcd clients."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Final, TypeAlias

from aiohttp import web

import raft
from kvstore.dialects.etcd.requests import GRPC_OVERHEAD
from shoal.base.net.addresses import format_address
from shoal.base.net.sockets import unix_listener
from shoal.errors import CannotStart
from shoal.runtime.net.local_address import has
from shoal.runtime.node.server.store_directory import refuse_toolkit_log
from shoal.runtime.servers.common.faults import Faults
from shoal.runtime.servers.common.server import FrontendServer, bind, listening
from shoal.runtime.servers.etcd.cluster_token import ClusterToken
from shoal.runtime.servers.etcd.gossip import agree_on_key, known_key
from shoal.runtime.servers.etcd.services.backend import Backend, EtcdNode
from shoal.runtime.servers.etcd.services.cluster import (
    CLIENT_TAG,
    PEER_TAG,
    Cluster,
)
from shoal.runtime.servers.etcd.services.compaction import compact_always
from shoal.runtime.servers.etcd.services.corruption import raise_alarms
from shoal.runtime.servers.etcd.services.keys import Keys
from shoal.runtime.servers.etcd.services.leadership import LeaderGuard
from shoal.runtime.servers.etcd.services.maintenance import Maintenance
from shoal.runtime.servers.etcd.services.recipes import Recipes
from shoal.runtime.servers.etcd.services.reflection import Reflection
from shoal.runtime.servers.etcd.services.users import Auth
from shoal.runtime.servers.etcd.services.watches import Watching
from shoal.runtime.servers.etcd.services.web_tokens import SigningKey, WebTokens
from shoal.runtime.servers.etcd.settings import Settings, Url
from shoal.runtime.servers.etcd.snapshots.restoring import refuse_foreign, restore
from shoal.runtime.servers.etcd.web.calls import Method, Telemetry
from shoal.runtime.servers.etcd.web.gateway import Gateway
from shoal.runtime.servers.etcd.web.metrics import metrics
from shoal.runtime.servers.etcd.web.origins import cors_headers, refusal
from shoal.runtime.servers.etcd.web.pages import answer_page
from shoal.runtime.servers.etcd.web.port import Port
from shoal.runtime.servers.etcd.web.tls import tls_context

LOGGER = logging.getLogger("shoal.etcd")

#: The base request timeout in seconds. As in etcd, the full timeout is this value plus two election
#: timeouts.
REQUEST_TIMEOUT: Final = 5.0

#: The number that is added to the gossip port to get the Raft port. This rule applies only to
#: gossip ports below `PORTS_FIXED`, because higher ports are assigned by the operating system or
#: used by tests.
PORT_DISTANCE: Final = 1000
PORTS_FIXED: Final = 10_000

_Sockets: TypeAlias = list[tuple[Url, socket.socket]]

_NO_PAGE: Final = "404 page not found\n"
_NO_VERSION_2: Final = (
    "404 page not found: version 2 of etcd's API isn't served here, use a client for version 3\n"
)


class Server(FrontendServer):
    """One etcd-compatible server, used as an async context manager.

    Args:
        settings: The configuration.
        faults: Faults to inject between the server and its clients, for tests.

    Attributes:
        settings: The configuration.
        node: The Shoal node that runs gossip and Raft for this server.
        addresses: The bound host and port of each TCP URL in `--listen-client-urls`. The list is
            empty until the server has bound its sockets.
    """

    _logger = LOGGER

    def __init__(self, settings: Settings, faults: Faults | None = None) -> None:
        super().__init__(faults)
        self.settings = settings
        self.addresses: list[tuple[str, int]] = []
        self._leaving: asyncio.Task[None] | None = None

    async def _start(self) -> None:
        settings = self.settings
        self._leaving = None  # a restarted server must detect its removal again
        refuse_foreign(settings.data_dir)
        refuse_toolkit_log(settings.data_dir, settings.data_dir / "store")
        for warning in settings.warnings:
            LOGGER.warning("%s: %s", settings.name, warning)
        # Bind first, so that the node can announce the ports that were chosen.
        clients = self._bind_all(settings.listen_client_urls, "listen-client-urls")
        http_only = self._bind_all(settings.listen_client_http_urls, "listen-client-http-urls")
        pages_only = self._bind_all(settings.listen_metrics_urls, "listen-metrics-urls")
        self.addresses = [bound.getsockname()[:2] for url, bound in clients if not url.path]
        is_encrypted = any(url.is_encrypted for url, _ in (*clients, *http_only, *pages_only))
        tls = tls_context(settings) if is_encrypted else None
        key = None if settings.jwt is None else SigningKey(settings.jwt)
        token = ClusterToken(settings)
        node = self._make_node(await self._key(), token)
        self.node = await self._stack.enter_async_context(node)
        backend = Backend(self.node, settings)
        if settings.jwt is not None and key is not None:
            backend.tokens = WebTokens(lambda: backend.users, settings.jwt.ttl, key)
        backend.etcd.progress_interval = int(settings.progress_interval * 1000) or 1
        watching, telemetry = Watching(backend), Telemetry()

        async def serve(
            sockets: _Sockets, grpc: Mapping[bytes, Method], json: Mapping[bytes, Method]
        ) -> None:
            http = _http(backend, json, lambda: metrics(backend, watching, telemetry, tls))
            port = Port(grpc, http, telemetry, self.node.answer_soon, settings)
            self._stack.push_async_callback(port.close)
            for url, bound in sockets:
                context = tls if url.is_encrypted else None
                # Probes of `/health` must still be answered while clients wait.
                await self._listen(port, bound, context, for_peers=sockets is pages_only)

        await serve(pages_only, {}, {})
        # Clients are served once this server has everything that other servers have acknowledged.
        await backend.until_ready()
        self._begin(token.settle(node, self._url_tags()))
        await self.node.wait_for_activation()
        await restore(backend, settings.data_dir, self._report)
        cluster = Cluster(backend)
        await cluster.enter([url.text for url in settings.initial_advertise_peer_urls])
        methods = self._begin_services(backend, cluster, watching)
        gateway = methods if settings.enable_grpc_gateway else {}
        await serve(http_only, {}, gateway)
        await serve(clients, methods, {} if http_only else gateway)

    def _bind_all(self, urls: Sequence[Url], flag: str) -> _Sockets:
        sockets = []
        for url in urls:
            sockets.append((url, self._stack.enter_context(closing(_bound(url, flag)))))
            if url.path:
                self._stack.callback(Path(url.path).absolute().unlink, missing_ok=True)
        return sockets

    @property
    def place(self) -> tuple[str, int]:
        """The first TCP address at which the server serves clients."""
        return self.addresses[0]

    def _begin_services(
        self, backend: Backend, cluster: Cluster, watching: Watching
    ) -> dict[bytes, Method]:
        """Start the services' background tasks; return all gRPC methods, keyed by request path."""
        guard = LeaderGuard(backend)
        self.node.on_change = lambda: self._changed(backend, watching)
        self._begin(cluster.reconcile())
        self._begin(guard.monitor())
        self._begin(backend.monitor_quota())
        self._begin(raise_alarms(backend))
        self._begin(compact_always(backend, self.settings.retention))
        self._begin(watching.pass_time(min(max(self.settings.progress_interval / 2, 0.01), 1)))
        methods = [
            *Keys(backend).methods(),
            *watching.methods(),
            *cluster.methods(),
            *Maintenance(backend).methods(),
            *Recipes(backend, watching).methods(),
            *Auth(backend, self.settings.bcrypt_cost).methods(),
        ]
        methods += Reflection(methods).methods()
        return {method.path.encode(): guard.guarded(method) for method in methods}

    def _report(self, words: str) -> None:
        LOGGER.info("%s: %s", self.settings.name, words)

    def _changed(self, backend: Backend, watching: Watching) -> None:
        watching.changed()
        if backend.member_id in backend.copy.state.removed and self._leaving is None:
            self._leaving = asyncio.create_task(self._leave())

    async def _leave(self) -> None:
        """Leave the cluster, because an operator has removed this server."""
        LOGGER.warning("%s: this server was removed from the cluster; stopping", self.settings.name)
        await self.node.core.leave()
        self.over.set()

    async def _key(self) -> bytes | None:
        """Return the gossip encryption key; None if peer TLS is not configured."""
        if self.settings.peer_tls is None:
            return None
        known = known_key(self.settings.data_dir)
        if known is None:
            with closing(_bound(self.settings.listen_peer_urls[0], "listen-peer-urls")) as own:
                known = await agree_on_key(self.settings, own)
        return known

    def _url_tags(self) -> dict[str, str]:
        return {
            CLIENT_TAG: _announced(self.settings.advertise_client_urls, self.addresses),
            PEER_TAG: _announced(self.settings.initial_advertise_peer_urls, []),
        }

    def _make_node(self, key: bytes | None, token: ClusterToken) -> EtcdNode:
        settings = self.settings
        node = EtcdNode(
            settings.name,
            directory=settings.data_dir,
            bind=settings.peer_address,
            store_port=second_port(settings.listen_peer_urls[0]),
            advertise=own_place(settings.initial_advertise_peer_urls[0]),
            join=settings.peers,
            expect=settings.founders,
            tags=self._url_tags() | token.tags,
            key=key,
            tls=settings.peer_tls,
            timeout=REQUEST_TIMEOUT + 2 * settings.election_timeout / 1000,
            profile=settings.profile,
            consensus=raft.Config(
                election_timeout=settings.election_timeout / 1000,
                heartbeat_interval=settings.heartbeat_interval / 1000,
                payload_size_max=max(8 << 20, settings.max_request_bytes + 2 * GRPC_OVERHEAD),
            ),
        )
        node.admits = partial(token.admits, node)
        node.core.compact_every = settings.snapshot_count
        return node


def _bound(url: Url, flag: str = "listen-client-urls") -> socket.socket:
    if url.path:
        with listening(f"--{flag} {url.text}"):
            return unix_listener(url.path, backlog=1024)
    return bind(url.address, f"--{flag} {url.text}")


def second_port(url: Url) -> int:
    """Return the Raft port for the peer URL `url`, or 0 to select any free port.

    The gossip port is the port of `url`, and the Raft port is the gossip port plus `PORT_DISTANCE`.
    The result is 0 if that Raft port is in use. The result is also 0 if the gossip port is 0, or is
    `PORTS_FIXED` (10,000) or higher. A firewall between the servers must allow both ports.
    """
    port = url.port + PORT_DISTANCE
    if not 0 < url.port < PORTS_FIXED:
        return 0
    try:
        _bound(Url(url.text, url.host, port, url.is_encrypted)).close()
    except CannotStart:
        return 0
    return port


def own_place(url: Url) -> str | None:
    """Resolve the peer URL `url` to the `IP:port` address that this server advertises in gossip.

    Return None if the URL's port is 0, or if the URL's host is a loopback address or cannot be
    resolved. Also return None for a host name that resolves to an address that is not local to this
    server. Such a name may refer to a proxy in front of this server, and a proxy would not forward
    gossip.

    Gossip needs an IP address. On a host with several networks, the advertised address determines
    which network the servers use to communicate.
    """
    try:
        found = socket.getaddrinfo(*url.address, type=socket.SOCK_STREAM)[0][4]
    except (OSError, UnicodeError):
        return None  # as in Kubernetes, the name may resolve only once the server is ready
    host, port = str(found[0]), int(found[1])
    is_ours = url.host == host or has(host)
    return (
        format_address((host, port))
        if port and is_ours and not ip_address(host).is_loopback
        else None
    )


def _announced(urls: Sequence[Url], addresses: Sequence[tuple[str, int]]) -> str:
    """Return the URLs as one comma-separated string, for a gossip tag.

    In each TCP URL with port 0, the host and port are replaced with the next item of `addresses`,
    the addresses on which the server actually listens. If there are too few addresses, the
    remaining URLs keep port 0.
    """
    chosen = iter(addresses)

    def resolve(url: Url) -> str:
        scheme = "https" if url.is_encrypted else "http"
        return f"{scheme}://{format_address(next(chosen, url.address))}"

    return ",".join(url.text if url.port or url.path else resolve(url) for url in urls)


def _http(
    backend: Backend, methods: Mapping[bytes, Method], render_metrics: Callable[[], str]
) -> web.Server:
    """Return an HTTP/1.1 server for the status pages and for the JSON gateway to `methods`."""
    settings = backend.settings
    # base64 encoding increases the size by a third.
    gateway = Gateway(methods, 2 * (settings.max_request_bytes + GRPC_OVERHEAD))

    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        if (refused := refusal(settings, request)) is not None:
            return refused
        response: web.StreamResponse | None = web.Response()
        if request.method != "OPTIONS":
            response = await answer_page(backend, render_metrics, request)
        if response is None:
            response = await gateway.answer(request)
        if response is None:
            is_old = request.path.startswith("/v2/")
            response = web.Response(status=404, text=_NO_VERSION_2 if is_old else _NO_PAGE)
        if not response.prepared:
            response.headers.update(cors_headers(request))
        return response

    return web.Server(respond, handler_cancellation=True)
