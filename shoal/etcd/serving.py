"""One server: its node, and the port for clients."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Mapping, Sequence
from contextlib import closing
from ipaddress import ip_address
from typing import Any, Final

from aiohttp import web

import raft
from shoal.errors import CannotStart
from shoal.etcd.gossip import agree_on_key, known_key
from shoal.etcd.services.backend import Backend, EtcdNode
from shoal.etcd.services.cluster import CLIENT_TAG, PEER_TAG, Cluster
from shoal.etcd.services.compaction import compact_always
from shoal.etcd.services.keys import key_methods
from shoal.etcd.services.maintenance import Maintenance
from shoal.etcd.services.recipes import Recipes
from shoal.etcd.services.reflection import Reflection
from shoal.etcd.services.users import Auth
from shoal.etcd.services.watches import Watching
from shoal.etcd.settings import Settings, Url
from shoal.etcd.snapshots.restoring import refuse_foreign, restore
from shoal.etcd.web.calls import Method, Telemetry
from shoal.etcd.web.gateway import Gateway
from shoal.etcd.web.metrics import metrics
from shoal.etcd.web.pages import answer_page
from shoal.etcd.web.port import Port
from shoal.etcd.web.tls import tls_context
from shoal.frontend.faults import Faults
from shoal.frontend.server import FrontendServer, bind
from shoal.net.addresses import format_address
from shoal.net.local_address import has

LOGGER = logging.getLogger("shoal.etcd")

#: Seconds after which a request fails that gets no answer from the cluster; as etcd's.
PATIENCE: Final = 7.0

#: Bytes of a request in JSON: base64 takes a third more than the largest message.
BODY_MAX: Final = 4 << 20

#: How far the port for the log is above that of gossip, if that is below the second number: the
#: ports above are the system's to give, and those of tests.
PORT_DISTANCE: Final = 1000
PORTS_FIXED: Final = 10_000

_NO_PAGE: Final = "404 page not found\n"
_NO_VERSION_2: Final = (
    "404 page not found: version 2 of etcd's API isn't served here, use a client for version 3\n"
)


class Server(FrontendServer):
    """One server of an etcd, for `async with`.

    Args:
        settings: Its configuration.
        faults: Faults between it and its clients, for tests.

    Attributes:
        settings: The same.
        node: Its node.
        addresses: Where it serves clients, once it does.
    """

    def __init__(self, settings: Settings, faults: Faults | None = None) -> None:
        super().__init__(faults)
        self.settings = settings
        self.addresses: list[tuple[str, int]] = []
        self._leaving: asyncio.Task[None] | None = None

    async def _start(self) -> None:
        refuse_foreign(self.settings.data_dir)
        # First, so that the node can announce where we serve clients.
        clients = self.settings.listen_client_urls
        urls = (*clients, *self.settings.listen_metrics_urls)
        sockets = [self._stack.enter_context(closing(_bound(url))) for url in urls]
        self.addresses = [each.getsockname()[:2] for each in sockets[: len(clients)]]
        is_encrypted = any(url.is_encrypted for url in urls)
        tls = tls_context(self.settings) if is_encrypted else None
        self.node = await self._stack.enter_async_context(self._make_node(await self._key()))
        backend = Backend(
            self.node,
            token_life=self.settings.auth_token_ttl,
            by_certificate=self.settings.client_cert_auth,
            quota=self.settings.quota_backend_bytes,
        )
        backend.etcd.progress_interval = int(self.settings.progress_interval * 1000) or 1
        telemetry = Telemetry()
        pages = _port(backend, {}, telemetry)
        self._stack.push_async_callback(pages.close)
        for url, bound in list(zip(urls, sockets, strict=True))[len(clients) :]:
            await self._listen(pages, bound, tls if url.is_encrypted else None)
        # Clients are served once we have what others were told.
        await backend.until_ready()
        await restore(backend, self.settings.data_dir, self._report)
        cluster = Cluster(backend, self.settings.learners_max)
        await cluster.enter([url.text for url in self.settings.initial_advertise_peer_urls])
        port = _port(backend, self._begin_services(backend, cluster), telemetry)
        self._stack.push_async_callback(port.close)
        for url, bound in zip(clients, sockets, strict=False):
            await self._listen(port, bound, tls if url.is_encrypted else None)

    @property
    def place(self) -> tuple[str, int]:
        """Where it serves clients first."""
        return self.addresses[0]

    def _begin_services(self, backend: Backend, cluster: Cluster) -> dict[bytes, Method]:
        """Begin what goes on by itself; return all methods by their paths."""
        watching = Watching(backend)
        self.node.on_change = lambda: self._changed(backend, watching)
        self._begin(cluster.remove_dead())
        self._begin(compact_always(backend, self.settings.retention))
        self._begin(watching.pass_time(self.settings.election_timeout / 1000))
        methods = [
            *key_methods(backend),
            *watching.methods(),
            *cluster.methods(),
            *Maintenance(backend).methods(),
            *Recipes(backend, watching).methods(),
            *Auth(backend, self.settings.bcrypt_cost).methods(),
        ]
        methods += Reflection(methods).methods()
        return {method.path.encode(): method for method in methods}

    def _report(self, words: str) -> None:
        LOGGER.info("%s: %s", self.settings.name, words)

    def _changed(self, backend: Backend, watching: Watching) -> None:
        watching.changed()
        if backend.member_id in backend.copy.state.removed and self._leaving is None:
            self._leaving = asyncio.create_task(self._leave())

    async def _leave(self) -> None:
        """Leave the cluster, as an operator has removed us from it."""
        LOGGER.warning("%s: was removed from the cluster, and stops", self.settings.name)
        await self.node.leave()
        self.over.set()

    async def _key(self) -> bytes | None:
        """Return the key of gossip; None without certificates for connections between servers."""
        if self.settings.peer_tls is None:
            return None
        known = known_key(self.settings.data_dir)
        if known is None:
            with closing(_bound(self.settings.listen_peer_urls[0], "listen-peer-urls")) as own:
                known = await agree_on_key(self.settings, own)
        return known

    def _make_node(self, key: bytes | None) -> EtcdNode:
        settings = self.settings
        node = EtcdNode(
            settings.name,
            directory=settings.data_dir,
            bind=settings.peer_address,
            store_port=second_port(settings.listen_peer_urls[0]),
            advertise=own_place(settings.initial_advertise_peer_urls[0]),
            join=settings.peers,
            expect=settings.founders,
            tags={
                CLIENT_TAG: _announced(settings.advertise_client_urls, self.addresses),
                PEER_TAG: _announced(settings.initial_advertise_peer_urls, []),
            },
            key=key,
            tls=settings.peer_tls,
            timeout=PATIENCE,
            profile=settings.profile,
            consensus=raft.Config(
                election_timeout=settings.election_timeout / 1000,
                heartbeat_interval=settings.heartbeat_interval / 1000,
                payload_size_max=(8 << 20) + 1024,  # --max-request-bytes may exceed a node's limit
            ),
        )
        node.compact_every = settings.snapshot_count
        return node


def _bound(url: Url, flag: str = "listen-client-urls") -> socket.socket:
    return bind(url.address, f"--{flag} {url.text}")


def second_port(url: Url) -> int:
    """Return the port for the log, a fixed distance from that of gossip; 0 for any that is free.

    Who has a firewall between the servers opens both.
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
    """Return the address in a URL if others reach us there, for gossip, which has no names.

    On a host with several networks it says which one is for the servers. A name may stand for
    something in front of us, and that passes on no gossip.
    """
    try:
        found = socket.getaddrinfo(*url.address, type=socket.SOCK_STREAM)[0][4]
    except (OSError, UnicodeError):
        return None  # a name that is made when we are ready, as in Kubernetes
    host, port = str(found[0]), int(found[1])
    is_ours = url.host == host or has(host)
    return (
        format_address((host, port))
        if port and is_ours and not ip_address(host).is_loopback
        else None
    )


def _announced(urls: Sequence[Url], addresses: Sequence[tuple[str, int]]) -> str:
    """Return the text of a tag: URLs, with the port that was chosen where they leave that open."""
    chosen = iter(addresses)
    texts = [
        url.text if url.port else f"http://{format_address(next(chosen, url.address))}"
        for url in urls
    ]
    return ",".join(texts)


def _port(backend: Backend, methods: Mapping[bytes, Method], telemetry: Telemetry) -> Port:
    """Return what answers at ports: pages, and methods if there are any."""
    gateway = Gateway(methods)

    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        page = await answer_page(backend, lambda: metrics(backend, telemetry), request)
        found = page or await gateway.answer(request)
        is_old = request.path.startswith("/v2/")
        return found or web.Response(status=404, text=_NO_VERSION_2 if is_old else _NO_PAGE)

    def read(message: Any, body: Any, protocol: Any, writer: Any, task: Any) -> web.BaseRequest:
        return web.BaseRequest(
            message, body, protocol, writer, task, loop, client_max_size=BODY_MAX
        )

    loop = asyncio.get_running_loop()
    http = web.Server(answer, request_factory=read, handler_cancellation=True)
    return Port(methods, http, telemetry, backend.node.answer_soon)
