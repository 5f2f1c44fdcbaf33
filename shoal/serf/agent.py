"""The composite: membership, events and coordinates as one machine under the same contract.

`SerfAgent` owns three machines that know nothing of each other, and passes the outputs of one to
another: messages and member changes to `serfevents`, broadcasts and replies to `memberlist`, and
the coordinates of `vivaldi` in acks from one member to the other. All other outputs (packets,
streams, events) are its own outputs, in order. So one driver, or `memberlist.testing.Cluster`, runs
the composite like a plain `Memberlist`.

After each input it routes until no machine has an output left: `routing` has the wires. The state
for a push/pull may lack changes that are not routed yet, which is harmless: the next one has them.

Source: serf's serf.go, delegate.go, ping_delegate.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from os import urandom
from random import Random
from typing import Any

import memberlist
import serfevents
import vivaldi
from memberlist import Address, Keyring, MemberJoined, Memberlist, Node
from serfevents import KeyChange, Recovered, SerfEvents, is_valid_name
from shoal.serf.coordinates import Coordinates
from shoal.serf.routing import NotSent, Routing, StoreKeys, WrongPool

__all__ = ["NotSent", "SerfAgent", "StoreKeys", "WrongPool"]


def _accept_all(_: object) -> bool:
    return True


class SerfAgent(Routing):
    """A member of a Serf cluster, without sockets, clock, files or threads.

    Args:
        name: Unique in the cluster, at most 128 bytes.
        address: Where others reach us.
        config: The configuration of `memberlist`; its `app_versions` are those of Serf's protocol.
        events: The configuration of `serfevents`.
        rng: The only source of randomness in the protocol: `Random()` for a service.
        now: The present time, in seconds of the caller's clock.
        tags: Names and values that describe us to others.
        keyring: Keys to encrypt with; the composite changes it when the cluster changes its keys.
        stores_keys: Whether each change of the keys is an output `StoreKeys`, to be acknowledged.
        validates_names: Whether members whose name is not `is_valid_name` are refused.
        accept: Called for a new or changed member; False refuses it, as in `Memberlist`.
        accept_merge: Called with the nodes of the other side of a join; False refuses the join.
        hears: Called with the host of each packet and stream; False ignores what it sends.
        coordinates: The configuration of `vivaldi`; None for no coordinates.
        recovered: The state from the snapshot of an earlier run.
        incarnation: The highest incarnation of an earlier run, if it is known.
        known: Members to consider alive at the start.
        entropy: The source of nonces.
    """

    def __init__(
        self,
        name: str,
        address: Address,
        config: memberlist.Config,
        events: serfevents.Config,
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
        recovered: Recovered | None = None,
        incarnation: int = 0,
        known: Iterable[Node] = (),
        entropy: Callable[[int], bytes] = urandom,
    ) -> None:
        super().__init__(now, keyring, stores_keys=stores_keys)
        self._hears = hears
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
            user_state=self.events.state,
            accept=lambda node: (not validates_names or is_valid_name(node.name)) and accept(node),
            accept_merge=lambda others: self._fits(others) and accept_merge(others),
            known=known,
        )
        # With the name, as the other two do it: members of equal seeds would move the same way.
        chance = Random(f"{rng.getrandbits(64):x} {name}")
        self.coordinates = Coordinates(coordinates, chance)
        self.membership.update_ping_payload(self.coordinates.payload, now)
        for node in known:
            if node.name != name:  # our own state is newer
                self._report_member(MemberJoined(node))
        self._route()

    # --- queries -----------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """Our own name."""
        return self.membership.name

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The keys in use, the primary first."""
        return self._keyring.keys if self._keyring is not None else ()

    @property
    def is_over(self) -> bool:
        """Whether we have left, or lost our name to another member."""
        return self._over or self.events.is_over

    def coordinate(self, name: str) -> vivaldi.Coordinate | None:
        """Return the last known coordinate of a member, or our own; None if there is none."""
        return self.coordinates.own if name == self.name else self.coordinates.of(name)

    def statistics(self) -> dict[str, str]:
        """Return the values that `serf info` shows under `serf`."""
        return self.events.statistics() | {
            "coordinate_resets": str(self.coordinates.resets),
            "health_score": str(self.membership.health),
        }

    def dump(self) -> dict[str, Any]:
        """Return the whole state as plain values, for a bug report. O(n)."""
        return {"membership": self.membership.dump(), "events": self.events.dump()}

    def check_invariants(self) -> None:
        """Assert everything that must always hold; for tests and simulations. O(n)."""
        self.membership.check_invariants()
        self.events.check_invariants()
        self.coordinates.check_invariants()

    # --- outputs and time --------------------------------------------------------------------

    def poll(self) -> object | None:
        """Return the oldest output not yet fetched, or None. Changes nothing else."""
        return self._outputs.popleft() if self._outputs else None

    def next_timeout(self) -> float | None:
        """Return when `handle_timeout` wants to be called, or None if never. Pure."""
        if self._over:
            return None
        due, own = self.membership.next_timeout(), self.events.next_timeout()
        return due if own is None else own if due is None or own < due else due

    def handle_timeout(self, now: float) -> None:
        """Fire all timers that are due at `now`; an early call does nothing."""
        if self._advance(now):
            self.membership.handle_timeout(self._now)
            self.events.handle_timeout(self._now)
            self._route()

    # --- inputs from the network -------------------------------------------------------------

    def receive_datagram(self, data: bytes, source: Address, now: float) -> None:
        """Receive one UDP packet, which may hold any bytes."""
        if self._hears(source[0]) and self._advance(now):
            self.membership.receive_datagram(data, source, self._now)
            self._route()

    def stream_accepted(self, source: Address, now: float) -> int:
        """Note a stream that was opened to us, and return its number; -1 refuses it."""
        if not self._hears(source[0]) or not self._advance(now):
            return -1
        stream = self.membership.stream_accepted(source, self._now)
        self._route()
        return stream

    def stream_opened(self, stream: int, now: float) -> None:
        """Note that a stream of ours is connected."""
        if self._advance(now):
            self.membership.stream_opened(stream, self._now)
            self._route()

    def stream_received(self, stream: int, data: bytes, now: float) -> None:
        """Receive bytes of a stream, cut anywhere."""
        if self._advance(now):
            self.membership.stream_received(stream, data, self._now)
            self._route()

    def stream_closed(self, stream: int, now: float) -> None:
        """Note that a stream has ended."""
        if self._advance(now):
            self.membership.stream_closed(stream, self._now)
            self._route()

    # --- inputs from the application ---------------------------------------------------------

    def join(
        self,
        seeds: Sequence[Address],
        now: float,
        *,
        replay: bool = False,
        remember: bool = True,
    ) -> int:
        """Join a cluster and return the join's number; `JoinFinished` has the result.

        Args:
            seeds: Addresses of its members.
            now: The present time.
            replay: Whether user events from before the join are delivered.
            remember: Whether seeds that don't answer are tried again now and then.

        Raises:
            ValueError, MemberlistError: As `Memberlist.join` does.
        """
        self._require()
        self._advance(now)
        number = self.membership.join(seeds, self._now, remember=remember)
        self._joins[number] = None
        self.events.join_begun(self._now, ignore_old=not replay)
        self._route()
        return number

    def leave(self, now: float) -> None:
        """Leave the cluster; `Left` comes when the others know."""
        if self._advance(now):
            self.events.leave(self._now)
            self._route()

    def rejoin(self, now: float) -> None:
        """Come back after a leave, or cancel a running one; `ValueError` if there was none."""
        self._require()
        self._advance(now)
        self.events.rejoin(self._now)
        self._report_own_address()  # it may have changed meanwhile
        if self.membership.is_leaving:
            self.membership.rejoin(self._now)
        self._route()

    def force_leave(self, name: str, now: float, *, prune: bool = False) -> None:
        """Declare that a failed member has left; with `prune` forget it."""
        self._command(self.events.force_leave, name, now, prune=prune)

    def fire(self, name: str, payload: bytes, now: float, *, coalesce: bool = True) -> int:
        """Fire a user event and return its Lamport time; see `SerfEvents.fire`."""
        try:
            return int(self._command(self.events.fire, name, payload, now, coalesce=coalesce))
        except serfevents.QueueFull:
            if len(self.membership.members) > 1:
                raise
        # Nobody is there who could take them, and members to come pass over what was before them.
        for number in self._broadcasts.values():
            self.events.broadcast_finished(number, self._now)
        return int(self._command(self.events.fire, name, payload, now, coalesce=coalesce))

    def query(self, name: str, payload: bytes, now: float, **options: Any) -> int:
        """Ask a query and return its number; see `SerfEvents.query` for options and outputs."""
        return int(self._command(self.events.query, name, payload, now, **options))

    def respond(self, query: int, payload: bytes, now: float) -> None:
        """Answer a query, once; see `SerfEvents.respond`."""
        self._command(self.events.respond, query, payload, now)

    def set_tags(self, tags: Mapping[str, str], now: float) -> None:
        """Replace our tags; see `SerfEvents.set_tags`."""
        self._command(self.events.set_tags, tags, now)

    def update_address(self, address: Address, now: float) -> None:
        """Announce a new address; see `Memberlist.update_address`."""
        self._require()
        self._advance(now)
        self.membership.update_address(address, self._now)
        self._report_own_address()
        self._route()

    def _report_own_address(self) -> None:
        own = self.membership.node
        self.events.member_updated(own.name, own.address, self.events.meta, own.versions, self._now)

    def change_key(self, change: KeyChange, key: bytes, now: float) -> int:
        """Have all members install, use or remove a key; `KeysAnswered` has the result."""
        method = {
            KeyChange.INSTALL: self.events.install_key,
            KeyChange.USE: self.events.use_key,
            KeyChange.REMOVE: self.events.remove_key,
        }[change]
        return int(self._command(method, key, now))

    def list_keys(self, now: float) -> int:
        """Ask all members for their keys; `KeysAnswered` has them."""
        return int(self._command(self.events.list_keys, now))

    def keys_stored(self, number: int, now: float, *, error: str = "") -> None:
        """Note that the keys of a `StoreKeys` are on the disk, or the error."""
        self._command(self.events.keyring_changed, number, now, error=error)

    def _command(self, method: Callable[..., Any], *args: Any, **options: Any) -> Any:
        """Call a method of `serfevents` whose last argument is the time."""
        *rest, now = args
        self._require()
        self._advance(now)
        result = method(*rest, self._now, **options)
        self._route()
        return result

    def _require(self) -> None:
        if self._over:
            raise memberlist.NotRunning("it has lost its name to another member")
