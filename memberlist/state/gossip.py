"""Spreads member state by rumours, and repairs what they miss by anti-entropy.

**Rumours.** A change is pushed to `gossip_nodes` peers for a few rounds, and each receiver forwards
it. If it does not fit a packet, only its stamp is pushed, and the receiver requests the rest.

**Anti-entropy.** Each `state_sync_interval`, a member sends one hash to a peer. If the hashes
differ, they compare bucket hashes, then stamps, and each requests what it lacks.

**Restarts.** Generations are random, and no clock orders them. A member that sees two generations
of one owner reports both to that owner. Any generation but the running one must be older, so the
owner adds it to the `replaced` list of its state. A copy moves to another generation only on that
proof, and so never goes back.

**Without UDP.** The ack of a TCP ping carries the hash, and the responses to a stream use streams.

**Other implementations.** A packet is a nack for sequence number 0 with trailing bytes, which
HashiCorp's memberlist ignores without logging. Only responses use streams.

Source: Demers et al., "Epidemic Algorithms for Replicated Database Maintenance"; van Renesse et
al., "Efficient Reconciliation and Flow Control for Anti-Entropy Protocols".
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import islice
from math import inf
from typing import Final

from attrs import define

from memberlist.broadcasts import retransmit_limit
from memberlist.core import Core
from memberlist.dissemination import Dissemination
from memberlist.errors import DecodeError, StateTooLarge
from memberlist.exchange import Exchanges
from memberlist.members import MemberTable
from memberlist.node import SUSPECT, Address, Node
from memberlist.outputs import StateRefused
from memberlist.state.absence import Absence
from memberlist.state.copies import Copies, Copy, hash64
from memberlist.state.messages import (
    BUCKETS,
    REPLACED_MAX,
    VERSION_MAX,
    Delta,
    Deltas,
    Digest,
    Entry,
    Fetch,
    Message,
    Request,
    Stamp,
    Summary,
    Want,
    decode,
    encode_delta,
    encode_deltas,
    encode_digest,
    encode_piece,
    encode_stamp,
    encode_summary,
)
from memberlist.state.transfers import BUSY, Downloads, Uploads
from memberlist.timers import Timer

#: A message of this many bytes is accepted even if `state_size_max` is small.
RECEIVED_SIZE_MIN: Final = 2 << 20
#: A digest takes no further bucket beyond this many stamps.
STAMPS_MAX: Final = 2048
#: The number of members that greet a new member, on average.
GREETERS: Final = 3
#: While states are being fetched, anti-entropy runs only once in this many intervals.
BUSY_SYNC_EVERY: Final = 10
#: An upper bound on a message's headers: names, stamps, encryption and the label.
_HEADERS: Final = 2048


@define
class _Rumour:
    since: int
    queued_at: float
    sent: int = 0


class StateGossip:
    """Dormant, without timers or traffic, until a local change or a peer's message."""

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        dissemination: Dissemination,
        exchanges: Exchanges,
        ask: Callable[[str, Address, Callable[[], None]], None],
    ) -> None:
        self._core, self._table = core, table
        self._dissemination, self._exchanges = dissemination, exchanges
        config = core.config
        self._message_max, setting = min(
            (config.user_message_size_max, "user_message_size_max"),
            (config.frame_size_max, "frame_size_max"),
            (config.stream_decompressed_max, "stream_decompressed_max"),
        )
        # A whole state and the tombstones must fit one reliable message.
        self._size_max, self._size_setting = min(
            (config.state_size_max, "state_size_max"),
            (max(self._message_max // 2 - _HEADERS, 0), setting),
        )
        self.copies = Copies(core, self._size_max)
        self._rumours: OrderedDict[str, _Rumour] = OrderedDict()
        # Members that may take part, but of which no state is known.
        self._ungreeted: dict[str, None] = {}
        self._refused: dict[str, None] = {}
        self._round_timer: Timer | None = None
        self._received_max = max(2 * self._size_max, RECEIVED_SIZE_MIN) + _HEADERS
        room = max(min(self._received_max, self._message_max - _HEADERS), 256)
        self._uploads = Uploads(core, room, self._encode_wanted)
        self._downloads = Downloads(core, exchanges, self.copies, room, self._apply)
        self._absence = Absence(core, self.copies, self._live_peer, self._send, ask, self._replace)
        self._offered_at = -inf  # when anti-entropy last found missing states
        self._stream_peer = ""  # the sender of the stream message that is being handled

    # --- this member's state

    def write(self, key: str, value: bytes | None, now: float) -> None:
        own = self.copies.get(self._core.name) or Copy(self._core.name, 0)
        entry = Entry(max(own.stamp.version, 1) + 1, key, value)  # The empty state is version 1.
        checksum, size = own.totals_after([entry])
        if excess := self._excess(self._core.name, size):
            raise StateTooLarge(*excess)
        self._core.advance(now)
        if value == own.value(key):
            return
        own = self._own()
        stamp = own.stamp._replace(version=entry.version, checksum=checksum, size=size)
        self.copies.apply(Delta(stamp, own.stamp.version, own.floor, own.replaced, (entry,)))
        # Peers may not know the empty state, which only anti-entropy spreads.
        self._spread(stamp.owner, 0 if entry.version == 2 else entry.version - 1)

    def _own(self) -> Copy:
        name = self._core.name
        if self.copies.get(name) is None:
            stamp = Stamp(name, self._new_generation(b""), 1, 0, 0)
            self.copies.apply(Delta(stamp, 0, 0, (), ()))
            self.start()
        return self.copies.of(name)

    def _new_generation(self, salt: bytes) -> int:
        core = self._core
        return hash64(f"{core.rng.getrandbits(64)} {core.now!r}".encode() + salt) | 1

    def _heard_of_self(self, heard: Stamp) -> None:
        """Supersede a stamp of this member that an earlier process wrote, and spread the proof."""
        own = self._own()
        stamp = own.stamp._replace(version=own.stamp.version + 1)
        if heard.generation == stamp.generation:
            if heard.version < own.stamp.version or heard == own.stamp:
                return
            # An earlier process had the same seed, and so the same generation.
            salt = encode_stamp(stamp) + repr(own.replaced).encode()
            stamp = stamp._replace(generation=self._new_generation(salt))
        elif heard.generation in own.replaced:
            return
        own.replaced = (*own.replaced, heard.generation)[-REPLACED_MAX:]
        self.copies.restamp(own, stamp)
        self._spread(stamp.owner, 0)

    def _excess(self, owner: str, size: int) -> tuple[str, int, int] | None:
        """Return the setting that a state of this size would exceed, the size and the limit."""
        if size > self._size_max:
            return self._size_setting, size, self._size_max
        total = self.copies.size + size - self.copies.size_of(owner)
        limit = self._core.config.states_size_max
        return ("states_size_max", total, limit) if total > limit else None

    # --- what `Memberlist` reports

    def start(self) -> None:
        if self.copies.owners:
            names = [node.name for node in self._table]
            self._core.rng.shuffle(names)
            self._ungreeted = dict.fromkeys(names)
            self._arm_round()
            interval = self._core.config.state_sync_interval
            delay = (1.0 - self._core.rng.random()) * interval
            self._core.timers.arm(self._core.now + delay, self._sync)

    def stop(self) -> None:
        self._downloads.stop()

    def prune(self) -> None:
        self._round_timer = None
        for name in (*self.copies.owners, *self._ungreeted, *self._refused):
            if self._table.get(name) is None:
                self.forgotten(name)

    def joined(self, name: str) -> None:
        if self.copies.owners:
            self._ungreeted[name] = None
            self._arm_round()

    def forgotten(self, name: str) -> None:
        self.copies.drop(name)
        for table in (self._rumours, self._ungreeted, self._refused):
            table.pop(name, None)
        self._downloads.forgotten(name)
        self._absence.forgotten(name)

    def summary(self) -> bytes:
        return encode_summary(self._core.name, [self.copies.hash]) if self.copies.owners else b""

    def receive(self, data: bytes, source: Address, *, is_stream: bool = False) -> bytes:
        """Handle a message; return the response that belongs on the same stream, or b""."""
        name = self._core.name
        try:
            if len(data) > self._received_max:
                raise DecodeError("too-large", f"member state of {len(data)} bytes")  # noqa: TRY301
            sender, message = decode(data)
        except DecodeError as error:
            self._core.reject(source, error.reason, str(error))
            return b""
        peer = self._live_peer(sender)
        if isinstance(message, Request) and self._absence.is_check(message) and not is_stream:
            self._dissemination.send_plain(source, encode_summary(name, [self.copies.hash]))
        elif isinstance(message, Fetch) and is_stream:
            return encode_piece(name, self._uploads.serve(sender, message) if peer else BUSY)
        elif peer is not None:
            self._own()
            self._absence.heard(sender)
            self._stream_peer = sender if is_stream else ""
            self._handle(peer, message)
            self._stream_peer = ""
        return b""

    def _handle(self, peer: Node, message: Message | None) -> None:
        sender = peer.name
        match message:
            case Summary(hashes):
                self._on_summary(sender, hashes)
                return
            case Digest(is_rumour):
                lacking = self._on_digest(sender, message)
            case Deltas(is_rumour, deltas):
                lacking = [
                    d.stamp for d in deltas if not self._apply(sender, d, is_rumour=is_rumour)
                ]
            case _:
                return
        if lacking and not is_rumour:
            self._offered_at = self._core.now
        is_stream = sender == self._stream_peer
        self._downloads.offer(peer, lacking, is_rumour=is_rumour, is_stream=is_stream)

    # --- sending

    def _live_peer(self, name: str) -> Node | None:
        node = self._table.get(name)
        return node if node and node.state <= SUSPECT and name != self._core.name else None

    def _send(self, to: str, message: bytes, *, is_response: bool = False) -> None:
        node = self._table.get(to)
        assert node is not None
        if len(message) <= self._dissemination.room and to != self._stream_peer:
            self._dissemination.send_plain(node.address, message, node)
        elif is_response or to == self._stream_peer:
            self._exchanges.send_state(node, message)

    def _report(self, *stamps: Stamp) -> None:
        """Tell an owner of stamps that only the owner can put in order."""
        for stamp in stamps:
            if stamp.owner == self._core.name:
                self._heard_of_self(stamp)
            elif self._live_peer(stamp.owner):
                self._send(stamp.owner, encode_digest(self._core.name, [stamp]))
                self._absence.reported(stamp)

    def _report_reuse(self, stamp: Stamp) -> None:
        """Make the owner leave a generation that two of its processes have used."""
        self._report(stamp._replace(version=VERSION_MAX))

    def _peers(self, count: int) -> list[str]:
        """Return up to `count` random live peers that take part, and up to `count` that may."""
        owners = self.copies.owners
        names = self._core.rng.sample(owners, min(2 * count + 2, len(owners)))
        others = (n.name for n in self._table.sample(count) if self.copies.get(n.name) is None)
        return [*islice(filter(self._live_peer, names), count), *others]

    def _replace(self, delta: Delta) -> None:
        self.copies.apply(delta)
        self._spread(delta.stamp.owner, 0)

    # --- rumours

    def _spread(self, owner: str, since: int) -> None:
        """Queue the owner's one rumour, which also covers an earlier one that was never sent."""
        queued = self._rumours.get(owner)
        if queued is not None and not queued.sent:
            since = min(since, queued.since)
        self._rumours[owner] = _Rumour(since, self._core.now)
        self._rumours.move_to_end(owner, last=False)
        self._arm_round()

    def _arm_round(self) -> None:
        core = self._core
        if self._round_timer is None and core.config.gossip_interval and core.config.gossip_nodes:
            delay = (1.0 - core.rng.random()) * core.config.gossip_interval
            self._round_timer = core.timers.arm(core.now + delay, self._round)

    def _round(self, _: object) -> None:
        core = self._core
        self._greet()
        if peers := self._peers(core.config.gossip_nodes):
            self._push(peers)
        else:
            self._rumours.clear()  # The first peer will request the state.
        self._round_timer = None
        if self._rumours or self._ungreeted:
            self._round_timer = core.timers.arm(core.now + core.config.gossip_interval, self._round)

    def _push(self, peers: list[str]) -> None:
        name, rumours = self._core.name, self._rumours
        limit = retransmit_limit(self._core.config.retransmit_mult, len(self._table))
        room = capacity = self._dissemination.room - len(encode_digest(name, ()))
        deltas: list[bytes] = []
        stamps: list[Stamp] = []
        if name in rumours:
            rumours.move_to_end(name, last=False)
        # After a burst, anti-entropy finishes long before a backlog of rumours would.
        expired = self._core.now - limit * self._core.config.gossip_interval
        for _ in range(len(rumours)):
            owner, rumour = next(iter(rumours.items()))
            if rumour.queued_at < expired:
                del rumours[owner]
                continue
            copy = self.copies.of(owner)
            part = copy.packed_delta(rumour.since, capacity)
            room -= len(part or encode_stamp(copy.stamp))
            if room < 0 and (deltas or stamps):
                break
            if part:
                deltas.append(part)
            else:
                stamps.append(copy.stamp)
            rumour.sent += self._core.config.gossip_nodes
            rumours.move_to_end(owner)
            if rumour.sent >= limit:
                del rumours[owner]
        messages = [encode_deltas(name, deltas, is_rumour=True)] if deltas else []
        messages += [encode_digest(name, stamps, is_rumour=True)] if stamps else []
        for peer in peers:
            for message in messages:
                self._send(peer, message)

    def _greet(self) -> None:
        """Find the members that take part. Those that do not never respond."""
        greeted = 0
        while self._ungreeted and greeted < self._core.config.gossip_nodes:
            name, _ = self._ungreeted.popitem()
            is_new = self.copies.get(name) is None and self._live_peer(name)
            if is_new and self._core.rng.random() * len(self.copies.owners) < GREETERS:
                self._send_summary(name)
                greeted += 1

    # --- anti-entropy

    def _sync(self, _: object) -> None:
        core = self._core
        core.timers.arm(core.now + core.config.state_sync_interval, self._sync)
        self.copies.discard_tombstones()
        self._uploads.expire()
        self._absence.tick()
        for name in () if self._is_busy() else self._peers(1):
            self._send_summary(name)

    def _is_busy(self) -> bool:
        """Return whether digests would only repeat what is queued, and compete for the link."""
        pause = BUSY_SYNC_EVERY * self._core.config.state_sync_interval
        return bool(self._downloads.offers) and self._core.now < self._offered_at + pause

    def _send_summary(self, to: str) -> None:
        self._send(to, self.summary())

    def _on_summary(self, sender: str, hashes: tuple[int, ...]) -> None:
        if self._is_busy():
            return
        name, ours = self._core.name, self.copies.hashes
        if len(hashes) == 1:
            if hashes[0] != self.copies.hash:
                self._send(sender, encode_summary(name, ours), is_response=True)
            return
        differing = [bucket for bucket in range(BUCKETS) if hashes[bucket] != ours[bucket]]
        self._core.rng.shuffle(differing)
        buckets, stamps = self._stamps_in(differing)
        if buckets:
            self._send(sender, encode_digest(name, stamps, buckets=buckets), is_response=True)

    def _stamps_in(self, buckets: Iterable[int]) -> tuple[int, list[Stamp]]:
        mask = 0
        stamps: list[Stamp] = []
        for bucket in buckets:
            if len(stamps) >= STAMPS_MAX:
                break
            mask |= 1 << bucket
            stamps += self.copies.stamps(bucket)
        return mask, stamps

    def _on_digest(self, sender: str, digest: Digest) -> list[Stamp]:
        """Answer with the stamps that differ, and return the stamps that are worth fetching."""
        lacking = [stamp for stamp in digest.stamps if self._lacks(sender, stamp)]
        _, ours = self._stamps_in(
            bucket for bucket in range(BUCKETS) if digest.buckets >> bucket & 1
        )
        theirs = set(digest.stamps)
        if others := [stamp for stamp in ours if stamp not in theirs]:
            self._send(sender, encode_digest(self._core.name, others), is_response=True)
        return lacking

    def _lacks(self, sender: str, stamp: Stamp) -> bool:
        """Return whether `stamp` may be newer than the local copy, and fits the limits."""
        owner = stamp.owner
        if owner == self._core.name:
            self._heard_of_self(stamp)
            return False
        if self._table.get(owner) is None or not self._may_be_newer(sender, stamp):
            return False
        excess = self._excess(owner, stamp.size)
        if excess and owner not in self._refused:
            self._refused[owner] = None
            self._core.stats.reject("member-state-too-large")
            self._core.emit(StateRefused(owner, *excess))
        return not excess

    def _may_be_newer(self, sender: str, stamp: Stamp) -> bool:
        """Compare `stamp` with the last known one, and report contradictions to the owner.

        An unknown generation may be newer: only its delta shows which generations it replaces.
        """
        copy, last = self.copies.get(stamp.owner), self.copies.last_stamp(stamp.owner)
        if last is None:
            return True
        if stamp.generation != last.generation:
            is_old = copy is not None and stamp.generation in copy.replaced
            if is_old and sender == stamp.owner:
                self._report_reuse(stamp)
            return not is_old
        if stamp == last:
            return copy is None
        if stamp.version == last.version:  # two states with one version
            self._report_reuse(stamp)
        elif stamp.version < last.version and sender == stamp.owner:
            self._report(last)
        return stamp.version > last.version

    def _encode_wanted(self, want: Want) -> bytes | None:
        """Return the delta for a requester; None without a copy that it could accept."""
        owner, generation, since = want
        if (copy := self.copies.get(owner)) is None:
            return None
        if generation not in (0, copy.stamp.generation, *copy.replaced):
            self._report(copy.stamp, Stamp(owner, generation, 0, 0, 0))
            return None
        known = min(since, copy.stamp.version) if generation == copy.stamp.generation else 0
        return encode_delta(copy.delta(known))

    def _apply(self, sender: str, delta: Delta, *, is_rumour: bool) -> bool:
        """Apply a delta if it is new; return False if earlier changes are missing."""
        stamp = delta.stamp
        if not self._lacks(sender, stamp):
            return True
        copy, last = self.copies.get(stamp.owner), self.copies.last_stamp(stamp.owner)
        if last is not None and last.generation not in (stamp.generation, *delta.replaced):
            self._report(last, stamp)
            return True
        empty = Copy(stamp.owner, stamp.generation)
        if copy is None or copy.stamp.generation != stamp.generation:
            copy = empty
        known = copy.stamp.version
        if delta.since > known:
            return False
        if (copy if delta.since else empty).totals_after(delta.entries) != stamp[3:]:
            self._report_reuse(stamp)
            return True
        self.copies.apply(delta)
        self._refused.pop(stamp.owner, None)
        if is_rumour:
            self._spread(stamp.owner, known)
        return True

    def check_invariants(self) -> None:
        self.copies.check_invariants()
        self._downloads.check_invariants()
        assert self._rumours.keys() <= set(self.copies.owners)
        for names in (self.copies.owners, self._ungreeted, self._refused):
            assert all(self._table.get(name) is not None for name in names)
