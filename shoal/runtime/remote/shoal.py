"""The client backend for `shoal://` URLs.

The client fetches the list of servers from any cluster member, and does not join the cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from random import Random, SystemRandom
from typing import Any, NamedTuple

from memberlist.node import Address
from memberlist.wire.security import Keyring
from raft.discovery.peers import Stage
from serfevents.status import Status
from shoal.base.engine import backend
from shoal.base.net.addresses import format_address
from shoal.base.net.tls import TlsStream
from shoal.base.parsing.arguments import read_keys
from shoal.errors import Unreachable
from shoal.remote.base import CLOSED, Options, RemoteStore, Tls
from shoal.remote.url import Url
from shoal.runtime.member.list_remote import list_remote_members
from shoal.runtime.member.remote_member import decode_member
from shoal.runtime.net.race import STAGGER, AllFailed, addresses_of, race
from shoal.runtime.node.client.backoff import Backoff
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.store import ShoalBackend
from shoal.runtime.node.cluster.affinity import Affinity
from shoal.runtime.node.cluster.server_tag import ServerInfo, list_servers, servers_of
from shoal.runtime.node.revisions import above_lost_numbers
from shoal.runtime.node.wire.batches import Batching
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Done
from shoal.runtime.node.wire.skip import encode_skip
from shoal.runtime.node.wire.status import STATUS_REQUEST, decode_absent, decode_status, has_servers
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.gateways import Gateways

#: The maximum time in seconds to retry a cluster member that does not respond.
START = 10.0

#: The seconds between updates of the server list double from `AGAIN` to `REFRESH`, because newly
#: started servers may not have discovered each other yet.
AGAIN, REFRESH = 0.1, 5.0

#: The average seconds between updates while a server's status agrees with the list. An update costs
#: a member a new connection, and the status only a request.
REFRESH_MAX = 120.0

#: The maximum number of live members that one update of the server list queries, in addition to the
#: addresses in the URL.
CANDIDATES_MAX = 8

#: Seconds for which a new client waits for its other addresses once one has responded.
ADDRESS_TIMEOUT = 0.5

_TRANSIENT = ConnectionRefusedError, TimeoutError


def make_store(url: Url, options: Options) -> RemoteStore:
    """Return an unopened backend."""
    if options.login(url) is not None:
        raise ValueError(
            "a user and a password apply only to etcd and PostgreSQL: with shoal://, pass "
            "key= or tls="
        )
    keys = read_keys(options.key)
    return backend.core(ShoalServers)(options.name, url, options.timeout, keys, options.tls)


class Listing(NamedTuple):
    """What the member `responder` knows: the servers, and the addresses of the live members."""

    responder: str
    servers: list[ServerInfo]
    members: list[Address]


class ShoalServers(ShoalBackend, BackgroundStore):
    """A client of a Shoal cluster's key-value store; see `shoal.connect` for the arguments."""

    def __init__(
        self, name: str, url: Url, timeout: float, keys: Sequence[bytes], tls: Tls
    ) -> None:
        super().__init__(name, self._running_client)
        self._url = url
        self._timeout = timeout
        self._key = Keyring(keys)
        self._encrypt = _encrypting(self._key, tls)
        self._servers: dict[str, ServerInfo] = {}
        self._members: list[Address] = []
        self._affinity = Affinity()
        self._affinity.settle()
        self._tried: set[Address] = set()  # the addresses whose query ended during `open`
        self._comparing: asyncio.Task[None] | None = None
        self._gateways = Gateways(url.addresses, self._verify)
        # Whether a URL address has led to a member that advertises another address.
        self._is_translated = False
        self._connection: StoreClient | None = None
        self._polled = ""
        self._rng = Random(SystemRandom().getrandbits(64))

    @property
    def objects_prefix(self) -> str:
        """The prefix of the keys that name the replicated objects in use."""
        from shoal.runtime.node.objects.manifests import IN_USE  # noqa: PLC0415 - slow to import

        return IN_USE

    def _running_client(self) -> StoreClient:
        self.check_running()
        assert self._connection is not None
        return self._connection

    def _make_client(self) -> StoreClient:
        return StoreClient(
            self.name,
            lambda: self._servers,
            None,
            rng=self._rng,
            timeout=self._timeout,
            encrypt=self._encrypt,
            dial=self._gateways.dial,
            cluster=lambda: self._affinity.cluster,
        )

    async def _resolve(self, address: Address) -> list[Address]:
        return await addresses_of(address)

    async def _fetch(self, address: Address) -> Listing:
        nodes = await list_remote_members(address, key=self._key, timeout=min(self._timeout, 5.0))
        members = [decode_member(node) for node in nodes]
        live = {it.address: it.name for it in members if it.status is Status.ALIVE}
        # Behind address translation, rely on a Shoal member listing itself first.
        responder = live.get(address) or next(iter(live.values()), "")
        return Listing(responder, list_servers(members), list(live))

    async def open(self) -> None:
        """Fetch the list of servers from an address in the store's URL.

        Refused connections and timeouts are retried for `START` seconds, because the process at
        that address may be starting or busy.
        """
        self._connection = self._make_client()
        self._connection.on_session = self._affinity.note_served
        self._connection.why_alone = self._connection.why_replaced = lambda: self._affinity.problem
        now = asyncio.get_running_loop().time
        until, backoff = now() + min(START, self._timeout), Backoff(self._rng)
        while (errors := await self._discover()) and not self._servers:
            may_recover = any(isinstance(each.__cause__, _TRANSIENT) for each in errors)
            if now() > until or not may_recover:
                raise Unreachable("; ".join(map(str, errors))) from errors[0].__cause__
            await asyncio.sleep(backoff.after_failure(now(), until - now()))
        self._comparing = self.spawn(self._compare(lambda it: it not in self._tried))
        await asyncio.wait([self._comparing], timeout=ADDRESS_TIMEOUT)
        self.spawn(self._refresh())

    async def disconnect(self) -> None:
        """Close the Raft client session and the connections to the servers."""
        if self._connection is not None:
            await self._connection.close(CLOSED)

    async def send_read(self, request: bytes, kind: RequestKind, wait: float = 0.0) -> bytes:
        """Send an encoded read request, using the background I/O thread; return the response."""
        return await self.run(super().send_read(request, kind, wait))

    async def send_write(self, request: bytes, batching: Batching = Batching.NEVER) -> bytes:
        """Send an encoded write command to a server, and return the response.

        The request runs on the background I/O thread.
        """
        return await self.run(super().send_write(request, batching))

    def replicated(self, url: str, name: str, cls: type) -> Any:
        from shoal.runtime.node.objects.handle import Caller, Replicated  # noqa: PLC0415 - slow to load

        del url
        return Replicated(Caller(self, name, cls))

    async def skip_lost_revisions(self) -> None:
        """Advance the store's revision past the revisions that a previous cluster may have issued.

        Call this method when restoring a backup into a new cluster, so that the new cluster does
        not reuse the revisions and fencing tokens of the old cluster.
        """
        await self._running_client().write(encode_skip(above_lost_numbers(0)))

    async def _discover(self, members: Sequence[Address] = ()) -> list[Exception]:
        """Update the server list from `members`, or else from the addresses in the URL.

        Return an empty list once a member knows a quorum, and otherwise an error for each address.
        """
        attempts = [partial(self._query, each, is_in_url=False) for each in members]
        attempts += [partial(self._query_name, each) for each in self._url.addresses]
        # Busy members respond late, and each running client would then query all of them.
        stagger = max(STAGGER, REFRESH / 2 / len(attempts)) if self._servers else STAGGER
        try:
            await race(attempts, Unreachable, stagger=stagger)
        except AllFailed as failed:
            return failed.errors
        known = set(self._members) if self._affinity.is_formed else ()
        self._compare_again(lambda it: it not in known)
        return []

    def _compare_again(self, is_wanted: Callable[[Address], bool]) -> None:
        if self._comparing is not None and self._comparing.done():
            self._comparing = self.spawn(self._compare(is_wanted))

    async def _compare(self, is_wanted: Callable[[Address], bool]) -> None:
        """Query the URL's addresses, because any of them may lead to a later cluster."""

        async def query(address: Address) -> None:
            with suppress(Unreachable):
                await self._query(address)

        async def query_name(name: Address) -> None:
            await asyncio.gather(*map(query, filter(is_wanted, await self._resolve(name))))

        await asyncio.gather(*map(query_name, self._url.addresses))

    async def _query_name(self, name: Address) -> None:
        addresses = await self._resolve(name)
        try:
            await race([partial(self._query, each) for each in addresses], Unreachable)
        except AllFailed as failed:
            if addresses != [name]:
                for error in failed.errors:
                    error.args = (f"{format_address(name)}: {error}",)
            raise

    async def _query(self, address: Address, *, is_in_url: bool = True) -> None:
        try:
            listing = await self._fetch(address)
        except Unreachable:
            self._note_tried(address)
            raise
        self._note_tried(address)
        where = f"the member at {format_address(address)}"
        if not listing.servers:
            raise Unreachable(
                f"{where} knows no store server: start a server with `shoal serve`, or with a "
                "`shoal.Node` that has a directory"
            )
        is_peer = any(it.server.id in self._servers for it in listing.servers)
        if is_in_url or (is_peer and not self._affinity.cluster):
            self._choose_cluster(listing)
        cluster = self._affinity.cluster
        found = servers_of(cluster, listing.servers)
        foreign = {
            (it.host, it.gossip_port)
            for it in listing.servers
            if it.is_alive and it.server.joined not in ("", cluster) and cluster
        }
        if is_in_url:
            is_ours = not foreign or any(it.server.cluster == cluster for it in found.values())
        else:
            is_ours = not found.keys().isdisjoint(self._servers)
        if not is_ours:
            self._servers = {
                id_: _failed(it) if (it.host, it.gossip_port) in foreign else it
                for id_, it in self._servers.items()
            }
            raise Unreachable(f"{where} is in another cluster")
        if is_in_url:
            self._gateways.latest = address
            self._is_translated |= address not in listing.members
        # A partitioned member may have forgotten other servers, and one of them may be the leader
        # by now.
        names = {known.name for known in listing.servers}
        lost = {id_: known for id_, known in self._servers.items() if known.name not in names}
        self._servers = found | {id_: _failed(it) for id_, it in lost.items()}
        self._members = [each for each in listing.members if each not in foreign]
        ready = [it for it in found.values() if it.is_alive and it.server.stage is not Stage.NEW]
        if 2 * len(ready) <= max(it.server.expect for it in found.values()):
            raise Unreachable(f"{where} knows too few live servers for a quorum")

    def _note_tried(self, address: Address) -> None:
        if self._comparing is None:
            self._tried.add(address)

    def _choose_cluster(self, listing: Listing) -> None:
        former = self._affinity.cluster
        direct = [known for known in listing.servers if known.name == listing.responder]
        self._affinity.observe(listing.servers, direct)
        if former not in ("", self._affinity.cluster):
            self._servers = {}

    async def _verify(self, known: ServerInfo) -> None:
        """Behind address translation, another cluster may use the same addresses on this side."""
        if not self._is_translated:
            return
        for address in [each for each in self._members if each[0] == known.host]:
            with suppress(Unreachable):
                if any(
                    it.server.id == known.server.id for it in (await self._fetch(address)).servers
                ):
                    return
        raise ConnectionError("neither that address nor a tunnel from the URL leads to the server")

    async def _refresh(self) -> None:
        """Refresh the server list regularly, because servers may be replaced over time."""
        now, client = asyncio.get_running_loop().time, self._running_client()
        pause, due = AGAIN, 0.0
        known: tuple[bytes | None, int] = None, 0
        while True:
            await asyncio.sleep(pause)
            pause = min(2 * pause, REFRESH)
            status = await self._poll(client) if pause == REFRESH else None
            state = status, client.repeated
            if status and has_servers(status, self._servers):  # then an election needs no update
                # A newly absent server may belong to a later cluster.
                is_changed = bool(decode_absent(status) - decode_absent(known[0] or b""))
                is_changed |= client.backoff.is_long_outage(client.clock.time())
            else:
                is_changed = status is None or state != known
            known = state
            if is_changed or now() >= due:
                some = self._rng.sample(self._members, min(len(self._members), CANDIDATES_MAX))
                errors = await self._discover([it for it in some if it not in self._url.addresses])
                due = now() + (0 if errors else self._rng.uniform(0.5, 1.5) * REFRESH_MAX)
            elif silent := self._silent_addresses():  # a recovered server may have started there
                self._compare_again(silent.__contains__)

    def _silent_addresses(self) -> set[Address]:
        down = {(it.host, it.gossip_port) for it in self._servers.values() if not it.is_alive}
        return down.difference(self._members)

    async def _poll(self, client: StoreClient) -> bytes | None:
        """Return one server's status; None unless it has a leader and agrees with the list."""
        server = client.tracker.leader or self._polled
        server, self._polled = server or client.tracker.choose(RequestKind.STALE, ""), ""
        try:
            answer = await client.read_from(server, STATUS_REQUEST)
        except ConnectionError:
            if client.tracker.leader == server:
                client.tracker.leader = ""
            return None
        data = answer.result if type(answer) is Done else b""
        status = decode_status(data, has_quorum=False)
        if status is None or status.leader is None:
            return None
        self._polled = server  # an idle client keeps one connection
        names = {known.name for known in self._servers.values()}
        live = {known.name for known in self._servers.values() if known.is_alive}
        is_current = names.issuperset(status.voters + status.learners)
        return data if is_current and live.isdisjoint(decode_absent(data)) else None


def _failed(known: ServerInfo) -> ServerInfo:
    return known._replace(status=Status.FAILED)


def _encrypting(keyring: Keyring, tls: Tls) -> Callable[[], TlsStream | None]:
    """Return a function that creates the TLS stream for a connection to a server.

    For an unencrypted connection, the returned function returns None instead of a stream.
    """
    if not keyring and tls is None:
        return lambda: None
    # Import lazily, because importing `cryptography` takes longer than a short command.
    from shoal.base.net.certificates import ClientCertificates, read_tls  # noqa: PLC0415

    if tls is not None:
        return read_tls(tls, serves=False).connecting
    return ClientCertificates(keyring).connecting
