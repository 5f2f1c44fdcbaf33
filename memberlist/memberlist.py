"""The `Memberlist` state machine: one member of a cluster, without sockets, clock or threads.

This module contains the state machine's public methods, which validate their arguments and delegate
to other modules. The protocol rules are in membership.py (member states), detector.py (probes),
dissemination.py (gossip), exchange.py (streams), joins.py (joins) and healing.py (lost members).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from os import urandom
from random import Random
from typing import Any, NoReturn

from attrs import asdict

from memberlist.arguments import (
    check_address,
    check_bytes,
    check_name,
    check_names,
    check_peer,
    check_random,
    check_seed,
    check_seeds,
    check_source,
    check_text,
    check_time,
    check_timeout,
    check_transport,
    check_type,
)
from memberlist.callbacks import check_plain
from memberlist.config import Config
from memberlist.core import Core
from memberlist.detector import FailureDetector, Probe
from memberlist.dissemination import Dissemination
from memberlist.dump import dump_members, dump_suspicions
from memberlist.errors import DecodeError, NotRunning, PayloadTooLarge, UnknownMember
from memberlist.exchange import Exchanges
from memberlist.healing import Healer
from memberlist.inbox import Inbox
from memberlist.joins import Joins
from memberlist.members import MemberTable
from memberlist.membership import Membership
from memberlist.node import INCARNATION_MAX, SUSPECT, Address, Node, is_resolved
from memberlist.outputs import MemberlistLeft, Output
from memberlist.rosters import NOBODY, Roster
from memberlist.stats import Stats
from memberlist.timers import Timer
from memberlist.transports import Messages, Sockets
from memberlist.wire.codec import encode_alive, encode_user
from memberlist.wire.packet import PacketCodec, PacketLimits
from memberlist.wire.security import Keyring

_ACK_SIZE = 32  # maximum size of an ack, excluding its payload
_NO_ADDRESS = "this member has no address: pass incoming data to `receive_message`"


def _accept_all(_: object) -> bool:
    return True


def _no_state(_: bool) -> bytes:
    return b""


def _packet_codec(
    config: Config, keyring: Keyring | None, entropy: Callable[[int], bytes]
) -> PacketCodec:
    return PacketCodec(
        label=config.label,
        label_check_skipped=config.label_check_skipped,
        keyring=keyring,
        verify_incoming=config.verify_incoming,
        verify_outgoing=config.verify_outgoing,
        encryption_version=config.encryption_version,
        compression=config.compression,
        compression_size_min=config.compression_size_min,
        entropy=entropy,
        limits=PacketLimits(
            parts=config.parts_max,
            depth=config.nesting_max,
            decompressed_size=config.packet_decompressed_max,
        ),
    )


class Memberlist:
    """One member's state machine; the caller supplies network data and time, and performs the I/O.

    The input methods, such as `receive_datagram`, `handle_timeout` and `join`, take the caller's
    monotonic time in seconds as their last positional argument. These methods queue outputs, which
    `poll` returns one by one. An output is either an event or an effect. An effect is an I/O
    operation that the caller must perform. Options are keyword arguments.

    Examples:
        >>> from random import Random
        >>> member = Memberlist("a", ("10.0.0.1", 7946), rng=Random(), now=0.0)
        >>> request = member.join([("10.0.0.2", 7946)], 0.0)
        >>> output = member.poll()
        >>> type(output).__name__, output.to  # the caller opens this connection
        ('OpenStream', ('10.0.0.2', 7946))
        >>> member.stream_opened(output.stream, 0.1)
        >>> type(member.poll()).__name__  # the caller sends this output's bytes
        'SendStream'

    Args:
        name: The member's name, which must be unique in the cluster and 1 to 512 bytes of UTF-8.
            The `serfevents` package allows at most 128 bytes.
        address: The IP and port at which peers reach this member by UDP and TCP. Pass None for a
            transport that delivers messages to named peers. With such a transport, the member
            requests I/O only through `SendMessage`, and receives data only through
            `receive_message`. Each member's address is then `(name, 0)`, there is no TCP probe, and
            `config.allowed_networks` raises `ValueError`.
        config: The settings; the default equals `Config.lan()`.
        rng: The only source of randomness in the protocol: `Random()` in production, a seeded
            generator in tests. The member takes one number from `rng`, and seeds a private
            generator with that number, the member's name and `now`. Two members, or two starts of
            one, therefore make different random choices even if `rng` has the same seed.
        now: The current time.
        meta: The application's metadata, at most `config.meta_size_max` bytes.
        incarnation: The highest incarnation that this member used before a restart, if known. The
            member starts with `incarnation` + 1, capped at the maximum, so that its new record
            overrides its records from before the restart.
        keyring: The gossip encryption keys; you may change them at any time. While the keyring is
            empty, nothing is encrypted.
        entropy: Returns random bytes for nonces. The default is the operating system's generator.
        user_state: Returns the application state for a push/pull; its argument is True for a join.
            A result over `config.user_state_size_max` is omitted, with `PacketRejected`. A peer's
            oversized state fails the exchange, with `StreamRejected`.
        accept: Called with each alive record that would add or update another member. Return False
            to reject the record.
        accept_merge: Called with the peer's member records during a join, whichever side is
            joining. Return False to discard those records. To keep a member out, use `accept`,
            which also sees gossip.
        stream_ping: Returns whether a member may be pinged over TCP; used only if
            `config.stream_pings` is set.
        known: Members to treat as alive at the start, for example from a snapshot. Records whose
            state is not `ALIVE` are ignored. If some of these members are no longer running, the
            failure detector declares them dead. To save RAM, pass the same `Roster` to several
            state machines; they share its records.

    Raises:
        ValueError, TypeError: An argument is out of range or has the wrong type.
        PayloadTooLarge: `meta` is too large, or the name and `meta` would not fit a packet.
    """

    def __init__(
        self,
        name: str,
        address: Address | None,
        config: Config = Config(),  # noqa: B008 - frozen
        *,
        rng: Random,
        now: float,
        meta: bytes = b"",
        incarnation: int = 0,
        keyring: Keyring | None = None,
        entropy: Callable[[int], bytes] = urandom,
        user_state: Callable[[bool], bytes] = _no_state,
        accept: Callable[[Node], bool] = _accept_all,
        accept_merge: Callable[[list[Node]], bool] = _accept_all,
        stream_ping: Callable[[Node], bool] = _accept_all,
        known: Iterable[Node] = NOBODY,
    ) -> None:
        check_plain(entropy, "entropy")
        check_plain(user_state, "user_state")
        check_plain(accept, "accept")
        check_plain(accept_merge, "accept_merge")
        check_plain(stream_ping, "stream_ping")
        check_type(config, Config, "config")
        check_type(incarnation, int, "incarnation")
        check_type(known, Iterable, "known")
        if keyring is not None:
            check_type(keyring, Keyring, "keyring")
        if not 0 <= incarnation <= INCARNATION_MAX:
            raise ValueError(
                f"incarnation must be within [0, {INCARNATION_MAX}], not {incarnation}"
            )
        newest = min(incarnation + 1, INCARNATION_MAX)
        check_name(name)
        by_name = address is None or address == (name, 0)
        own_address = (name, 0) if address is None or by_name else check_address(address)
        own = Node(name, own_address, meta, config.versions, newest)
        check_random(rng)
        stream = Random(0)  # Seeded below, after all arguments have been validated.
        self._core = Core(name, config, stream, check_time(now))
        self._advance = self._core.advance
        known = known or NOBODY  # Creating a `Roster` is expensive, even an empty one.
        roster = known if isinstance(known, Roster) else Roster(known)
        check_transport(own, config, roster)
        self._table = MemberTable(own, roster, stream)
        self._messages = Messages(self._core) if by_name else None
        self._transport = self._messages or Sockets(self._core)
        self._check_peer: Callable[[Any], Address] = check_peer if by_name else check_seed
        self._keyring = keyring
        self._packets = packets = _packet_codec(config, keyring, entropy)
        self._news = Dissemination(self._core, self._table, packets, self._transport)
        self._check_meta(meta)
        # A restart may repeat the seed, but must not repeat the IDs of its requests.
        stream.seed(f"{rng.getrandbits(64):x} {name}" + (f" {float(now)}" if now else ""))
        self._wire(packets, keyring, entropy, user_state, accept, accept_merge, stream_ping)
        self._over = False
        self._leave_timer: Timer | None = None
        self._news.announce_alive(own)
        self._start()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}: {self._summary()}>"

    def _summary(self) -> str:
        """Describe the state for a `repr`. It reads only single fields, so any thread may call."""
        state = "left" if self._over else "leaving" if self._core.leaving else "alive"
        return f"{state}, known members: {len(self._table)}"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Memberlist cannot be copied or pickled")

    def _wire(
        self,
        packets: PacketCodec,
        keyring: Keyring | None,
        entropy: Callable[[int], bytes],
        user_state: Callable[[bool], bytes],
        accept: Callable[[Node], bool],
        accept_merge: Callable[[list[Node]], bool],
        stream_ping: Callable[[Node], bool],
    ) -> None:
        """Create the protocol's components, such as the failure detector, and connect them."""
        core, table, news = self._core, self._table, self._news
        self._membership = Membership(
            core,
            table,
            news,
            accept=accept,
            accept_merge=accept_merge,
            ask=self._ask_twice,
            forgotten=self._forgotten,
        )
        self._detector = FailureDetector(
            core, table, news, self._membership, self._open_stream_ping, stream_ping
        )
        self._exchanges = Exchanges(
            core,
            table,
            self._membership,
            self._detector,
            transport=self._transport,
            keyring=keyring,
            entropy=entropy,
            user_state=user_state,
            announce=self._announce_to,
        )
        self._streams = self._exchanges.streams
        self._joins = Joins(core, self._exchanges, ask=self._ask_twice, contacted=self._contacted)
        self._healer = Healer(core, table, ask=self._ask_once, contact=self._joins.contact)
        self._handlers = Inbox(core, packets, self._membership, self._detector).handlers

    # --- queries -----------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """This member's name."""
        return self._core.name

    @property
    def config(self) -> Config:
        """This member's configuration."""
        return self._core.config

    @property
    def node(self) -> Node:
        """This member's own `Node`: its name, address, metadata, incarnation and state."""
        return self._table.own

    @property
    def incarnation(self) -> int:
        """This member's incarnation; save it and pass it to the constructor after a restart."""
        return self._table.own.incarnation

    @property
    def members(self) -> tuple[Node, ...]:
        """The members that are alive or suspect, in a deterministic order. O(n).

        The result includes this member, unless this member is leaving or has left.
        """
        return tuple(node for node in self._table if node.state <= SUSPECT)

    @property
    def nodes(self) -> tuple[Node, ...]:
        """All members in the table, including members that are dead or have left. O(n)."""
        return tuple(self._table)

    def member(self, name: str) -> Node | None:
        """Return the member `name`, even if it is dead or has left; None if it is unknown. O(1)."""
        return self._table.get(check_text(name, "name"))

    @property
    def has_key(self) -> bool:
        """Whether this member has an encryption key."""
        return self._keyring is not None and bool(self._keyring.keys)

    @property
    def health(self) -> int:
        """The local health score: 0 is healthy, and `config.awareness_max` - 1 is the worst."""
        return self._core.awareness.score

    @property
    def stats(self) -> Stats:
        """The state machine's counters. Do not modify the returned object."""
        return self._core.stats

    @property
    def is_disputed(self) -> bool:
        """Whether this member is checking if another process is using this member's name.

        The check starts when a message announces this member's name with a different address. This
        member then pings that address.
        """
        return self._membership.is_disputed

    @property
    def is_leaving(self) -> bool:
        """Whether `leave` was called without a later `rejoin`."""
        return self._core.leaving

    @property
    def is_over(self) -> bool:
        """Whether this member has finished leaving.

        A member that has left ignores network inputs and timeouts, and calls such as `join`,
        `broadcast` and `message` raise `NotRunning`. Call `rejoin` to resume normal operation.
        """
        return self._over

    def dump(self) -> dict[str, Any]:
        """Return a summary of the state as plain values, for a bug report. O(n)."""
        return {
            "name": self.name,
            "now": self._core.now,
            "incarnation": self.incarnation,
            "health": self.health,
            "leaving": self.is_leaving,
            "over": self.is_over,
            "next_timeout": self.next_timeout(),
            "timers": len(self._core.timers),
            "pings_waiting": self._detector.pending,
            "streams_open": len(self._streams),
            "membership_queue": self._news.membership_count,
            "user_queue": self._news.user_count,
            "remembered": list(self._healer.remembered),
            "members": dump_members(self._table),
            "suspicions": dump_suspicions(self._membership.suspicions),
            "stats": asdict(self.stats),
        }

    def check_invariants(self) -> None:
        """Assert the invariants; for tests and simulations. O(n)."""
        self._core.timers.check_invariants()
        self._table.check_invariants()
        self._news.check_invariants()
        self._membership.check_invariants()
        self._detector.check_invariants()
        self._streams.check_invariants()
        if self._messages is not None:
            self._messages.check_invariants()
        if self._core.state is not None:
            self._core.state.check_invariants()
        assert not self._over or self.next_timeout() is None

    # --- outputs and time --------------------------------------------------------------------

    def poll(self) -> Output | None:
        """Remove and return the oldest pending output, or return None if there is none.

        Polling does not change the protocol state.
        """
        outputs = self._core.outputs
        return outputs.popleft() if outputs else None

    def next_timeout(self) -> float | None:
        """Return when `handle_timeout` must be called, or None if no timer is set."""
        return self._core.timers.next()

    def handle_timeout(self, now: float) -> None:
        """Fire the timers that are due at `now`; an early call does nothing.

        However late the call is, a periodic timer fires only once.
        """
        core = self._core
        core.advance(now)
        if self._over:
            return
        if not core.timers.fire(core.now) or not core.leaving or self._over:
            return
        if self._news.leave_sent or not self._table.has_live_peer:
            self._finish(told=True)

    # --- inputs from the network -------------------------------------------------------------

    def receive_datagram(self, data: bytes, source: Address, now: float) -> None:
        """Process one UDP packet, which may contain any bytes.

        Outputs: an ack if the packet contains a ping for this member, events for the accepted
        updates, and `PacketRejected` for malformed data.

        Raises:
            TypeError: `data` is not `bytes`, or `source` is not a tuple.
            ValueError: `now` is NaN or too large, or this member has no address.
        """
        if self._messages is not None:
            raise ValueError(_NO_ADDRESS)
        if type(data) is not bytes:
            raise TypeError(f"data must be bytes, not {type(data).__name__}")
        if type(source) is not tuple:
            check_source(source)
        core = self._core
        if type(now) is not float or not now <= core.now:
            core.advance(now)
        if not self._over:
            self._receive_packet(data, source)

    def receive_message(self, data: bytes, now: float) -> None:
        """Process a received message: the `data` of another member's `SendMessage` output.

        Malformed bytes do not raise an exception.

        Raises:
            TypeError: `data` is not `bytes`.
            ValueError: This member communicates over UDP and TCP. This method is for a member
                created with `address=None`.
        """
        if self._messages is None:
            raise ValueError(
                "this member uses UDP and TCP: `receive_message` needs a member created with "
                "address=None"
            )
        check_bytes(data, "data")
        self._advance(now)
        if not self._over:
            self._messages.receive(data, self._receive_packet, self._streams)

    def _receive_packet(self, data: bytes, source: Address) -> None:
        core = self._core
        stats = core.stats
        stats.packets_received += 1
        stats.bytes_received += len(data)
        try:
            message = self._packets.open(data)
            handler = self._handlers.get(message[0])
            if handler is None:
                core.reject(source, "unknown-type", str(message[0]))
            else:
                handler(message, source)
        except DecodeError as error:
            core.reject(source, error.reason, str(error))

    def stream_accepted(self, source: Address, now: float) -> int:
        """Accept a TCP stream that another member opened to this member.

        Returns:
            An odd number that identifies the stream. After this member has left, the result is -1,
            and the caller must close the connection.
        """
        if self._messages is not None:
            raise ValueError(_NO_ADDRESS)
        check_source(source)
        self._advance(now)
        if self._over:
            return -1
        return self._streams.accepted(source)

    def stream_opened(self, stream: int, now: float) -> None:
        """Record that an outbound stream is connected; emit `SendStream` to send the request."""
        self._advance(now)
        self._streams.opened(stream)

    def stream_received(self, stream: int, data: bytes, now: float) -> None:
        """Process the next bytes received on a stream; `data` need not be a whole message.

        Raises:
            TypeError: `data` is not `bytes`.
        """
        if type(data) is not bytes:
            raise TypeError(f"data must be bytes, not {type(data).__name__}")
        self._advance(now)
        self._streams.received(stream, data)

    def stream_closed(self, stream: int, now: float, *, error: str = "") -> None:
        """Record that a stream ended: the peer's EOF, a reset, or a failed connect.

        `error` may say why, for example that the host name does not resolve. It becomes the
        `detail` of `StreamRejected`, and the seed's `reason` in `JoinFinished`.
        """
        check_type(error, str, "error")
        self._advance(now)
        self._streams.closed(stream, error)

    # --- inputs from the application ---------------------------------------------------------

    def join(
        self,
        seeds: Sequence[Address] | Sequence[str],
        now: float,
        *,
        names: Sequence[str] = (),
        remember: bool = True,
    ) -> int:
        """Join a cluster by exchanging member lists with each seed; return the join's ID.

        Outputs: I/O requests such as `OpenStream`, events for the newly discovered members, and
        finally `JoinFinished`.

        Args:
            seeds: The addresses to contact. An address may contain a host name, which the caller
                must resolve when it opens the stream. If this member was created without an
                address, and therefore reaches its peers by name, pass member names instead.
            now: The current time.
            names: The expected member name at each seed, for example from a snapshot. Each seed is
                first sent a ping that contains the expected name, and only a member with that name
                responds. A seed that does not respond is skipped, because another cluster may now
                use that address.
            remember: Whether to remember the seeds, and retry them periodically to heal a
                partition. A seed is retried until it has been joined, or has failed for
                `config.remembered_time`. A host name, which can resolve to new members, is also
                retried after a join, and a member without live peers retries all its seeds. If
                `names` is given, each seed is remembered as a member with that name, not just as an
                address.

        Raises:
            ValueError: `seeds` is empty or contains an invalid address. If `names` is given, the
                error is also raised when `names` and `seeds` differ in length, or a seed contains a
                host name.
            QueueFull: `config.outbound_streams_max` streams are in progress already.
            NotRunning: This member is leaving or has left.
        """
        self._require_running()
        seeds = check_seeds(seeds, self._check_peer)
        names = check_names(names, seeds)
        self._streams.require_room()
        self._advance(now)
        if remember and names:
            for name, address in zip(names, seeds, strict=True):
                self._healer.remember(name, address)
        elif remember:
            self._healer.add_seeds(seeds)
        return self._joins.join(seeds, names)

    def leave(self, now: float, *, timeout: float = 5.0) -> None:
        """Announce that this member is leaving.

        `MemberlistLeft` is emitted once the announcement has been gossiped or `timeout` has
        expired. If there is no other member to notify, `MemberlistLeft` is emitted immediately. A
        second call changes nothing.

        Args:
            now: The current time.
            timeout: Maximum time to gossip the leave, in seconds; must be positive.
        """
        check_timeout(timeout)
        self._advance(now)
        if self._core.leaving:
            return
        self._membership.leave()
        if not self._table.has_live_peer:
            self._finish(told=True)
            return
        at = self._core.now + timeout
        self._leave_timer = self._core.timers.arm(at, self._leave_timed_out)

    def rejoin(self, now: float) -> None:
        """Rejoin the cluster after a `leave`, or cancel a leave in progress.

        This member gossips a higher incarnation number to the members that it knew before the
        leave. This member also starts a push/pull exchange with one of those members. Also call
        `join` if those members may no longer be running.

        Raises:
            ValueError: This member has not left and is not leaving.
        """
        if not self._core.leaving:
            raise ValueError("this member has not left: call `rejoin` only after `leave`")
        self._advance(now)
        core = self._core
        core.leaving = False
        core.timers.cancel(self._leave_timer)
        self._news.leave_sent = False
        self._membership.renew(self.node.meta, min(self.incarnation + 1, INCARNATION_MAX))
        if self._over:
            self._over = False
            self._start()
        self._exchanges.push_pull_next()

    def forget(self, name: str, now: float) -> bool:
        """Forget a member that is dead or has left, and stop trying to contact it.

        A `join` seed at the member's address is forgotten too. The call affects only the local
        table, so repeat it on every member that should forget the name.

        Outputs: `MemberForgotten`, if the member was in the table.

        Returns:
            Whether the member was forgotten. The result is False for an unknown member. It is also
            False for an alive or suspect member, because a later push/pull would add that member
            again.
        """
        check_text(name, "name")
        self._advance(now)
        node = self._table.get(name)
        if node is not None and (node.state <= SUSPECT or name == self.name):
            return False
        known = self._membership.forget(name)
        return self._healer.forget(name, None if node is None else node.address) or known

    def look_for(self, name: str, address: Address, now: float) -> None:
        """Ping the member `name` at `address`, and exchange member lists if it responds.

        Unless healing is disabled, this member automatically keeps trying to contact up to
        `config.remembered_max` dead members for `config.remembered_time` seconds. Use this method
        to contact any other member, or to make an attempt immediately. If a member with a different
        name now has `address`, that member receives one ping and no state is exchanged. This member
        therefore does not accidentally join another cluster that has reused the address.

        Raises:
            ValueError: `name` or `address` is invalid, or `address` contains a host name.
            NotRunning: This member is leaving or has left.
        """
        self._require_running()
        check_name(name)
        address = self._check_peer(address)
        if not is_resolved(address):
            raise ValueError(
                f"{address[0]!r} is not an IP address: resolve the host name first, or pass it to "
                "`join`"
            )
        self._advance(now)
        self._healer.look_for(name, address)

    def update_meta(self, meta: bytes, now: float) -> None:
        """Replace this member's metadata, and gossip the change with a higher incarnation.

        Raises:
            PayloadTooLarge: `meta` exceeds `config.meta_size_max`, or does not fit in a packet.
            NotRunning: This member is leaving or has left.
        """
        self._require_running()
        self._check_meta(meta)
        self._advance(now)
        self._membership.renew(meta, min(self.incarnation + 1, INCARNATION_MAX))

    def update_address(self, address: Address, now: float) -> None:
        """Change this member's advertised address, and gossip it with a higher incarnation.

        The caller must already be listening on the new address. This member keeps its records of
        the other members, and its active suspicions. Other members first ping the old address, and
        accept the new address if no response arrives within twice `config.probe_timeout`. If the
        old address still responds, the other members report a `NameConflict` until this member
        notifies them of the move. This member sends the notification automatically.

        By default, HashiCorp's memberlist accepts a known member's new address only after that
        member has left. In a cluster with Serf or Consul agents, therefore, call `leave`, wait for
        `MemberlistLeft`, then call this method and `rejoin`.

        Raises:
            ValueError: `address` is not a valid `(ip, port)` pair, its IP is unspecified
                (such as `0.0.0.0`), or this member uses a transport that addresses members by name
                instead of by IP address.
            PayloadTooLarge: The metadata would not fit a packet together with the longer address.
        """
        if self._messages is not None:
            raise ValueError("this member is addressed by name, and cannot announce an address")
        address = check_address(address)
        self._check_meta(self.node.meta, address)
        self._advance(now)
        self._detector.set_address(address)
        self._membership.move(address, min(self.incarnation + 1, INCARNATION_MAX))
        self._exchanges.push_pull_next()

    def update_ping_payload(self, payload: bytes, now: float) -> None:
        """Attach `payload`, such as a network coordinate, to this member's future acks.

        Acks over TCP, and acks that this member relays for an indirect ping, carry no payload.

        Raises:
            PayloadTooLarge: An ack with `payload` would not fit a packet.
        """
        limit = self._news.message_size_max - _ACK_SIZE
        if len(check_bytes(payload, "payload")) > limit:
            raise PayloadTooLarge(len(payload), limit)
        self._advance(now)
        self._detector.set_payload(payload)

    def broadcast(
        self,
        payload: bytes,
        now: float,
        *,
        key: str | None = None,
        priority: int = 0,
        to_all: bool = False,
    ) -> int:
        """Gossip a payload to randomly chosen members, and return the broadcast's ID.

        Outputs: one `BroadcastFinished`. Each receiver emits `MessageReceived`, possibly more than
        once. As in HashiCorp's memberlist, receivers do not forward the payload automatically. To
        spread the payload to all members, the receiving application must detect duplicates, and
        must forward each new payload by calling `broadcast`.

        Args:
            payload: The data, which must fit in a packet together with its headers.
            now: The current time.
            key: A later broadcast with the same key and priority supersedes this one.
            priority: 0 to 9. Each priority has its own queue, and higher priorities are sent first.
                The lower ones share a quarter of the packets, so that none starves.
            to_all: Among up to 32 live members, also send one copy to each peer that gossip has
                not sent it to. Set it for a broadcast that this member starts.
                The copies have a budget, and can follow `BroadcastFinished`.

        Raises:
            PayloadTooLarge: `payload` doesn't fit a packet.
            QueueFull: `config.user_broadcasts_max` broadcasts of this priority are already queued,
                and this broadcast supersedes none of them.
            NotRunning: This member has left.
        """
        if self._over:
            raise NotRunning("this member has left")
        if not isinstance(priority, int) or not 0 <= priority <= 9:
            raise ValueError(f"priority must be a number from 0 to 9, not {priority!r}")
        if key is not None:
            check_text(key, "key")
        self._news.check_broadcast(check_bytes(payload, "payload"), key, priority)
        self._advance(now)
        return self._news.broadcast(payload, key, priority, to_all=to_all)

    def cancel_broadcast(self, number: int, now: float) -> bool:
        """Stop gossiping a broadcast; return whether it was still queued.

        Outputs: `BroadcastFinished` with the outcome `DROPPED`, if the broadcast was still queued.
        """
        check_type(number, int, "number")
        self._advance(now)
        return self._news.cancel(number)

    def message(
        self, to: str | Address, payload: bytes, now: float, *, reliable: bool = False
    ) -> int:
        """Send a payload to one member.

        Outputs: one `MessageDelivered` or `MessageFailed` if the message is reliable.

        Args:
            to: A member's name. A best-effort message (`reliable=False`) may instead be sent to an
                address, which need not belong to a known member. Do not pass a host name, because
                the driver would block while it resolves the name.
            payload: The data. A best-effort payload must fit in a packet, and a reliable payload
                must not exceed `config.user_message_size_max`.
            now: The current time.
            reliable: Whether to send the message over a stream (TCP) instead of in a datagram.

        Returns:
            A number that identifies the message in `MessageDelivered` or `MessageFailed`. The
            number is 0 for a best-effort message, because neither output is emitted for such a
            message.

        Raises:
            UnknownMember: No alive or suspect member has this name.
            PayloadTooLarge: `payload` is too large for a packet, or for a stream if `reliable`.
            QueueFull: The message is reliable, and `config.outbound_streams_max` streams are in
                progress.
            NotRunning: This member has left.
        """
        if self._over:
            raise NotRunning("this member has left")
        check_bytes(payload, "payload")
        limit = self._core.config.user_message_size_max if reliable else self._news.room - 1
        if len(payload) > limit:
            raise PayloadTooLarge(len(payload), limit)
        node: Node | None = None
        if isinstance(to, str):
            node = self._reachable(to)
            to = node.address
        else:
            to = self._check_peer(to)
        if not reliable:
            self._advance(now)
            self._news.send_plain(to, encode_user(payload), node)
            return 0
        if node is None:
            raise ValueError("a reliable message must be addressed by member name")
        self._streams.require_room()
        self._advance(now)
        return self._exchanges.message(node, payload)

    def ping(self, name: str, now: float) -> int:
        """Ping a member once and return the ping's number.

        Outputs: one `PingCompleted` or `PingFailed`. The ping's outcome affects neither the health
        score nor any member's state.

        Raises:
            UnknownMember: No alive or suspect member has this name.
            QueueFull: `config.pending_pings_max` pings are already pending.
            NotRunning: This member has left.
        """
        if self._over:
            raise NotRunning("this member has left")
        node = self._reachable(name)
        self._detector.require_room()
        self._advance(now)
        return self._detector.ping(node)

    # --- internals ---------------------------------------------------------------------------

    def _start(self) -> None:
        self._detector.start()
        self._exchanges.start()
        self._healer.wake()
        self._news.wake()
        if self._core.state is not None:
            self._core.state.start()

    # Callbacks for components that are created before the component that they call.

    def _ask_twice(self, name: str, address: Address, ended: Callable[[bool], None]) -> bool:
        return self._detector.ask(name, address, ended, tries=2)

    def _ask_once(self, name: str, address: Address, answered: Callable[[], None]) -> None:
        self._detector.ask(name, address, lambda yes: answered() if yes else None, tries=1)

    def _contacted(self, address: Address, reached: bool) -> None:
        self._healer.contacted(address, reached=reached)

    def _forgotten(self, node: Node) -> None:
        self._healer.remember(node.name, node.address)

    def _open_stream_ping(self, probe: Probe) -> None:
        self._exchanges.stream_ping(probe)

    def _announce_to(self, to: Address) -> None:
        # Datagrams are sent only to IP addresses, and only the driver can resolve a seed's host
        # name.
        if is_resolved(to):
            self._news.send_plain(to, self._membership.own_message())

    def _leave_timed_out(self, _: object) -> None:
        self._finish(told=self._news.leave_sent)

    def _finish(self, *, told: bool) -> None:
        """Complete the leave: stop all protocol activity, and emit `MemberlistLeft`."""
        self._over = True
        if self._core.state is not None:
            self._core.state.stop()
        self._joins.stop()
        self._streams.stop()
        self._detector.stop()
        self._news.stop()
        self._membership.stop()
        self._healer.stop()
        if self._core.state is not None:
            self._core.state.prune()
        self._core.timers.clear()
        self._core.emit(MemberlistLeft(told))

    def _require_running(self) -> None:
        if self._core.leaving:
            raise NotRunning("this member has left, or is leaving")

    def _reachable(self, name: str) -> Node:
        node = self._table.get(check_text(name, "name"))
        if node is None or node.state > SUSPECT:
            raise UnknownMember(name)
        return node

    def _check_meta(self, meta: bytes, address: Address | None = None) -> None:
        """Raise `PayloadTooLarge` if `meta` is too large."""
        limit = self._core.config.meta_size_max
        if len(check_bytes(meta, "meta")) > limit:
            raise PayloadTooLarge(len(meta), limit)
        own = self._table.own
        largest = Node(own.name, address or own.address, meta, own.versions, INCARNATION_MAX)
        excess = len(encode_alive(largest)) - self._news.message_size_max
        if excess > 0:
            raise PayloadTooLarge(len(meta), max(len(meta) - excess, 0))
