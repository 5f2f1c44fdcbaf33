"""Code shared by all services: access to the replicated state, and response headers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import Code, EtcdError
from memberlist import Node
from shoal.base import timeouts
from shoal.coordination.errors import NoAnswer, StoreRefused
from shoal.errors import ShoalError
from shoal.runtime.etcd_api.classes import MessageClass
from shoal.runtime.node.client.pending import Outcome
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.etcd.gossip import KeyedNode
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.messages.methods import classes_of
from shoal.runtime.servers.etcd.services.batching import batching_of
from shoal.runtime.servers.etcd.services.tokens import Tokens, user_of
from shoal.runtime.servers.etcd.settings import Settings
from shoal.runtime.servers.etcd.state.operations import LARGE
from shoal.runtime.servers.etcd.state.records import field, varint
from shoal.runtime.servers.etcd.state.replica import EtcdReplica
from shoal.runtime.servers.etcd.state.requests import decode_answer, encode_request
from shoal.runtime.servers.etcd.state.state import NOSPACE
from shoal.runtime.servers.etcd.state.users import ROOT, Users
from shoal.runtime.servers.etcd.web.calls import Caller, Respond

#: The etcd version whose API this server implements.
VERSION: Final = "3.5.24"

#: The default storage quota in bytes: 2 GiB, as in etcd.
QUOTA: Final = 2 << 30

#: Seconds between checks of the database size against the quota.
QUOTA_INTERVAL: Final = 0.5

#: The assumed maximum growth of the database between two periodic quota checks, in bytes. Before a
#: write, the server computes the exact database size only if the size at the last check was within
#: this many bytes of the quota.
QUOTA_MARGIN: Final = 256 << 20

#: The methods that can grow the database, and so are rejected when the storage quota is exceeded.
_GROWING: Final = ("Put", "Txn", "LeaseGrant", f"{LARGE}Put", f"{LARGE}Txn")

_HEADER_TAG: Final = b"\x0a"


class EtcdNode(KeyedNode):
    """The Shoal node inside an etcd-compatible server; the node's state is an `EtcdReplica`."""

    replica = EtcdReplica
    copy: EtcdReplica
    #: Returns whether to gossip with a member.
    admits: Callable[[Node], bool]

    def gossip_options(self, keys: tuple[bytes, ...]) -> dict[str, Any]:
        """Also filter the members."""
        return super().gossip_options(keys) | {"accept": self.admits}


class Backend:
    """The object through which one server's gRPC services read and write the replicated state.

    Args:
        node: The server's running node.
        settings: The server's settings.

    Attributes:
        node: The server's running node.
        tokens: Issues and verifies authentication tokens.
        quota: The maximum size of the state in bytes; negative for no limit.
        member_id: This server's etcd member ID.
        cluster_id: The cluster ID.
    """

    def __init__(self, node: EtcdNode, settings: Settings) -> None:
        self.node = node
        self.settings = settings
        self.quota = settings.quota_backend_bytes or QUOTA
        self._known_size = self.size  # at the last periodic check
        self._acknowledged = 0  # the highest revision in a response to a client
        self.tokens = Tokens(lambda: self.users, settings.auth_token_ttl)
        self._by_certificate = settings.client_cert_auth
        # The common prefix of all response headers, and the member ID that it contains.
        self._identity = 0, b""
        # The last encoded header, with its member ID, revision and term.
        self._last_header = (0, 0, 0), b""
        self.member_id = self.number(node.raft.id)

    @property
    def cluster_id(self) -> int:
        """The cluster ID."""
        return int(self.node.machine.cluster or "0", 16)

    def number(self, raft_id: str) -> int:
        """Return the etcd member ID of the server whose Raft ID is `raft_id`.

        If `MemberAdd` reserved a member ID for the server, return that member ID. Otherwise, derive
        the member ID from `raft_id`.
        """
        return self.copy.state.numbers.get(raft_id) or number_of(raft_id)

    @property
    def copy(self) -> EtcdReplica:
        """This server's replica of the replicated etcd state."""
        return self.node.copy

    @property
    def etcd(self) -> Etcd:
        """The etcd compatibility layer over the local replica, for reads and watches."""
        return self.node.copy.state.etcd

    @property
    def size(self) -> int:
        """The size of the database in bytes."""
        return self.copy.read_gate.latest(self._measure, 0)

    def _measure(self) -> int:
        return self.copy.state.usage.size

    @property
    def users(self) -> Users:
        """The etcd users, roles and authentication status, according to the local replica."""
        return self.copy.state.users

    def header(self, revision: int | None = None) -> Any:
        """Return a response header, by default with the local replica's current revision."""
        return pb.ResponseHeader(
            cluster_id=self.cluster_id,
            member_id=self.member_id,
            revision=self.etcd.revision if revision is None else revision,
            raft_term=self.node.raft.term,
        )

    def user(self, caller: Caller) -> str:
        """Return the caller's user name; "" if the caller is anonymous or authentication is off.

        Raises:
            EtcdError: The caller's token is invalid.
        """
        if not self.node.copy.state.users.is_enabled:
            return ""
        return user_of(caller, self.tokens, by_certificate=self._by_certificate)

    def changing(self, name: str) -> Respond:
        """Return a handler for `name`, a gRPC method that changes the replicated state.

        The handler replicates each request through the Raft log.
        """
        return lambda message, caller: self.write(name, message, caller)

    def administering(self, name: str) -> Respond:
        """Return a handler for the gRPC method `name`.

        The handler commits each request to the Raft log. Before responding, the handler waits until
        this server has applied the request's log entry. If that wait times out, the handler still
        returns the response, because the request has succeeded.
        """

        async def respond(message: bytes, caller: Caller) -> bytes:
            response = await self.write(name, message, caller)
            if not self.node.leads:
                with suppress(EtcdError):  # the request has succeeded in any case
                    await self.catch_up()
            return response

        return respond

    def reading(self, name: str) -> Respond:
        """Return a request handler for the read-only gRPC method `name`."""
        return lambda message, caller: self.read(name, message, caller)

    def for_root(self, respond: Respond) -> Respond:
        """Wrap a handler so that it requires the `root` role while authentication is enabled."""

        async def checked(message: bytes, caller: Caller) -> bytes:
            self.users.check_root(self.user(caller))
            return await respond(message, caller)

        return checked

    def write(self, method: str, message: bytes, caller: Caller) -> Awaitable[bytes]:
        """Replicate a request through the log; return the response."""
        request = encode_request(method, self.user(caller), message)
        is_near = 0 < self.quota < self._known_size + QUOTA_MARGIN
        if is_near and method in _GROWING and self.quota < self.size + len(message):
            return self._change_beyond(request, caller)
        source = caller.connection, method == "LeaseKeepAlive"  # renewals overtake other writes
        return self.node.begin_write(request, self._answer, source, batching_of(method, message))

    async def _change_beyond(self, request: bytes, caller: Caller) -> bytes:
        """Handle a request that exceeds the storage quota.

        First activate the cluster-wide NOSPACE alarm, and then replicate the request as usual.
        While the alarm is active, the servers reject any request that contains a put or grants a
        lease.
        """
        await self._raise_nospace()
        return await self.node.begin_write(request, self._answer, (caller.connection, False))

    async def monitor_quota(self) -> None:
        """Check the database size periodically, until cancelled.

        Activate the NOSPACE alarm if the size has grown since the previous check and exceeds this
        server's quota. The periodic check is needed because writes through other servers also
        increase the size.
        """
        while True:
            await asyncio.sleep(QUOTA_INTERVAL)
            previous, self._known_size = self._known_size, self.size
            if 0 < self.quota < self._known_size and self._known_size > previous:
                await self._raise_nospace()

    async def _raise_nospace(self) -> None:
        if (self.member_id, NOSPACE) not in self.copy.state.alarms:
            alarm = pb.AlarmRequest(action="ACTIVATE", memberID=self.member_id, alarm="NOSPACE")
            with suppress(ShoalError):
                await self.node.send_write(encode_request("Alarm", ROOT, encoded(alarm)))

    def read(
        self, method: str, message: bytes, caller: Caller, *, is_local: bool = False
    ) -> Awaitable[bytes]:
        """Serve a read-only request.

        Args:
            method: The method's name.
            message: The client's message.
            caller: The client.
            is_local: Whether to read the local replica, which may be out of date (a serializable
                read in etcd's terms). If false, the response reflects every write acknowledged
                before the call.
        """
        request = encode_request(method, self.user(caller), message)
        if is_local:
            return self._read_copy(request, caller)
        return self.node.begin_read(request, self._answer)

    async def read_in_turn(self, method: str, message: bytes, caller: Caller) -> bytes:
        """Serve a linearizable read within the connection's share of the server's time."""
        await self.catch_up()
        return await self.read(method, message, caller, is_local=True)

    async def _read_copy(self, request: bytes, caller: Caller) -> bytes:
        await self.until_acknowledged()
        read = await self.node.in_turn(caller.connection, lambda: self.copy.read(request[1:]))
        return self._answer(read)

    def read_now(self, method: str, message: bytes, caller: Caller) -> bytes:
        """Serve a read request immediately, using the current state of the local replica."""
        return self._answer(self.copy.read(encode_request(method, self.user(caller), message)[1:]))

    async def until_acknowledged(self) -> None:
        """Wait until the local replica has applied every write that this server acknowledged.

        A follower may relay the leader's response to a client before the follower has applied the
        write. A partition may then prevent the follower from applying the write. This method
        therefore waits at most one election timeout. After that timeout, the follower serves reads
        from its stale replica.
        """
        if (wanted := self._acknowledged) > self.etcd.revision:
            try:
                async with timeouts.timeout(self.settings.election_timeout / 1000):
                    await self.node.until(lambda: self.etcd.revision >= wanted)
            except TimeoutError:
                self._acknowledged = 0
        await until_readable(self.copy)

    async def do(self, method: str, caller: Caller, **fields: Any) -> Any:
        """Execute the gRPC method `method` through the Raft log, on behalf of `caller`.

        `fields` are the fields of the request message. Return the parsed response message.
        """
        request, response = classes_of(f"/{method}")
        return response.FromString(await self.write(method, encoded(request(**fields)), caller))

    async def ask(self, method: str, request: Any, caller: Caller) -> Any:
        """Run a linearizable read with the permissions of `caller`; return the parsed response."""
        _, response = classes_of(f"/{method}")
        return response.FromString(await self.read(method, encoded(request), caller))

    async def until_ready(self) -> None:
        """Wait, without a timeout, until the cluster responds and this replica is up to date."""
        while True:
            with suppress(NoAnswer):
                await self.node.catch_up()
                return

    async def catch_up(self) -> None:
        """Wait until the local replica has applied all previously acknowledged writes."""
        try:
            await self.node.catch_up()
        except ShoalError as error:
            raise EtcdError(Code.UNAVAILABLE, "etcdserver: request timed out") from error

    def _answer(self, outcome: Outcome) -> bytes:
        """Return the encoded response for `outcome`, with this server's `ResponseHeader` added.

        Raise `EtcdError` if `outcome` is an error.
        """
        if isinstance(outcome, StoreRefused):
            raise EtcdError(Code.INVALID_ARGUMENT, f"etcdserver: {outcome}") from outcome
        if isinstance(outcome, ShoalError):
            raise EtcdError(Code.UNAVAILABLE, "etcdserver: request timed out") from outcome
        revision, body = decode_answer(outcome)
        fields = self.member_id, revision, self.node.raft.term
        if fields != self._last_header[0]:
            self._last_header = fields, self._encode_header(revision, fields[2])
        if revision > self._acknowledged:  # noqa: PLR1730 - `max` is five times slower
            self._acknowledged = revision
        return self._last_header[1] + body

    def _encode_header(self, revision: int, term: int) -> bytes:
        member, identity = self._identity
        if member != self.member_id:
            message = pb.ResponseHeader(cluster_id=self.cluster_id, member_id=self.member_id)
            identity = encoded(message)
            self._identity = self.member_id, identity
        stamps = b"\x18" + varint(revision) + b"\x20" + varint(term)
        return field(_HEADER_TAG, identity + stamps)


def parsed(kind: MessageClass, message: bytes) -> Any:
    """Parse a client's message.

    Raises:
        EtcdError: The bytes are not a message of the given class.
    """
    try:
        return kind.FromString(message)
    except DecodeError:
        raise EtcdError(Code.INTERNAL, "grpc: failed to unmarshal the received message") from None


def encoded(message: Any) -> bytes:
    """Serialize a protobuf message."""
    data: bytes = message.SerializeToString()
    return data


def number_of(text: str) -> int:
    """Derive a 64-bit etcd member ID by hashing `text`, such as a server's Raft ID."""
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")
