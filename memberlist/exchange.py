"""Manages the streams that carry joins, push/pulls, reliable messages and fallback pings.

Each stream carries one exchange: a request and at most one response. This module owns the open
streams and their deadlines, the joins in progress, and the periodic push/pull. The driver handles
the sockets, streams.py handles the encoding, and membership.py merges a peer's state.

Source: memberlist `net.go` (streams) and `state.go` (push/pull). SWIM has no streams.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial
from typing import NamedTuple

from attrs import define

from memberlist.callbacks import check_not_coroutine
from memberlist.core import Core
from memberlist.detector import Probe
from memberlist.errors import DecodeError, QueueFull
from memberlist.members import MemberTable
from memberlist.membership import Membership
from memberlist.node import Address, Node
from memberlist.outputs import (
    JoinFinished,
    MessageDelivered,
    MessageFailed,
    MessageReceived,
    SeedOutcome,
    StreamRejected,
)
from memberlist.timers import Timer
from memberlist.transports import Messages, Sockets
from memberlist.wire.codec import encode_ack, encode_error, encode_ping
from memberlist.wire.messages import (
    STATE_PREFIX,
    Ack,
    ErrorReply,
    Ping,
    PushPull,
    StreamMessage,
    UserMessage,
)
from memberlist.wire.security import Keyring
from memberlist.wire.streams import (
    StreamDecoder,
    StreamLimits,
    compress_within_limits,
    encode_push_pull,
    encode_user_message,
    seal_stream,
)

#: The maximum number of seeds of one join that are contacted concurrently.
JOIN_CONCURRENCY = 8
#: The idle time in seconds after which an inbound stream may be evicted if there are too many
#: streams.
SILENCE_MAX = 1.0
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


class _Purpose(Enum):
    SERVE = "serve"
    PUSH_PULL = "push-pull"
    USER = "user"
    PING = "ping"
    STATE = "state"
    FETCH = "fetch"


SERVE, PUSH_PULL, USER, PING, STATE, FETCH = _Purpose


class Fetched(NamedTuple):
    """The response to `fetch_state`, the seconds to connect, and the seconds after that."""

    data: bytes
    handshake: float
    delay: float


@define
class _Fetch:
    ended: Callable[[Fetched | None], None]
    silence: float
    began_at: float
    opened_at: float = 0.0


@define(eq=False)
class _Join:
    """A join in progress.

    `outcomes[i]` is the result of contacting `seeds[i]`, or None until that attempt has finished.
    The attempts may finish in any order.

    `names` is either empty or contains the name of the expected member at each seed address. If
    names are given, each seed is pinged first, and a stream to the seed is opened only if the
    expected member responds.
    """

    number: int
    seeds: tuple[Address, ...]
    outcomes: list[SeedOutcome | None]
    names: tuple[str, ...] = ()
    started: int = 0
    finished: int = 0

    def give_up(self, reason: str) -> None:
        """Mark the seeds that have not been tried yet as failed, with `reason`.

        Attempts that are already in progress continue, and record their own outcomes.
        """
        for place in range(self.started, len(self.seeds)):
            self.outcomes[place] = SeedOutcome(self.seeds[place], False, reason)
        self.finished += len(self.seeds) - self.started
        self.started = len(self.seeds)


@define(eq=False)
class _Stream:
    """One open stream.

    Attributes:
        number: The stream's ID, which is even for an outbound stream and odd for an inbound stream.
        peer: The peer's address.
        purpose: The kind of exchange.
        decoder: Decodes the data from the peer.
        timer: Closes the stream when it times out.
        opened: Whether an outbound stream has connected. Always False for an inbound stream.
        heard_at: When the stream was created or last received data.
        join: The join that the stream belongs to, if any.
        seed: The index of the peer in `join.seeds`.
        name: The name of the recipient, if the stream carries a reliable user message.
        payload: The reliable user message to send, if any.
        probe: The failure detector's probe, if the stream carries a ping.
        fetch: The request for a piece of member state, if the stream carries one.
        within_limits: False if the frame that was sent exceeds this member's own size limits.
    """

    number: int
    peer: Address
    purpose: _Purpose
    decoder: StreamDecoder
    timer: Timer | None = None
    opened: bool = False
    heard_at: float = 0.0
    join: _Join | None = None
    seed: int = 0
    name: str = ""
    payload: bytes = b""
    probe: Probe | None = None
    fetch: _Fetch | None = None
    within_limits: bool = True


class Exchanges:
    """Manages one member's streams: joins, push/pulls, reliable messages and fallback pings."""

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        membership: Membership,
        *,
        transport: Sockets | Messages,
        keyring: Keyring | None,
        entropy: Callable[[int], bytes],
        user_state: Callable[[bool], bytes],
        ask: Callable[[str, Address, Callable[[bool], None]], bool],
        stream_ping_ended: Callable[[Probe, bool], None],
        next_answer: Callable[[Callable[[Node], None]], None],
        contacted: Callable[[Address, bool], None],
        announce: Callable[[Address], None],
    ) -> None:
        """Initialise the stream manager, with no open streams.

        Args:
            core: Clock, timers and outputs.
            table: The member table.
            membership: Merges the member lists that peers send in push/pulls.
            transport: The transport over which the streams are sent.
            keyring: The encryption keys, or None. The application may change the keys at any time.
            entropy: Returns random bytes for nonces.
            user_state: Returns the application state for a push/pull. The function's argument is
                True if the push/pull is part of a join.
            ask: A function that checks whether the member with a given name is at a given address.
                The function sends up to two pings, and passes the result to a callback. The
                function returns False if too many pings are pending.
            stream_ping_ended: Called with the result of a probe's fallback ping, which is sent over
                a stream.
            next_answer: A function that registers a one-time callback. When a member next
                acknowledges a probe, the callback is called with that member.
            contacted: Called after each attempt to contact a seed, with the seed's address and
                whether the state exchange succeeded.
            announce: Sends this member's record to a peer. Called when that peer's push/pull
                response contained a claim that this member has refuted, such as the claim that this
                member is dead.
        """
        self._core = core
        self._table = table
        self._membership = membership
        self._transport = transport
        self._keyring = keyring
        self._entropy = entropy
        self._user_state = user_state
        self._ask = ask
        self._stream_ping_ended = stream_ping_ended
        self._next_answer = next_answer
        self._contacted = contacted
        self._announce = announce
        config = core.config
        self._timeout = config.stream_timeout
        self._limits = StreamLimits(
            frame_size=config.frame_size_max,
            decompressed_size=config.stream_decompressed_max,
            nodes=config.push_pull_nodes_max,
            user_state_size=config.user_state_size_max,
            user_message_size=config.user_message_size_max,
        )
        # Ordered by idle time, longest first.
        self._streams: dict[int, _Stream] = {}
        # Seeds whose expected member is being pinged, keyed by join number and seed index.
        self._asked: dict[tuple[int, int], _Join] = {}
        # The total number of bytes that all decoders buffer. Invariant: at most
        # `streams_buffered_max`.
        self._buffered = 0
        self._accepted = 0
        self._next_opened = 2
        self._next_accepted = 1
        self._next_join = 1
        self._push_pull_timer: Timer | None = None
        self._actions: dict[_Purpose, Callable[[_Stream, StreamMessage], None]] = {
            SERVE: self._serve,
            PUSH_PULL: self._push_pull_answered,
            PING: self._ping_answered,
            USER: self._user_answered,
            STATE: self._user_answered,
            FETCH: self._fetch_answered,
        }

    # --- life --------------------------------------------------------------------------------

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

    def _push_pull_soon(self) -> None:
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

    def stop(self) -> None:
        """Close every stream and abort all joins, because this member has left the cluster."""
        for stream in list(self._streams.values()):
            if stream.join is not None:
                stream.join.give_up("left")
            self._fail(stream, "left")
        while self._asked:
            (_, place), join = self._asked.popitem()
            join.give_up("left")
            self._seed_ended(join, place, "left")

    @property
    def open_count(self) -> int:
        return len(self._streams)

    # --- application requests ----------------------------------------------------------------

    def require_room(self) -> None:
        """Check that fewer than `Config.outbound_streams_max` outbound streams are open.

        Raises:
            QueueFull: Too many outbound streams are open.
        """
        limit = self._core.config.outbound_streams_max
        if len(self._streams) - self._accepted >= limit:
            raise QueueFull("outbound streams", limit)

    def join(self, seeds: Sequence[Address], names: Sequence[str] = ()) -> int:
        """Start a push/pull with each seed; return the join's ID, which `JoinFinished` reports.

        `names`, if given, contains the name of the member that is expected at each seed address.
        Each seed is then pinged first, and is skipped unless the expected member acknowledges the
        ping.
        """
        join = _Join(self._next_join, tuple(seeds), [None] * len(seeds), tuple(names))
        self._next_join += 1
        self._begin(join)
        return join.number

    def contact(self, addresses: Sequence[Address]) -> None:
        """Start a push/pull with each of `addresses`, without emitting a `JoinFinished` event."""
        self._begin(_Join(0, tuple(addresses), [None] * len(addresses)))

    def _begin(self, join: _Join) -> None:
        for _ in range(min(JOIN_CONCURRENCY, len(join.seeds))):
            self._join_next(join)

    def message(self, node: Node, payload: bytes) -> int:
        """Send a reliable user message on a new stream, and return the stream's number."""
        stream = self._open(node.address, USER)
        stream.name, stream.payload = node.name, payload
        self._connect(stream)
        return stream.number

    def send_state(self, node: Node, payload: bytes) -> None:
        """Send member state on a new stream, if there is room. No output reports the result."""
        if sum(stream.purpose is STATE for stream in self._streams.values()) < STATE_STREAMS_MAX:
            stream = self._open(node.address, STATE)
            stream.payload = payload
            self._connect(stream)

    def fetch_state(
        self, node: Node, payload: bytes, silence: float, ended: Callable[[Fetched | None], None]
    ) -> None:
        """Request member state. `ended` gets None after an error or `silence` idle seconds."""
        timeout = min(silence, self._timeout)
        stream = self._open(node.address, FETCH, timeout)
        stream.payload, stream.fetch = payload, _Fetch(ended, silence, self._core.now)
        self._connect(stream, timeout)

    def _extend(self, stream: _Stream, fetch: _Fetch) -> None:
        at = min(self._core.now + fetch.silence, fetch.began_at + self._timeout)
        stream.timer = self._core.timers.move(stream.timer, at, self._timed_out, stream)

    def stream_ping(self, probe: Probe) -> None:
        """Ping the probed member on a stream, which times out at the probe's deadline."""
        timeout = max(probe.deadline - self._core.now, 0.001)
        stream = self._open(probe.node.address, PING, timeout)
        stream.probe = probe
        self._connect(stream, timeout)

    def push_pull_next(self) -> None:
        """Wait for the next ack of a probe, and start a push/pull with the member that sent it.

        Deviation: Go's memberlist chooses any member that it considers alive. That member may have
        just died, and a member of another cluster may now have its address. The exchange would then
        merge both clusters. An ack shows that the expected member is still at the address.
        """
        self._next_answer(self._push_pull)

    def _push_pull(self, node: Node) -> None:
        self._connect(self._open(node.address, PUSH_PULL))

    # --- opening and closing -----------------------------------------------------------------

    def _open(self, to: Address, purpose: _Purpose, timeout: float | None = None) -> _Stream:
        """Create the state of an outbound stream, without connecting yet.

        The caller sets the stream's remaining fields, and then calls `_connect`.
        """
        stream = self._new(self._next_opened, to, purpose, timeout or self._timeout)
        self._next_opened += 2
        self._core.stats.streams_opened += 1
        return stream

    def _connect(self, stream: _Stream, timeout: float | None = None) -> None:
        if self._transport.open(stream.number, stream.peer, timeout or self._timeout):
            self.opened(stream.number)

    def _new(self, number: int, peer: Address, purpose: _Purpose, timeout: float) -> _Stream:
        config = self._core.config
        decoder = StreamDecoder(
            label=config.label,
            label_check_skipped=config.label_check_skipped,
            keyring=self._keyring,
            verify_incoming=config.verify_incoming,
            reply=purpose is not SERVE,
            limits=self._limits,
        )
        stream = _Stream(number, peer, purpose, decoder, heard_at=self._core.now)
        stream.timer = self._core.timers.arm(self._core.now + timeout, self._timed_out, stream)
        self._streams[number] = stream
        return stream

    def _send(
        self, stream: _Stream, message: bytes, *, eof: bool = False, is_state: bool = False
    ) -> None:
        config = self._core.config
        encrypted = self._keyring and config.verify_outgoing
        # A frame that exceeds the limits is still sent, because the peer's limits may be higher.
        message, stream.within_limits = compress_within_limits(
            message,
            self._limits,
            # LZW on megabytes of state would stall the member.
            compression=config.compression and not is_state,
            encryption_version=config.encryption_version if encrypted else None,
        )
        data = seal_stream(
            message,
            label=config.label,
            keyring=self._keyring,
            verify_outgoing=config.verify_outgoing,
            encryption_version=config.encryption_version,
            compression=False,
            entropy=self._entropy,
            reply=stream.purpose is SERVE,
        )
        self._transport.send(stream.number, data, eof=eof)

    def _close(self, stream: _Stream) -> None:
        """Close a stream; data and events that arrive for the stream later are ignored."""
        self._forget(stream)
        self._transport.close(stream.number)

    def _forget(self, stream: _Stream) -> None:
        self._buffered -= stream.decoder.pending
        self._core.timers.cancel(stream.timer)
        del self._streams[stream.number]
        self._accepted -= stream.purpose is SERVE

    def _timed_out(self, stream: _Stream) -> None:
        self._fail(stream, "timeout")

    def _fail(self, stream: _Stream, reason: str, detail: str = "") -> None:
        """Close a stream that has failed, and report the failure.

        A failed ping is reported to the failure detector. Any other failure is emitted as an event.
        """
        self._close(stream)
        if stream.purpose is PING:
            assert stream.probe is not None
            self._stream_ping_ended(stream.probe, False)
        elif stream.purpose is USER:
            self._core.emit(MessageFailed(stream.number, stream.name, reason))
        elif stream.fetch is not None:
            stream.fetch.ended(None)
        elif stream.purpose is not STATE:
            self._core.stats.reject(reason)
            self._core.emit(StreamRejected(stream.number, stream.peer, reason, detail))
            self._joined(stream, detail or reason)

    # --- what the driver reports -------------------------------------------------------------

    def accepted(self, source: Address) -> int:
        """Accept an inbound stream and return its number.

        If `streams_max` inbound streams are already open, one stream is closed. The inbound stream
        that has been idle longest is closed if its idle time is at least `SILENCE_MAX` seconds.
        Otherwise the new stream is rejected.
        """
        number = self._next_accepted
        self._next_accepted += 2
        self._core.stats.streams_accepted += 1
        if self._accepted == self._core.config.streams_max:
            oldest = next(each for each in self._streams.values() if each.purpose is SERVE)
            if self._core.now - oldest.heard_at >= SILENCE_MAX:
                self._fail(oldest, "too-many-streams")
        self._accepted += 1
        stream = self._new(number, source, SERVE, self._core.config.stream_timeout)
        if self._accepted > self._core.config.streams_max:
            self._send(stream, encode_error("too many streams at once, try again"))
            self._fail(stream, "too-many-streams")
        return number

    def opened(self, number: int) -> None:
        """Build and send the request of a stream that has just connected.

        Building the request this late ensures that a push/pull request contains the current member
        list.
        """
        stream = self._streams.get(number)
        if stream is None or stream.opened or stream.purpose is SERVE:
            return
        stream.opened = True
        if stream.purpose is PUSH_PULL:
            self._send(stream, self._local_state(join=stream.join is not None))
        elif stream.purpose in (USER, STATE):
            message = encode_user_message(stream.payload)
            self._send(stream, message, eof=True, is_state=stream.purpose is STATE)
        elif stream.fetch is not None:
            stream.fetch.opened_at = self._core.now
            self._extend(stream, stream.fetch)
            self._send(stream, encode_user_message(stream.payload), is_state=True)
        else:
            assert stream.probe is not None
            ping = encode_ping(
                stream.probe.sequence,
                stream.probe.node.name,
                self._table.own.address,
                self._core.name,
            )
            self._send(stream, ping)

    def received(self, number: int, data: bytes) -> None:
        """Process bytes received on the stream `number`; close the stream if they are malformed."""
        stream = self._streams.get(number)
        if stream is None:
            return
        try:
            message = self._feed(stream, data)
        except DecodeError as error:
            detail = str(error)
            if stream.purpose is SERVE:
                self._send(stream, encode_error(detail))
            elif error.reason == "decrypt":
                # A response has no label header, but its encryption authenticates the label.
                detail += "; check that the peer has the same key and the same label"
            self._fail(stream, error.reason, detail)
            return
        if message is None:
            stream.heard_at = self._core.now
            self._streams[number] = self._streams.pop(number)
            if stream.fetch is not None:
                self._extend(stream, stream.fetch)
        else:
            refused = stream.decoder.refused
            if refused:
                detail = f"invalid member records skipped in a push/pull message: {refused}"
                self._core.reject(stream.peer, stream.decoder.refusal, detail)
            self._actions[stream.purpose](stream, message)

    def _feed(self, stream: _Stream, data: bytes) -> StreamMessage | None:
        """Pass bytes to a stream's decoder; raise if `streams_buffered_max` is exceeded."""
        self._buffered -= stream.decoder.pending
        message = stream.decoder.feed(data)
        self._buffered += stream.decoder.pending
        if self._buffered > self._core.config.streams_buffered_max:
            raise DecodeError(
                "too-large", "the data buffered for all streams exceeds streams_buffered_max"
            )
        return message

    def closed(self, number: int, error: str = "") -> None:
        """Handle the end of a stream.

        If this member opened the stream to send a reliable user message, and the connection was
        established, emit `MessageDelivered`. Otherwise, the stream's exchange (such as a push/pull)
        fails.

        Over TCP, a reliable message whose frame exceeds this member's size limits also fails. A
        peer with the same limits closes the connection before reading the whole frame, and the
        resulting connection reset can discard the peer's error response.
        """
        stream = self._streams.get(number)
        if stream is None:
            return
        if stream.purpose is not USER or not stream.opened:
            self._fail(stream, "closed" if stream.opened or number % 2 else "unreachable", error)
        elif not stream.within_limits and isinstance(self._transport, Sockets):
            self._fail(stream, "too-large")
        else:
            self._close(stream)
            self._core.emit(MessageDelivered(stream.number, stream.name))

    # --- serving -----------------------------------------------------------------------------

    def _serve(self, stream: _Stream, message: StreamMessage) -> None:
        match message:
            case PushPull():
                self._send(stream, self._local_state(join=message.join))
                self._close(stream)
                self._membership.merge(message, stream.peer)
            case Ping():
                if message.node in ("", self._core.name):
                    state = self._core.state
                    payload = b"" if state is None else state.summary()
                    self._send(stream, encode_ack(message.sequence, payload))
                    self._close(stream)
                else:
                    self._fail(stream, "wrong-node", message.node)
            case UserMessage(payload) if self._core.state and payload.startswith(STATE_PREFIX):
                if response := self._core.state.receive(payload, stream.peer, is_stream=True):
                    self._send(stream, encode_user_message(response), is_state=True)
                self._close(stream)
            case UserMessage(payload):
                self._close(stream)
                if not payload.startswith(STATE_PREFIX):
                    self._core.emit(MessageReceived(stream.peer, payload, reliable=True))
            case _:
                self._fail(stream, "unexpected-message", type(message).__name__)

    # --- responses on outbound streams -------------------------------------------------------

    def _push_pull_answered(self, stream: _Stream, message: StreamMessage) -> None:
        match message:
            case PushPull():
                self._close(stream)
                incarnation = self._table.own.incarnation
                try:
                    reason = self._membership.merge(message, stream.peer)
                except BaseException as error:  # from `accept` or `accept_merge`
                    self._joined(stream, f"the merge raised {error!r}")
                    raise
                if self._table.own.incarnation != incarnation:
                    self._announce(stream.peer)
                self._joined(stream, reason or "")
            case ErrorReply():
                self._fail(stream, "refused", message.text)
            case _:
                self._fail(stream, "unexpected-message", type(message).__name__)

    def _ping_answered(self, stream: _Stream, message: StreamMessage) -> None:
        assert stream.probe is not None
        self._close(stream)
        ack = message if isinstance(message, Ack) else None
        answered = ack is not None and ack.sequence == stream.probe.sequence
        self._stream_ping_ended(stream.probe, answered)
        if ack and answered and self._core.state and ack.payload.startswith(STATE_PREFIX):
            self._core.state.receive(ack.payload, stream.peer, is_stream=True)

    def _fetch_answered(self, stream: _Stream, message: StreamMessage) -> None:
        fetch = stream.fetch
        assert fetch is not None
        self._close(stream)
        times = fetch.opened_at - fetch.began_at, self._core.now - fetch.opened_at
        fetch.ended(Fetched(message.payload, *times) if isinstance(message, UserMessage) else None)

    def _user_answered(self, stream: _Stream, message: StreamMessage) -> None:
        reason = message.text if isinstance(message, ErrorReply) else "unexpected-message"
        self._fail(stream, reason)

    def _local_state(self, *, join: bool) -> bytes:
        """Return a push/pull message with the member table and the application state.

        Application state that exceeds `user_state_size_max` is omitted.
        """
        state = self._user_state(join)
        check_not_coroutine(state, "user_state")
        if len(state) > self._core.config.user_state_size_max:
            self._core.stats.reject("user-state-too-large")
            state = b""
        return encode_push_pull(join, self._table, state)

    # --- joins -------------------------------------------------------------------------------

    def _join_next(self, join: _Join) -> None:
        place = join.started
        if place == len(join.seeds):
            return
        join.started += 1
        if not join.names:
            self._contact_seed(join, place)
            return
        self._asked[join.number, place] = join
        ended = partial(self._seed_answered, join, place)
        if not self._ask(join.names[place], join.seeds[place], ended):
            join.give_up("too-many-pings")
            ended(False)

    def _seed_answered(self, join: _Join, place: int, answered: bool) -> None:
        """Handle the result of pinging a seed.

        If the seed acknowledged the ping, start a push/pull with the seed. Otherwise, record the
        seed as unreachable.
        """
        del self._asked[join.number, place]
        if answered:
            self._contact_seed(join, place)
        else:
            self._seed_ended(join, place, "unreachable")

    def _contact_seed(self, join: _Join, place: int) -> None:
        stream = self._open(join.seeds[place], PUSH_PULL)
        stream.join, stream.seed = join, place
        self._connect(stream)

    def _joined(self, stream: _Stream, reason: str) -> None:
        """If `stream` is part of a join, record whether the exchange with that seed succeeded.

        `reason` describes the failure, and is "" for success.
        """
        if stream.join is not None:
            self._seed_ended(stream.join, stream.seed, reason)

    def _seed_ended(self, join: _Join, place: int, reason: str) -> None:
        seed = join.seeds[place]
        self._contacted(seed, not reason)
        join.outcomes[place] = SeedOutcome(seed, not reason, reason)
        join.finished += 1
        if join.finished < len(join.seeds):
            self._join_next(join)
        elif join.number:
            outcomes = tuple(outcome for outcome in join.outcomes if outcome is not None)
            contacted = sum(outcome.joined for outcome in outcomes)
            self._core.emit(JoinFinished(join.number, contacted, outcomes))
            if contacted:
                self._push_pull_soon()

    # --- periodic push/pull ------------------------------------------------------------------

    def _push_pull_tick(self, _: object) -> None:
        self._arm_push_pull(push_pull_scale(self._core.config.push_pull_interval, len(self._table)))
        self.push_pull_next()

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        serving = [stream for stream in self._streams.values() if stream.purpose is SERVE]
        assert len(serving) == self._accepted <= self._core.config.streams_max
        assert all(stream.timer is not None for stream in self._streams.values())
        held = sum(stream.decoder.pending for stream in self._streams.values())
        assert held == self._buffered <= self._core.config.streams_buffered_max
