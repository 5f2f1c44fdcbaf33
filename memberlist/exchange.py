"""The exchanges on streams: push/pulls, reliable messages, member state and fallback pings.

This module builds each request, serves the requests of peers, handles the responses, and schedules
the periodic push/pull. stream_table.py holds the open streams, joins.py runs the joins, and
membership.py merges a peer's state.

Source: memberlist `net.go` (streams) and `state.go` (push/pull). SWIM has no streams.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from memberlist.callbacks import check_not_coroutine
from memberlist.core import Core
from memberlist.detector import FailureDetector, Probe
from memberlist.members import MemberTable
from memberlist.membership import Membership
from memberlist.node import Address, Node
from memberlist.outputs import MessageDelivered, MessageFailed, MessageReceived, StreamRejected
from memberlist.stream_table import Failure, Result, Stream, StreamTable
from memberlist.timers import Timer
from memberlist.transports import Messages, Sockets
from memberlist.wire.codec import encode_ack, encode_ping
from memberlist.wire.messages import STATE_PREFIX, Ack, ErrorReply, Ping, PushPull, UserMessage
from memberlist.wire.security import Keyring
from memberlist.wire.streams import encode_user_message, push_pull_parts

#: The maximum number of concurrent outbound streams that carry member state.
STATE_STREAMS_MAX = 16
#: Above this number of members, the interval between push/pulls grows logarithmically with the
#: cluster size.
PUSH_PULL_SCALE_THRESHOLD = 32


def push_pull_scale(interval: float, n: int) -> float:
    """Return the period of push/pulls in a cluster of n members, in the unit of `interval`.

    Source: memberlist `pushPullScale`.

    >>> [push_pull_scale(30.0, n) for n in (32, 33, 65)]
    [30.0, 60.0, 90.0]
    """
    if n <= PUSH_PULL_SCALE_THRESHOLD:
        return interval
    return interval * (math.ceil(math.log2(n) - math.log2(PUSH_PULL_SCALE_THRESHOLD)) + 1)


class Fetched(NamedTuple):
    """The response to `fetch_state`, the seconds to connect, and the seconds after that."""

    data: bytes
    handshake: float
    delay: float


class Exchanges:
    """Starts and serves one member's exchanges.

    Attributes:
        streams: The open streams, to which the driver's reports go.

    Args:
        core: Clock, timers and outputs.
        table: The member table.
        membership: Merges the member lists that peers send in push/pulls.
        detector: Receives the results of fallback pings, and finds the peer for a push/pull.
        transport, keyring, entropy: As for `StreamTable`.
        user_state: Returns the application state for a push/pull. The function's argument is True
            if the push/pull is part of a join.
        announce: Sends this member's record to a peer. Called when that peer's push/pull response
            contained a claim that this member has refuted, such as the claim that this member is
            dead.
    """

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        membership: Membership,
        detector: FailureDetector,
        *,
        transport: Sockets | Messages,
        keyring: Keyring | None,
        entropy: Callable[[int], bytes],
        user_state: Callable[[bool], bytes],
        announce: Callable[[Address], None],
    ) -> None:
        self._core = core
        self._table = table
        self._membership = membership
        self._detector = detector
        self._user_state = user_state
        self._announce = announce
        self.streams = StreamTable(core, transport, keyring, entropy, self._serve)
        self._state_streams = 0
        self._push_pull_timer: Timer | None = None

    # --- push/pull ---------------------------------------------------------------------------

    def start(self) -> None:
        """Start the periodic push/pull exchanges, with a random delay before the first exchange.

        Deviation: The period between exchanges is `push_pull_interval`, scaled up for large
        clusters. Go's memberlist limits the random delay to the unscaled interval. Here the delay
        can be as long as the scaled period. The push/pulls are therefore spread evenly, even if all
        members of a large cluster restart together from a saved member list.
        """
        interval = push_pull_scale(self._core.config.push_pull_interval, len(self._table))
        if interval:
            delay = (1.0 - self._core.rng.random()) * interval
            self._arm_push_pull(delay)

    def _arm_push_pull(self, delay: float) -> None:
        self._core.timers.cancel(self._push_pull_timer)
        at = self._core.now + delay
        self._push_pull_timer = self._core.timers.arm(at, self._push_pull_tick)

    def _push_pull_tick(self, _: object) -> None:
        self._arm_push_pull(push_pull_scale(self._core.config.push_pull_interval, len(self._table)))
        self.push_pull_next()

    def push_pull_soon(self) -> None:
        """Schedule an early push/pull, 5 to 10 gossip intervals after a join.

        Members that join concurrently may depend on gossip to learn of each other, and a gossip
        message occasionally fails to reach a member. Without the early push/pull, two such members
        might not know of each other until the next periodic push/pull. Nothing is scheduled if
        periodic push/pulls are disabled or the next one is due sooner.
        """
        config = self._core.config
        if not config.push_pull_interval:
            return
        delay = (5.0 + 5.0 * self._core.rng.random()) * (config.gossip_interval or 0.2)
        timer = self._push_pull_timer
        if timer is None or self._core.now + delay < timer[0]:
            self._arm_push_pull(delay)

    def push_pull_next(self) -> None:
        """Wait for the next ack of a probe, and start a push/pull with the member that sent it.

        Deviation: Go's memberlist chooses any member that it considers alive. That member may have
        just died, and a member of another cluster may now have its address. The exchange would then
        merge both clusters. An ack shows that the expected member is still at the address.
        """
        self._detector.next_answer(lambda node: self.push_pull(node.address, join=False))

    def push_pull(
        self, to: Address, *, join: bool, ended: Callable[[str], None] = lambda _: None
    ) -> None:
        """Start a push/pull. `ended` gets a description of the failure, or "" for success."""

        def request(stream: Stream) -> None:
            self._send_local_state(stream, join=join)

        def answered(stream: Stream, result: Result) -> None:
            if not isinstance(result, PushPull):
                failure = _as_failure(result)
                self._reject(stream, failure)
                ended(failure.detail or failure.reason)
                return
            incarnation = self._table.own.incarnation
            try:
                reason = self._membership.merge(result, to)
            except BaseException as error:  # from `accept` or `accept_merge`
                ended(f"the merge raised {error!r}")
                raise
            if self._table.own.incarnation != incarnation:
                self._announce(to)
            ended(reason or "")

        self.streams.open(to, request, answered)

    def _send_local_state(self, stream: Stream, *, join: bool) -> None:
        """Send a push/pull message with the member table and the application state.

        Application state that exceeds `user_state_size_max` is omitted, and reported.
        """
        state = self._user_state(join)
        check_not_coroutine(state, "user_state")
        if len(state) > (limit := self._core.config.user_state_size_max):
            detail = (
                f"this member's user state has {len(state)} bytes, and was not sent; "
                f"user_state_size_max is {limit}"
            )
            self._core.reject(stream.peer, "user-state-too-large", detail)
            state = b""
        self.streams.send(stream, *push_pull_parts(join, self._table, state))

    def _reject(self, stream: Stream, failure: Failure) -> None:
        self._core.stats.reject(failure.reason)
        self._core.emit(StreamRejected(stream.number, stream.peer, *failure))

    # --- other requests ----------------------------------------------------------------------

    def message(self, node: Node, payload: bytes) -> int:
        """Send a reliable user message on a new stream, and return the stream's number.

        The recipient confirms the message by closing the stream without a response.
        """

        def request(stream: Stream) -> None:
            self.streams.send(stream, encode_user_message(payload), eof=True)

        def ended(stream: Stream, result: Result) -> None:
            reason = _as_failure(result).reason
            if isinstance(result, ErrorReply):
                self._core.emit(MessageFailed(stream.number, node.name, result.text))
            elif reason != "closed":
                self._core.emit(MessageFailed(stream.number, node.name, reason))
            elif stream.may_be_lost:
                self._core.emit(MessageFailed(stream.number, node.name, "too-large"))
            else:
                self._core.emit(MessageDelivered(stream.number, node.name))

        return self.streams.open(node.address, request, ended)

    def send_state(self, node: Node, payload: bytes) -> None:
        """Send member state on a new stream, if there is room. No output reports the result."""

        def ended(_stream: Stream, _result: Result) -> None:
            self._state_streams -= 1

        if self._state_streams < STATE_STREAMS_MAX:
            self._state_streams += 1
            self.streams.open(
                node.address, lambda it: self._send_state(it, payload, eof=True), ended
            )

    def fetch_state(
        self, node: Node, payload: bytes, silence: float, ended: Callable[[Fetched | None], None]
    ) -> None:
        """Request member state. `ended` gets None after an error or `silence` idle seconds."""

        def answered(stream: Stream, result: Result) -> None:
            if isinstance(result, UserMessage):
                opened_at = stream.began_at if stream.opened_at is None else stream.opened_at
                times = opened_at - stream.began_at, self._core.now - opened_at
                ended(Fetched(result.payload, *times))
            else:
                ended(None)

        self.streams.open(
            node.address,
            lambda stream: self._send_state(stream, payload),
            answered,
            timeout=min(silence, self._core.config.stream_timeout),
            silence=silence,
        )

    def _send_state(self, stream: Stream, payload: bytes, *, eof: bool = False) -> None:
        # LZW on megabytes of state would stall the member.
        self.streams.send(stream, encode_user_message(payload), eof=eof, compress=False)

    def stream_ping(self, probe: Probe) -> None:
        """Ping the probed member on a stream, which times out at the probe's deadline."""
        core = self._core

        def request(stream: Stream) -> None:
            ping = encode_ping(probe.sequence, probe.node.name, self._table.own.address, core.name)
            self.streams.send(stream, ping)

        def ended(stream: Stream, result: Result) -> None:
            ack = result if isinstance(result, Ack) and result.sequence == probe.sequence else None
            self._detector.stream_ping_ended(probe, ack is not None)
            if ack and core.state and ack.payload.startswith(STATE_PREFIX):
                core.state.receive(ack.payload, stream.peer, is_stream=True)

        timeout = max(probe.deadline - core.now, 0.001)
        self.streams.open(probe.node.address, request, ended, timeout=timeout)

    # --- serving -----------------------------------------------------------------------------

    def _serve(self, stream: Stream, message: Result) -> None:
        match message:
            case Failure():
                self._reject(stream, message)
            case PushPull():
                self._send_local_state(stream, join=message.join)
                self.streams.close(stream)
                self._membership.merge(message, stream.peer)
            case Ping():
                if message.node in ("", self._core.name):
                    state = self._core.state
                    payload = b"" if state is None else state.summary()
                    self.streams.send(stream, encode_ack(message.sequence, payload))
                    self.streams.close(stream)
                else:
                    self.streams.fail(stream, "wrong-node", message.node)
            case UserMessage(payload) if self._core.state and payload.startswith(STATE_PREFIX):
                if response := self._core.state.receive(payload, stream.peer, is_stream=True):
                    self._send_state(stream, response)
                self.streams.close(stream)
            case UserMessage(payload):
                self.streams.close(stream)
                if not payload.startswith(STATE_PREFIX):
                    self._core.emit(MessageReceived(stream.peer, payload, reliable=True))
            case _:
                self.streams.fail(stream, "unexpected-message", type(message).__name__)


def _as_failure(result: Result) -> Failure:
    """Describe a result that is not the expected response."""
    if isinstance(result, Failure):
        return result
    if isinstance(result, ErrorReply):
        return Failure("refused", result.text)
    return Failure("unexpected-message", type(result).__name__)
