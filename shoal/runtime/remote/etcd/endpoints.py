"""The endpoints of an etcd cluster: failover, authentication, and retries.

The client sends its requests to one endpoint, the current endpoint. An endpoint becomes current
only after it has responded to a linearizable read, which shows that the endpoint can reach a
quorum. A put, or a transaction that modifies keys, is retried only if the error proves that etcd
did not apply the write.

After a failure the client reconnects, so that a load balancer can choose another member.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from contextlib import suppress
from math import inf
from random import SystemRandom
from typing import Any, Final, NamedTuple

from google.protobuf.message import DecodeError

from memberlist.node import Address
from shoal.base.net.addresses import format_address
from shoal.coordination.errors import NoAnswer, NoSpace, OutcomeUnknown
from shoal.errors import Refused
from shoal.runtime.etcd_api import pb
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.etcd.dialer import Dialer
from shoal.runtime.remote.etcd.transport import Channel, Metadata, RpcError
from shoal.runtime.remote.inline import is_inline, move_to_loop

LOGGER = logging.getLogger("shoal.remote")

#: The timeout in seconds for the first attempt of a retryable request. The timeout doubles after
#: each attempt that times out.
ATTEMPT_TIME: Final = 1.0

#: The timeout in seconds for one attempt of a write. By default, etcd itself times out after 7
#: seconds.
WRITE_TIME: Final = 10.0

#: A write of this many bytes or more has only the client's timeout, because the link may be slow.
LARGE_WRITE: Final = 16_000

#: The timeout in seconds for password authentication.
LOGIN_TIME: Final = 5.0

#: The pause in seconds after every endpoint has failed, before the endpoints are tried again.
RETRY_PAUSE: Final = 0.1


class Method(NamedTuple):
    """The gRPC path of an etcd API method, and the protobuf class of the method's responses."""

    path: str
    response: Any
    is_stream: bool = False


RANGE: Final = Method("/etcdserverpb.KV/Range", pb.RangeResponse)
PUT: Final = Method("/etcdserverpb.KV/Put", pb.PutResponse)
DELETE: Final = Method("/etcdserverpb.KV/DeleteRange", pb.DeleteRangeResponse)
TXN: Final = Method("/etcdserverpb.KV/Txn", pb.TxnResponse)
GRANT: Final = Method("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantResponse)
KEEP_ALIVE: Final = Method(
    "/etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, is_stream=True
)
TIME_TO_LIVE: Final = Method("/etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveResponse)
AUTHENTICATE: Final = Method("/etcdserverpb.Auth/Authenticate", pb.AuthenticateResponse)

#: A transaction that needs no permission and changes nothing, but is committed through the Raft
#: log.
EMPTY_TXN: Final[bytes] = pb.TxnRequest(success=[{"request_txn": {}}]).SerializeToString()

#: The gRPC metadata that makes an etcd member without a leader reject requests and end watches.
_REQUIRE_LEADER: Final[Metadata] = (("hasleader", "true"),)

#: The status codes with which etcd rejects a request because of its content.
_REJECTIONS: Final = frozenset(
    {"INVALID_ARGUMENT", "NOT_FOUND", "OUT_OF_RANGE", "PERMISSION_DENIED", "FAILED_PRECONDITION"}
)

#: The messages of such rejections, for `etcd grpc-proxy`, which replaces the code with UNKNOWN.
_REJECTED: Final = re.compile(
    "etcdserver: (key is not provided|key not found|too many operations|duplicate key"
    "|request is too large|mvcc: required revision|requested lease not found|lease already exists"
    "|too large lease TTL|permission denied|user name is empty|authentication (failed|is not))"
)

#: Prefixes of the error messages that etcd returns before proposing a write to Raft.
_NOT_PROPOSED: Final = (
    "etcdserver: no leader",
    "etcdserver: not leader",
    "etcdserver: too many requests",
    "etcdserver: rpc not supported for learner",
    "raft proposal dropped",
)

#: etcd applies the write that exceeds its quota, and then returns this error (`quotaApplierV3`). It
#: returns the same error for the later writes, which it does not apply.
_NO_SPACE: Final = "database space exceeded"


def is_token_error(text: str) -> bool:
    """Return whether an error means that the client must authenticate again."""
    causes = "invalid auth token", "revision of auth store is old", "user name is empty"
    return any(cause in text for cause in causes)


def _is_rejection(error: RpcError, request: bytes) -> bool:
    if error.text.startswith(_NOT_PROPOSED):
        return False
    # A proxy has the same message for an oversized response, after the write was applied.
    if limit := re.search(r"received message larger than max \(\d+ vs\. (\d+)\)", error.text):
        return len(request) > int(limit[1])
    return error.code in _REJECTIONS or _NO_SPACE in error.text or bool(_REJECTED.match(error.text))


class Link:
    """A connection to an endpoint that is considered healthy."""

    def __init__(self, address: Address, channel: Channel) -> None:
        self.address = address
        self.channel = channel
        self.metadata = _REQUIRE_LEADER

    async def call(self, method: Method, request: bytes, timeout: float) -> Any:
        """Call a gRPC method without retries, and return the decoded response."""
        if method.is_stream:
            response = await self._exchange(method.path, request, timeout)
        else:
            response = await self.channel.call(method.path, request, self.metadata, timeout)
        try:
            return method.response.FromString(response)
        except DecodeError:
            raise RpcError("INTERNAL", "the response is not a valid etcd message") from None

    async def _exchange(self, path: str, request: bytes, timeout: float) -> bytes:
        """Send one message on a new stream, and return the first response.

        A unary call would close the sending side, whereupon `etcd grpc-proxy` drops the request.
        """
        loop = asyncio.get_running_loop()
        first: asyncio.Future[bytes | RpcError] = loop.create_future()

        def receive(message: bytes | RpcError) -> None:
            if not first.done():
                first.set_result(message)

        stream = self.channel.stream(path, self.metadata, receive)
        timer = loop.call_later(
            timeout, receive, RpcError("DEADLINE_EXCEEDED", "Deadline Exceeded")
        )
        try:
            stream.send(request)
            response = await first
        finally:
            timer.cancel()
            stream.close()
        if isinstance(response, RpcError):
            raise response
        return response


class Endpoints:
    """Sends requests to a healthy etcd endpoint. Requests may be made from any event loop.

    Attributes:
        link: The connection to the current endpoint, or None while no endpoint is known to be
            healthy.
        timeout: The timeout in seconds of a request, including all of its retries.
        responses: The number of successful requests.
        revision: The highest revision that the cluster has reported.
        confirmed_at: The send time of a recent request whose response showed no sign of a restore.
        probe: A cheap linearizable read, which checks that an endpoint has a quorum.
    """

    def __init__(
        self,
        store: BackgroundStore,
        addresses: tuple[Address, ...],
        dialer: Dialer,
        timeout: float,
        login: tuple[str, str] | None,
        prefix: bytes = b"",
    ) -> None:
        self.link: Link | None = None
        self.timeout = timeout
        self.responses = 0
        self.revision = 0
        self.confirmed_at = -inf
        self.probe = pb.RangeRequest(key=prefix + b"shoal", count_only=True).SerializeToString()
        self._store = store
        self._addresses = addresses
        self._dialer = dialer
        self._login = login
        self._channels: dict[Address, Channel] = {}
        self._failed: dict[Channel, None] = {}  # to be replaced, but may still have calls in flight
        self._long_calls: list[Channel] = []  # of the calls in flight that may exceed `WRITE_TIME`
        self._errors: dict[Address, str] = {}
        self._next = SystemRandom().randrange(len(addresses))
        self._search: asyncio.Task[Refused | None] | None = None
        self._probe_time = ATTEMPT_TIME
        self._cluster_id = 0

    def describe_errors(self) -> str:
        """Return a message that lists each endpoint's address and most recent error."""
        return "; ".join(
            f"{format_address(each)}: {self._errors.get(each, 'no response')}"
            for each in self._addresses
        )

    async def call(self, method: Method, request: bytes, *, is_repeatable: bool) -> Any:
        """Send a request, retrying and failing over where safe, and return the response.

        Raises:
            RpcError: etcd has rejected the request.
            NoAnswer: The timeout has expired. If `is_repeatable` is false, the request was not
                applied.
            OutcomeUnknown: The request cannot be retried safely, and may have been applied.
        """
        now = time.monotonic if is_inline() else asyncio.get_running_loop().time
        until, is_sent = now() + self.timeout, False
        write_time = WRITE_TIME if len(request) < LARGE_WRITE else self.timeout
        limit = ATTEMPT_TIME if is_repeatable else write_time
        while (left := until - now()) > 0:
            self._store.check_running()
            if (link := self.link) is None:
                await move_to_loop()
                await self._store.run(self.connect(left))
                continue
            try:
                response = await (
                    self._call_long(link, method, request, min(left, limit))
                    if limit > WRITE_TIME
                    else link.call(method, request, min(left, limit))
                )
            except RpcError as error:
                is_expired = self._login is not None and is_token_error(error.text)
                if _NO_SPACE in error.text and not is_repeatable:
                    text = f"{error.text}; etcd may have applied the write nevertheless"
                    raise NoSpace(text) from None
                if not is_expired and _is_rejection(error, request):
                    raise
                self.fail(link, error)
                if error.is_sent and not is_expired and not error.text.startswith(_NOT_PROPOSED):
                    is_sent = True
                    if not is_repeatable:
                        where = format_address(link.address)
                        text = f"the write may or may not have been applied: {where}: {error.text}"
                        raise OutcomeUnknown(text) from None
                await move_to_loop()
                if error.code == "DEADLINE_EXCEEDED":
                    limit *= 2
                else:
                    await asyncio.sleep(RETRY_PAUSE / 10)
            else:
                self._record(response.header, sent_at=until - left)
                return response
        raise NoAnswer(self.describe_errors(), sent=is_sent)

    async def _call_long(self, link: Link, method: Method, request: bytes, timeout: float) -> Any:
        """Keep the channel open during a call, even if a probe times out behind its data."""
        self._long_calls.append(link.channel)
        try:
            return await link.call(method, request, timeout)
        finally:
            self._long_calls.remove(link.channel)

    def _record(self, header: Any, sent_at: float) -> None:
        self.responses += 1
        if header.cluster_id == self._cluster_id and header.revision >= self.revision:
            self.revision, self.confirmed_at = header.revision, sent_at

    def fail(self, link: Link, error: RpcError) -> None:
        """Handle `error` on the connection `link`: if `link` is still in use, stop using it.

        If the error concerns the authentication token, the next request authenticates again at the
        same endpoint. Otherwise the next request tries the next endpoint.
        """
        if self.link is link:
            self.link = None
            self._errors[link.address] = error.text
            if not is_token_error(error.text):
                self._next += 1
                self._failed[link.channel] = None
                LOGGER.info("%s: %s: %s", self._store.name, format_address(link.address), error)

    async def connect(self, timeout: float) -> Link | None:
        """Return a connection to a healthy endpoint, or None if `timeout` seconds pass first.

        Call this method on Shoal's background I/O thread.

        Raises:
            Refused: The credentials are wrong or missing, or gRPC is unusable after a fork.
        """
        now = asyncio.get_running_loop().time
        until = now() + timeout
        while self.link is None and (left := until - now()) > 0:
            self._store.check_running()
            if self._search is None or self._search.done():
                self._search = self._store.spawn(self._try_all())
            search = self._search
            await asyncio.wait([search], timeout=left)
            if (
                search.done()
                and not search.cancelled()
                and (refusal := search.result()) is not None
            ):
                raise Refused(*refusal.args)
        return self.link

    async def _try_all(self) -> Refused | None:
        """Try each endpoint at most once, and make the first healthy endpoint the current one.

        Return the `Refused` error that `connect` must raise, if any.
        """
        for _ in self._addresses:
            address = self._addresses[self._next % len(self._addresses)]
            try:
                link = Link(address, self._channel(address))
                await self._verify(link)
            except RpcError as error:
                self._errors[address] = error.text
                self._next += 1
                # A new channel resolves the name again; gRPC would wait 30 seconds.
                self._channels.pop(address, link.channel).close()
                if error.code == "DEADLINE_EXCEEDED":
                    self._errors[address] = "no response in time, or the member has no quorum"
                    self._probe_time = min(1.25 * self._probe_time, LOGIN_TIME)
            except Refused as refusal:
                return refusal
            else:
                self.link, self._probe_time = link, ATTEMPT_TIME
                return None
        await asyncio.sleep(RETRY_PAUSE)
        return None

    def _channel(self, address: Address) -> Channel:
        if (channel := self._channels.get(address)) in self._failed:
            self._store.spawn(self._close_later(self._channels.pop(address)))
            channel = None
        if channel is None:
            channel = self._channels[address] = self._dialer.open(address)
        return channel

    async def _close_later(self, channel: Channel) -> None:
        await asyncio.sleep(WRITE_TIME)
        while channel in self._long_calls:  # noqa: ASYNC110 - the calls may run on other threads
            await asyncio.sleep(WRITE_TIME)
        self._failed.pop(channel, None)
        channel.close()

    async def _verify(self, link: Link) -> None:
        """Check with a read request that an endpoint has a quorum.

        If a user name and password are configured, also log in to the endpoint.
        """
        where = format_address(link.address)
        await self._send_probe(link, RANGE, self.probe)
        if self._login is None:
            return
        user, password = self._login
        request = pb.AuthenticateRequest(name=user, password=password).SerializeToString()
        try:
            token = (await link.call(AUTHENTICATE, request, LOGIN_TIME)).token
        except RpcError as error:
            if "authentication is not enabled" in error.text:
                text = "%s: etcd at %s has authentication disabled, so the user %r is not checked"
                LOGGER.warning(text, self._store.name, where, user)
                return
            if _is_rejection(error, request):
                raise Refused(f"etcd at {where} rejects the user {user!r}: {error}") from None
            raise
        if not token.isascii() or not token.isprintable():
            raise RpcError(
                "INTERNAL", "etcd returned an authentication token that is not printable ASCII"
            )
        link.metadata = (*_REQUIRE_LEADER, ("token", token))
        if not await self._send_probe(link, RANGE, self.probe):
            await self._send_probe(link, TXN, EMPTY_TXN)

    async def _send_probe(self, link: Link, method: Method, request: bytes) -> bool:
        """Send a linearizable request; return False if etcd rejects it."""
        known = self.revision
        try:
            response = await link.call(method, request, self._probe_time)
        except RpcError as error:
            if self._login is None and is_token_error(error.text):
                where = format_address(link.address)
                raise Refused(f"etcd at {where} requires a user and a password") from None
            if not _is_rejection(error, request):
                raise
            return False
        await self.compare_history(response.header, known)
        return True

    async def compare_history(self, header: Any, known: int = 0) -> None:
        """Revoke the client's sessions if a response's header shows that etcd was restored.

        A restored lease stays renewable, but may own keys that were released since the backup.

        Args:
            header: The header of the response.
            known: For a linearizable request, the value of `revision` when it was sent.
        """
        previous, self._cluster_id = self._cluster_id, header.cluster_id
        if previous not in {0, header.cluster_id} or header.revision < min(known, self.revision):
            self.revision = header.revision
            await move_to_loop()
            await self._store.run(self._revoke())

    async def _revoke(self) -> None:
        self._store.sessions.revoke()
        await asyncio.sleep(0)  # the cancellations must precede the use of a new link

    async def check(self) -> None:
        """Probe the current endpoint, and fail over to another endpoint if the probe fails."""
        with suppress(RpcError, NoAnswer, Refused):
            await self.call(RANGE, self.probe, is_repeatable=True)

    def close(self) -> None:
        self.link = None
        for channel in dict.fromkeys(self._channels.values()) | self._failed:
            channel.close()
        self._channels.clear()
        self._failed.clear()
