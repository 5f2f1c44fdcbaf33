"""`SerfAgent`: membership, events, queries and coordinates as one sans-I/O state machine.

`SerfAgent` owns a `Memberlist`, a `SerfEvents` and a `vivaldi.Client`, and routes the outputs of
each to the others (see `routing`). Outputs for the caller (I/O requests and events) are queued, and
`poll` returns them in order. The agent's network and timer methods are the same as `Memberlist`'s,
so any driver for `Memberlist`, including `memberlist.testing.Cluster`, can run a `SerfAgent`.

Importing this module does not load `asyncio` or `socket`, and starts no thread.

Source: serf's serf.go, delegate.go, ping_delegate.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from os import urandom
from random import Random
from typing import Any, ClassVar, NoReturn, TypedDict, Unpack

import memberlist
import serfevents
import vivaldi
from memberlist import Address, Keyring, MemberJoined, Memberlist, MemberState, Node
from memberlist.arguments import check_type
from memberlist.callbacks import check_plain, check_plain_methods, is_true
from serfevents import (
    KeyChange,
    Member,
    QueryReceived,
    Recovered,
    Rotation,
    SerfEvents,
    encode_tags,
    is_valid_name,
)
from shoal.serf.coordinates import Coordinates
from shoal.serf.errors import NotRunning, combined_errors
from shoal.serf.routing import (
    NotSent,
    Output,
    Routing,
    SnapshotFailed,
    SnapshotStorage,
    StoreKeys,
    WrongPool,
)

__all__ = [
    "NotSent",
    "Output",
    "SerfAgent",
    "SnapshotFailed",
    "SnapshotStorage",
    "StoreKeys",
    "WrongPool",
]

DEFAULT_CONFIG = memberlist.Config.lan(app_versions=(2, 5, 5))


class _QueryOptions(TypedDict, total=False):
    nodes: Iterable[str] | None
    tags: Mapping[str, str]
    ack: bool
    relay_factor: int
    timeout: float | None
    broadcast: bool


def _accept_all(_: object) -> bool:
    return True


def _check_snapshot(snapshot: object, recovered: Recovered | None) -> None:
    if not hasattr(snapshot, "recovered"):
        raise TypeError(
            f"snapshot must be a shoal.disk.SerfSnapshot, not {type(snapshot).__name__}"
        )
    check_plain_methods(snapshot, "append", "resume")
    if recovered is not None:
        raise ValueError("pass snapshot= or recovered=, not both")


class SerfAgent(Routing):
    """A member of a Serf cluster, implemented as a sans-I/O state machine.

    Args:
        name: The member's name, which must be unique in the cluster and at most 128 bytes.
        address: The IP address and port for UDP and TCP, or None for a custom transport that
            addresses peers by name. With a custom transport, deliver each `SendMessage` output, and
            pass incoming messages to `receive_message`.
        config: The `memberlist` configuration; derive it with `SerfAgent.CONFIG.changed`.
        events: The `serfevents` configuration; by default Serf's settings, with the gossip interval
            taken from `config`.
        rng: The source of all randomness except encryption nonces; pass `Random()` in production.
        now: The current time, in seconds on a monotonic clock.
        tags: This member's Serf tags: key-value pairs that are gossiped to the other members.
        keyring: The encryption keys. The agent modifies the keyring when the cluster changes keys.
        stores_keys: If true, the agent emits `StoreKeys` after each keyring change, so that the
            caller can persist the keys. The change takes effect immediately, but the agent responds
            to the requesting member only after the caller calls `keys_stored`.
        validates_names: Whether members whose name fails `is_valid_name` are rejected.
        accept: Called with the record of a new or changed member. Return False to reject the
            record.
        accept_merge: Called with the peer's member list during a join. Return False to reject the
            join.
        hears: Called with the source IP address of each UDP packet and inbound TCP connection. If
            the function returns False, the packet or connection is dropped. This argument requires
            `address`.
        coordinates: The `vivaldi` configuration; None disables coordinates.
        snapshot: A `shoal.disk.SerfSnapshot`, in which the agent keeps the members and Lamport
            clocks. After a restart, it rejoins and does not deliver old events again.
        recovered: The state of an earlier run, if you store the `Remember` outputs yourself.
        incarnation: The highest incarnation number that this member used before its restart, if
            known.
        known: Members to consider alive at startup.
        entropy: A function that returns the given number of random bytes, for encryption nonces.

    Attributes:
        CONFIG: The default `config`: the LAN preset with Serf's protocol versions. Agents with
            these versions and agents without them refuse each other. For another preset, write
            `Config.wan(app_versions=SerfAgent.CONFIG.app_versions)`.
        membership: The `Memberlist`. Callers may read its state, but must make all changes through
            the agent's methods.
        events: The `SerfEvents` state machine. Callers may read its state, but must make all
            changes through the agent's methods.
        member_state: The members' key-value state. Change it with `set_state` and `delete_state`.
    """

    CONFIG: ClassVar[memberlist.Config] = DEFAULT_CONFIG

    def __init__(
        self,
        name: str,
        address: Address | None,
        config: memberlist.Config = DEFAULT_CONFIG,
        events: serfevents.Config | None = None,
        *,
        rng: Random,
        now: float,
        tags: Mapping[str, str] | None = None,
        keyring: Keyring | None = None,
        stores_keys: bool = False,
        validates_names: bool = False,
        accept: Callable[[Node], bool] = _accept_all,
        accept_merge: Callable[[list[Node]], bool] = _accept_all,
        hears: Callable[[str], bool] = _accept_all,
        coordinates: vivaldi.Config | None = None,
        snapshot: SnapshotStorage | None = None,
        recovered: Recovered | None = None,
        incarnation: int = 0,
        known: Iterable[Node] = (),
        entropy: Callable[[int], bytes] = urandom,
    ) -> None:
        check_plain(accept, "accept")
        check_plain(accept_merge, "accept_merge")
        check_plain(hears, "hears")
        check_type(config, memberlist.Config, "config")
        if events is not None:
            check_type(events, serfevents.Config, "events")
        if coordinates is not None:
            check_type(coordinates, vivaldi.Config, "coordinates")
        super().__init__(now, keyring, stores_keys=stores_keys)
        if address in (None, (name, 0)) and hears is not _accept_all:
            raise ValueError(
                "hears= filters IP addresses, but this member is addressed by name: use accept= "
                "to filter names"
            )
        if events is None:
            interval = config.gossip_interval or DEFAULT_CONFIG.gossip_interval
            events = serfevents.Config(gossip_interval=interval)
        if snapshot is not None:
            _check_snapshot(snapshot, recovered)
            self._snapshot, recovered = snapshot, snapshot.recovered
            events = events.changed(snapshot=True)
        self._name = name
        self._hears = hears
        self._tried_seeds: list[Address | str] = []  # of the last join that was not a retry
        self.events = SerfEvents(
            name,
            address,
            events,
            rng=Random(rng.getrandbits(64)),
            now=now,
            tags=tags or {},
            versions=config.versions,
            keys=None if keyring is None else lambda: keyring.keys,
            recovered=recovered or Recovered(),
        )
        known = tuple(known)
        self.membership = Memberlist(
            name,
            address,
            config,
            rng=Random(rng.getrandbits(64)),
            now=now,
            meta=self.events.meta,
            incarnation=incarnation,
            keyring=keyring,
            entropy=entropy,
            user_state=lambda join: self.events.state(
                join, at=self._now, size_max=config.user_state_size_max
            ),
            accept=lambda node: (not validates_names or is_valid_name(node.name)) and accept(node),
            accept_merge=lambda others: self._fits(others) and accept_merge(others),
            known=known,
        )
        self.member_state = MemberState(self.membership)
        # Include the name in the seed, so that members with equal seeds get different random
        # coordinate updates.
        chance = Random(f"{rng.getrandbits(64):x} {name}")
        self.coordinates = Coordinates(coordinates, chance)
        self.membership.update_ping_payload(self.coordinates.payload, now)
        for node in known:
            if node.name != name:  # this member's own state is newer
                self._report_member(MemberJoined(node))
        self._route()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name!r}: {self.events._summary()}>"  # noqa: SLF001

    def __reduce__(self) -> NoReturn:
        raise TypeError("a SerfAgent cannot be copied or pickled")

    # --- queries -----------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """This member's name."""
        return self._name

    @property
    def members(self) -> tuple[Member, ...]:
        """The members whose status is `ALIVE`, normally including this member.

        The same tuple is returned until a member changes. `events.members` also lists the members
        whose status is not `ALIVE`.
        """
        return self.events.alive_members

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The encryption keys in use, with the primary key first."""
        return self._keyring.keys if self._keyring is not None else ()

    @property
    def is_over(self) -> bool:
        """Whether this member has left the cluster, or has lost a name conflict."""
        return self._over or self.events.is_over

    def coordinate(self, name: str) -> vivaldi.Coordinate | None:
        """Return the last known Vivaldi coordinate of the member `name`, or None if unknown.

        `name` may be this member's own name.
        """
        return self.coordinates.own if name == self.name else self.coordinates.of(name)

    def nearest(self) -> list[tuple[str, float]]:
        """Return the other live members and their estimated round-trip seconds, nearest first.

        A member that has not answered a probe yet is at `inf`.

        Raises:
            ValueError: Coordinates are disabled.
        """
        own = self.coordinates.own
        if own is None:
            raise ValueError("coordinates are disabled: pass coordinates=vivaldi.Config()")
        peers = {each.name: self.coordinates.of(each.name) for each in self.members}
        peers.pop(self.name, None)
        found = [(name, inf if at is None else own.distance_to(at)) for name, at in peers.items()]
        return sorted(found, key=lambda pair: pair[::-1])

    def statistics(self) -> dict[str, str]:
        """Return the statistics that the command `serf info` prints in its `serf` section."""
        return self.events.statistics() | {
            "coordinate_resets": str(self.coordinates.resets),
            "health_score": str(self.membership.health),
        }

    def dump(self) -> dict[str, Any]:
        """Return the internal memberlist and Serf state as plain values, for a bug report. O(n)."""
        return {"membership": self.membership.dump(), "events": self.events.dump()}

    def check_invariants(self) -> None:
        """Assert the invariants; for tests and simulations. O(n)."""
        self.membership.check_invariants()
        self.events.check_invariants()
        self.coordinates.check_invariants()
        assert self._deadline == (None if self._over else self._earliest_deadline())

    # --- outputs and time --------------------------------------------------------------------

    def poll(self) -> Output | None:
        """Remove and return the oldest pending output, or return None if no output is pending.

        The call has no other side effects.
        """
        return self._outputs.popleft() if self._outputs else None

    def next_timeout(self) -> float | None:
        """Return the time at which to call `handle_timeout`, or None if no timer is set.

        The call has no side effects.
        """
        return self._deadline

    def handle_timeout(self, now: float) -> None:
        """Fire all timers that are due at `now`; an early call does nothing."""
        if self._advance(now) and self._deadline is not None and self._deadline <= self._now:
            self.membership.handle_timeout(self._now)
            self.events.handle_timeout(self._now)
            self._route()

    # --- inputs from the network -------------------------------------------------------------

    def receive_datagram(self, data: bytes, source: Address, now: float) -> None:
        """Process one UDP packet, which may contain arbitrary bytes."""
        if is_true(self._hears(source[0]), "hears") and self._advance(now):
            self.membership.receive_datagram(data, source, self._now)
            self._route()

    def receive_message(self, data: bytes, now: float) -> None:
        """Process a message from another member.

        `data` is the `data` field of the `SendMessage` output that the other member emitted.
        Malformed data never raises an exception.
        """
        if self._advance(now):
            self.membership.receive_message(data, self._now)
            self._route()

    def stream_accepted(self, source: Address, now: float) -> int:
        """Register an inbound TCP connection; return its stream ID, or -1 if it is rejected."""
        if not is_true(self._hears(source[0]), "hears") or not self._advance(now):
            return -1
        stream = self.membership.stream_accepted(source, self._now)
        self._route()
        return stream

    def stream_opened(self, stream: int, now: float) -> None:
        """Record that the outbound TCP connection with the ID `stream` is established."""
        if self._advance(now):
            self.membership.stream_opened(stream, self._now)
            self._route()

    def stream_received(self, stream: int, data: bytes, now: float) -> None:
        """Process bytes received on a TCP connection; `data` need not end at a message boundary."""
        if self._advance(now):
            self.membership.stream_received(stream, data, self._now)
            self._route()

    def stream_closed(self, stream: int, now: float, *, error: str = "") -> None:
        """Handle the closing of the TCP connection `stream`; see `Memberlist.stream_closed`."""
        if self._advance(now):
            self.membership.stream_closed(stream, self._now, error=error)
            self._route()

    # --- inputs from the application ---------------------------------------------------------

    def join(
        self,
        seeds: Sequence[Address] | Sequence[str],
        now: float,
        *,
        replay: bool = False,
        remember: bool = True,
    ) -> int:
        """Start joining a cluster; return the join's ID.

        A `JoinFinished` output with the same ID reports the result.

        Args:
            seeds: The addresses of cluster members. If this member was created without an address,
                pass member names instead.
            now: The current time.
            replay: Whether the cluster's recent user events are delivered to a new member.
            remember: Whether to remember the seeds, and retry them periodically to heal a
                partition.

        Raises:
            ValueError, MemberlistError: `Memberlist.join` rejects the call, or this member has lost
                a name conflict.
        """
        self._require()
        self._advance(now)
        with combined_errors():
            number = self.membership.join(seeds, self._now, remember=remember)
        self._joins[number] = None
        retry = any(seed in self._tried_seeds for seed in seeds)
        if not retry:
            self._tried_seeds = list(seeds)
        self.events.join_begun(self._now, ignore_old=not replay, retry=retry)
        self._route()
        return number

    def leave(self, now: float) -> None:
        """Start a graceful leave; a `Left` output reports its completion.

        Before the leave completes, the member waits a limited time for its queued events and
        queries to be gossiped.
        """
        if self._advance(now):
            self._command(self.events.leave, now)

    def rejoin(self, now: float) -> None:
        """Rejoin the cluster after this member has left, or cancel a `leave` that is in progress.

        Raise `ValueError` if the member has not left and is not leaving.
        """
        self._require()
        self._advance(now)
        with combined_errors():
            self.events.rejoin(self._now)
        if self._snapshot is not None:
            self._snapshot.resume()
        self._report_own_address()  # the address may have changed since the leave
        if self.membership.is_leaving:
            self.membership.rejoin(self._now)
        self._route()

    def force_leave(self, name: str, now: float, *, prune: bool = False) -> None:
        """Announce to the cluster that the failed member `name` has left.

        If `prune` is true, also request that members remove `name` from their member lists.
        """
        self._command(self.events.force_leave, name, now, prune=prune)

    def fire(self, name: str, payload: bytes, now: float, *, coalesce: bool = True) -> int:
        """Fire a user event and return its Lamport time; see `SerfEvents.fire`."""
        self._require_room()
        return int(self._command(self.events.fire, name, payload, now, coalesce=coalesce))

    def query(self, name: str, payload: bytes, now: float, **options: Unpack[_QueryOptions]) -> int:
        """Send a query and return its ID; see `SerfEvents.query` for options and outputs."""
        if options.get("broadcast", True):
            self._require_room()
        return int(self._command(self.events.query, name, payload, now, **options))

    def respond(self, query: QueryReceived | int, payload: bytes, now: float) -> None:
        """Respond to a query. Only one response is allowed; see `SerfEvents.respond`."""
        self._command(self.events.respond, query, payload, now)

    def set_tags(self, tags: Mapping[str, str], now: float) -> None:
        """Replace this member's tags; see `SerfEvents.set_tags`."""
        self._command(self._set_tags, tags, now)

    def _set_tags(self, tags: Mapping[str, str], now: float) -> None:
        events = self.events
        if not (events.is_leaving or events.is_over):
            # memberlist may have a lower size limit, so it must accept the tags first.
            self.membership.update_meta(encode_tags(tags, events.config.protocol_version), now)
        events.set_tags(tags, now)

    def set_state(self, key: str, value: bytes, now: float) -> None:
        """Set a key of this member's state; see `MemberState.set`."""
        self._command(self.member_state.set, key, value, now)

    def delete_state(self, key: str, now: float) -> None:
        """Delete a key of this member's state; see `MemberState.delete`."""
        self._command(self.member_state.delete, key, now)

    def update_address(self, address: Address, now: float) -> None:
        """Announce a new address; see `Memberlist.update_address`."""
        self._require()
        self._advance(now)
        with combined_errors():
            self.membership.update_address(address, self._now)
        self._report_own_address()
        self._route()

    def _report_own_address(self) -> None:
        own = self.membership.node
        self.events.member_updated(own.name, own.address, self.events.meta, own.versions, self._now)

    def change_key(self, change: KeyChange, key: bytes, now: float) -> int:
        """Request that all members install, activate or remove a gossip encryption key.

        Return the ID of the request. A `KeysAnswered` output reports the result.
        """
        method = {
            KeyChange.INSTALL: self.events.install_key,
            KeyChange.USE: self.events.use_key,
            KeyChange.REMOVE: self.events.remove_key,
        }[change]
        return int(self._command(method, key, now))

    def list_keys(self, now: float) -> int:
        """Request the list of gossip encryption keys from all members.

        Return the ID of the request. A `KeysAnswered` output reports the result.
        """
        return int(self._command(self.events.list_keys, now))

    def rotate_keys(self, rotation: bytes | Rotation, now: float) -> None:
        """Replace every member's gossip encryption keys with one new key.

        See `SerfEvents.rotate_keys` for the stages and outputs.
        """
        self._command(self.events.rotate_keys, rotation, now)

    def keys_stored(self, number: int, now: float, *, error: str = "") -> None:
        """Report that the caller has finished writing the gossip keyring to disk.

        `number` identifies the `StoreKeys` output that requested the write.

        Pass `error` if the write failed.
        """
        self._command(self.events.keyring_changed, number, now, error=error)

    def _command(self, method: Callable[..., Any], *args: Any, **options: Any) -> Any:
        """Call a method of an inner state machine, and dispatch the outputs that the call produced.

        The last item of `args` must be the current time.
        """
        *rest, now = args
        self._require()
        self._advance(now)
        with combined_errors():
            result = method(*rest, self._now, **options)
            self._route()
        return result

    def _require_room(self) -> None:
        """Raise `QueueFull` if this member has live peers, and too many unsent broadcasts."""
        limit = self.membership.config.user_broadcasts_max
        if self.events.unsent >= limit and len(self.members) > 1:
            with combined_errors():
                raise serfevents.QueueFull("broadcasts", limit)

    def _require(self) -> None:
        if self._over:
            raise NotRunning(
                "this member has stopped: another member won the conflict over its name"
            )
