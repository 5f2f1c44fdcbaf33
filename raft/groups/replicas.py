"""The replicas of one host: which exist, which may be created, and which are removed for good.

A replica is created by a local `create` or by an `Invite`, and never if a tombstone covers its ID.
It is removed when a committed configuration, its own or a peer's, proves that it is no member.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Generic, TypeAlias

from attrs import evolve

from raft.arguments import check_type
from raft.groups.announcements import Announcements
from raft.groups.batches import Batches
from raft.groups.bootstrap import Bootstrap
from raft.groups.budget import LogBudget
from raft.groups.group import Group, M
from raft.groups.identity import DROPPED, Record, Replica, Tombstone, View, host_of, rank
from raft.groups.notices import Gone, Invite, Members, MoveRefused, MoveRequest, Notice, Probe
from raft.groups.outputs import GroupOutput
from raft.groups.requests import Request
from raft.membership.configuration import Configuration
from raft.messages import (
    Message,
    Refusal,
    RequestPreVote,
    RequestPreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from raft.outputs import Persist, ReplicaCreated, ReplicaRemoved, Role
from raft.raft import Raft
from raft.stored import HardState, Stored
from raft.wal.groups import GroupStorage

Make: TypeAlias = Callable[[str, str, Stored, float], M]

_EMPTY = Record()


class Replicas(Generic[M]):
    """The running replicas and the tombstones of a host.

    Attributes:
        unpolled: Groups that have had an input since their outputs were fetched.
        unarmed: Groups that have had an input since their deadlines were read.
        down: The hosts that are reported as unreachable.
    """

    def __init__(
        self, batches: Batches, budget: LogBudget | None, *, needs_quiescence: bool
    ) -> None:
        self.host = ""
        self.make: Make[M] | None = None
        self.groups: dict[str, Group[M]] = {}
        self.unpolled: OrderedDict[str, Group[M]] = OrderedDict()
        self.unarmed: dict[str, Group[M]] = {}
        self.down: dict[str, None] = {}
        self.announcements = Announcements(batches.notify, self.down)
        self._batches = batches
        self._budget = budget
        self._needs_quiescence = needs_quiescence
        self._storage: GroupStorage | None = None
        self._records: dict[str, Record] = {}
        # What waits until a group's deletion is durable.
        self._unreported: dict[str, list[ReplicaCreated | ReplicaRemoved]] = {}
        self._deferred: dict[str, list[tuple[Bootstrap, Request]]] = {}

    def open(self, host: str, storage: GroupStorage, make: Make[M], now: float) -> None:
        """Load the records, and start the stored replicas."""
        self.host, self.make, self._storage = host, make, storage
        self._records = {name: Record.decode(data) for name, data in storage.records.items()}
        for record in self._records.values():
            servers = [record.replica, *(each.replica for each in record.tombstones)]
            owners = {host_of(server) for server in servers if host_of(server) != server}
            if owners - {host}:
                raise ValueError(f"the storage belongs to the host {min(owners)!r}, not {host!r}")
        for name in storage.groups:
            record = self._records.get(name, _EMPTY)
            machine = self._made(name, record.replica or host, storage.stored(name), now)
            self._run(name, machine, record, now)

    def touch(self, group: Group[M]) -> M:
        """Mark a group as having had an input, and return its state machine."""
        self.unpolled[group.name] = self.unarmed[group.name] = group
        return group.machine

    # --- starting replicas

    def _checked(self, machine: Any) -> Raft:
        raft: Raft = getattr(machine, "raft", machine)
        check_type(raft, Raft, "machine")
        if self._needs_quiescence and not raft.config.quiescence:
            raise ValueError(
                "idle_timeout needs quiescence: use Config(quiescence=True), or "
                "Groups(idle_timeout=None)"
            )
        return raft

    def _made(self, name: str, server: str, stored: Stored, now: float) -> M:
        assert self.make is not None
        machine = self.make(name, server, stored, now)
        raft = self._checked(machine)
        last = max(stored.entries.last_index, stored.snapshot.index if stored.snapshot else 0)
        if (raft.id, raft.term, bool(raft.last_index)) != (
            server,
            stored.hard_state.term,
            last > 0,
        ):
            raise ValueError(
                "make must pass the server ID and `stored` to the state machine, and must not "
                "bootstrap it"
            )
        return machine

    def _run(self, name: str, machine: M, record: Record, now: float) -> Group[M]:
        group = self.groups[name] = Group(name, machine, record, self._batches)
        self.touch(group)
        self._report_down(group, now)
        return group

    def _start(self, name: str, record: Record, stored: Stored, now: float) -> Group[M]:
        machine = self._made(name, record.replica, stored, now)
        if (old := self.groups.get(name)) is None:
            self._batches.outputs.append(ReplicaCreated(name, record.replica))
        elif old.id == record.replica:
            self._stop(old, "the replica was restarted with the group's initial state", now)
        else:  # One write deletes the earlier generation and stores this replica.
            self.drop(name, rank(old.id)[0], now)
            self._unreported[name].append(ReplicaCreated(name, record.replica))
            record = evolve(record, tombstones=self._records[name].tombstones)
        self._records[name] = record
        self._batches.store(name, record)
        return self._run(name, machine, record, now)

    def add(self, name: str, machine: M, now: float) -> None:
        """Start a state machine that the application built, unless a tombstone covers it."""
        if name in self.groups:
            raise ValueError(f"the group {name!r} was already added")
        if name in self._batches.deleting:
            raise ValueError(
                f"the group {name!r} is being deleted: add the group after `persisted` has "
                "confirmed the deletion"
            )
        raft = self._checked(machine)
        record = self._records.get(name) or Record.decode(raft.group_record)
        # An empty replica adopts any cluster ID, so every tombstone with its ID covers it.
        if record.tombstone(raft.id, raft.cluster_id) is not None:
            raise ValueError(
                f"the replica {raft.id!r} of the group {name!r} was removed and cannot return: "
                "use `Groups.move` or `Groups.create`, or add a replica with a new server ID"
            )
        may_differ = bool(record.tombstones) and self.make is None
        if self.host not in ("", host_of(raft.id)) and not may_differ:
            raise ValueError(f"all groups must use the server ID {self.host!r}, not {raft.id!r}")
        self.host = self.host if may_differ else host_of(raft.id)
        if record != _EMPTY:
            self._records[name] = record
            self._batches.store(name, record)  # tells the storage that the tombstones were checked
        self._run(name, machine, record, now)

    def create(self, bootstrap: Bootstrap, request: Request, now: float) -> None:
        """Start this host's initial replica, unless it exists or was removed."""
        name, server = bootstrap.group, bootstrap.replica(self.host)
        group, record = self.groups.get(name), self._records.get(name, _EMPTY)
        generation = -1 if group is None else rank(group.id)[0]
        is_deleting = name in self._batches.deleting
        if group is not None and generation == bootstrap.generation and not is_deleting:
            self._create_again(group, bootstrap, request, now)
        elif generation == 0:
            raise ValueError(f"the group {name!r} was started with `add`: drop it first")
        elif (view := self._last_view(name, server, "")) is not None:
            if view.generation == bootstrap.generation and view.index != DROPPED:
                _check_same(bootstrap, bootstrap.cluster_id(), view.configuration.cluster_id)
            self._batches.outputs.append(GroupOutput(name, request.on_removed(server, view)))
        elif is_deleting:
            # The deletion would also delete a new snapshot file. The caller's state may change.
            if bootstrap.chunks is not None:
                bootstrap.chunks = [b"".join(bootstrap.chunks)]
            self._deferred.setdefault(name, []).append((bootstrap, request))
        else:
            record = record if group is None else _EMPTY
            self._bootstrap(bootstrap, record, HardState(), now).request(request, now)

    def _create_again(
        self, group: Group[M], bootstrap: Bootstrap, request: Request, now: float
    ) -> None:
        raft = group.raft
        if raft.last_index or group.id != bootstrap.replica(self.host):
            _check_same(bootstrap, bootstrap.cluster_id(), group.cluster_id)
        else:  # Invited, but still without the state, which the inviter may never send.
            waiting = group.requests
            group = self._bootstrap(
                bootstrap, group.record, HardState(raft.term, raft.voted_for), now
            )
            group.requests = waiting
        self.touch(group)
        group.request(request, now)

    def _bootstrap(
        self, bootstrap: Bootstrap, record: Record, vote: HardState, now: float
    ) -> Group[M]:
        name, storage = bootstrap.group, self._storage
        assert storage is not None
        files = storage.snapshots(name) if storage.is_streaming else None
        stored, cluster_id = bootstrap.stored(vote, files)
        _check_same(bootstrap, cluster_id, record.cluster_id or cluster_id)
        record = evolve(record, replica=bootstrap.replica(self.host), cluster_id=cluster_id)
        group = self._start(name, record, stored, now)
        group.is_storing = True
        self._batches.persist_first(
            name, group, Persist(0, stored.hard_state, stored.entries, stored.snapshot)
        )
        return group

    def _on_invite(self, invite: Invite, now: float) -> None:
        name, replica = invite.group, Replica.parse(invite.to)
        if self._storage is None or replica.host != self.host or not replica.number:
            return
        if (group := self.groups.get(name)) is not None:
            # A leader adds a replica only if the host has none, so the old one is no member.
            generation = rank(group.id)[0]
            if 0 < generation < replica.generation:
                self.drop(name, generation, now)
            elif (generation, group.cluster_id) == (replica.generation, invite.cluster_id):
                self.remove(group, group.view, now)
        elif name not in self._batches.deleting:
            tombstones = self._records.get(name, _EMPTY).tombstones
            record = Record(invite.to, invite.cluster_id, invite.source, tombstones)
            self._start(name, record, Stored(streaming=self._storage.is_streaming), now)

    # --- removing replicas

    def _stop(self, group: Group[M], reason: str, now: float) -> None:
        del self.groups[group.name]
        self.unpolled.pop(group.name, None)
        self.unarmed.pop(group.name, None)
        if self._budget is not None:
            self._budget.forget(group)
        if (abandon := getattr(group.machine, "abandon", None)) is not None:
            for outcome in abandon(reason, now):
                if type(outcome.context) is not LogBudget:
                    group.emit(outcome)

    def remove(self, group: Group[M], view: View, now: float) -> None:
        """Stop a replica, and replace its log with a tombstone."""
        self._stop(group, "this host's replica was removed", now)
        for request in group.requests:
            group.emit(request.on_removed(group.id, view))
        self._write_tombstone(group.name, group.id, view)
        if self.make is not None:
            self._unreported.setdefault(group.name, []).append(ReplicaRemoved(group.name, group.id))
        if view.index == DROPPED:
            self._announce(group.name, group.id, group.raft.configuration.members, view, now)

    def _write_tombstone(self, name: str, server: str, view: View) -> None:
        record = self._records.get(name, _EMPTY).with_tombstone(Tombstone(server, view))
        self._records[name] = record
        self._batches.delete(name, record)

    def last_tombstone(self, name: str) -> Tombstone:
        if not (tombstones := self._records.get(name, _EMPTY).tombstones):
            raise KeyError(name)
        return tombstones[0]

    def drop(self, name: str, generation: int, now: float) -> None:
        """End a generation of a group on this host, and tell the other members."""
        group = self.groups.get(name)
        if group is not None and rank(group.id)[0] == generation:
            view = evolve(group.view, index=DROPPED)
            self.remove(group, view, now)
            self._announce(name, group.id, (group.record.inviter or group.id,), view, now)
            return
        tombstones = self._records.get(name, _EMPTY).tombstones
        known = [each.view.generation for each in tombstones]
        if generation > max([*known, -1 if group is None else rank(group.id)[0]]):
            raise KeyError(f"this host has had no replica of generation {generation} of {name!r}")
        if generation in known:
            old = tombstones[known.index(generation)]
            view = evolve(old.view, index=DROPPED)
            if group is None:
                self._write_tombstone(name, old.replica, view)
            self._announce(name, old.replica, view.configuration.members, view, now)

    def on_deleted(self, name: str, now: float) -> None:
        """Continue what waited for a group's deletion to be durable."""
        self._batches.outputs.extend(self._unreported.pop(name, ()))
        for bootstrap, request in self._deferred.pop(name, ()):
            try:
                self.create(bootstrap, request, now)
            except ValueError as error:
                failure = request.failed(str(error), indeterminate=False)
                self._batches.outputs.append(GroupOutput(name, failure))

    def _on_excluded(self, group: Group[M], view: View, now: float) -> None:
        if group.raft.config.reuse_ids and group.id == host_of(group.id) and view.index != DROPPED:
            return  # The ID may have been added again since.
        if self.make is not None:
            self.remove(group, view, now)
        elif not group.is_removed:  # The application started the replica, and also removes it.
            group.is_removed = True
            self.touch(group)
            group.raft.stop_campaigning(now)
            self._batches.outputs.append(ReplicaRemoved(group.name, group.id))

    def _announce(
        self, name: str, source: str, servers: tuple[str, ...], view: View, now: float
    ) -> None:
        cluster_id = view.configuration.cluster_id
        for server in servers if self.make is not None else ():
            if host_of(server) != self.host and view.excludes(server, cluster_id):
                self.announcements.add(Members(name, server, source, cluster_id, view), now)

    # --- configurations

    def on_configuration(self, group: Group[M], now: float) -> None:
        """Handle a replica's new configuration, after its outputs were fetched."""
        previous = group.configuration or Configuration()
        group.configuration = group.raft.configuration
        group.configure()
        # `Raft.unreachable` ignores a server that is not a member yet.
        self._report_down(group, now)
        if self.make is not None or group.id in group.raft.configuration.removed:
            self._announce(group.name, group.id, previous.members, group.view, now)
            if group.view.excludes(group.id, group.cluster_id):
                self._on_excluded(group, group.view, now)

    def _report_down(self, group: Group[M], now: float) -> None:
        for host in self.down:
            for server in group.peers_on(host):
                group.machine.unreachable(server, now)

    # --- messages and notices

    def _last_view(self, name: str, server: str, cluster_id: str) -> View | None:
        """Return this host's latest view of a group if its replica `server` is gone for good."""
        group = self.groups.get(name)
        tombstone = self._records.get(name, _EMPTY).tombstone(server, cluster_id)
        views = [] if tombstone is None else [tombstone.view]
        if group is not None and host_of(server) != server and rank(server) < rank(group.id):
            views.append(group.view)
        return max(views, key=lambda view: (view.generation, view.index), default=None)

    def on_stranger(self, group: Group[M], message: Message | Probe) -> None:
        """Tell the sender of a message if it was removed."""
        source, cluster_id = message.source, message.cluster_id
        if group.view.excludes(source, cluster_id):
            self._batches.notify(Members(group.name, source, group.id, cluster_id, group.view))

    def answer_for_removed(self, name: str, message: Message | Notice) -> bool:
        """Answer in place of a removed replica; return whether the receiver is one."""
        to, source, cluster_id = message.to, message.source, message.cluster_id
        view = self._last_view(name, to, cluster_id)
        if view is None:
            return False
        is_asking = isinstance(message, (Probe, RequestPreVote, RequestVote))
        is_newer = is_asking and view.index > getattr(message, "index", 0)
        if is_newer or view.excludes(source, cluster_id):
            self._batches.notify(Members(name, source, to, cluster_id, view))
        if isinstance(message, (RequestPreVote, RequestVote)) and message.term > 1:
            # The candidate may not know that the removal is committed, and so still need this vote.
            denial = (False, Refusal.NOT_A_MEMBER, view.commit, view.commit_term)
            response: Message = RequestVoteResponse(source, to, message.term, *denial)
            if type(message) is RequestPreVote:
                response = RequestPreVoteResponse(source, to, message.term - 1, *denial)
            if (view.generation, view.configuration.cluster_id) == (rank(to)[0], cluster_id):
                response.cluster_id = cluster_id
                self._batches.send(name, response)
        return True

    def on_notice(self, notice: Notice, now: float) -> None:
        """Handle a notice from another host."""
        group = self.groups.get(notice.group)
        if group is not None and group.id != notice.to:
            group = None
        if type(notice) is Gone:
            self.announcements.acknowledged(notice.group, notice.source)
        elif type(notice) is Members:
            self._on_members(notice, now)
        elif group is None:
            if not self.answer_for_removed(notice.group, notice) and type(notice) is Invite:
                self._on_invite(notice, now)
        elif notice.cluster_id == group.cluster_id:
            self._on_request(group, notice, now)

    def _on_request(self, group: Group[M], notice: Notice, now: float) -> None:
        self.touch(group)
        if type(notice) is MoveRequest:
            group.on_move_request(notice, now)
        elif type(notice) is MoveRefused:
            group.on_move_refused(notice)
        elif type(notice) is Probe:
            self.on_stranger(group, notice)
            if group.raft.role is Role.LEADER:
                group.raft.wake(now)

    def _on_members(self, notice: Members, now: float) -> None:
        name, server, view = notice.group, notice.to, notice.view
        group, is_excluded = self.groups.get(name), view.excludes(server, notice.cluster_id)
        if is_excluded:
            self._batches.notify(Gone(name, notice.source, server, notice.cluster_id))
        if group is not None:
            if view.excludes(group.id, group.cluster_id):
                self._on_excluded(group, view, now)
            elif view.generation == group.view.generation and view.index > group.view.index:
                group.probe(view)
        elif self.make is not None and host_of(server) == self.host and is_excluded:
            last = self._last_view(name, server, notice.cluster_id)
            if last is None:
                self._write_tombstone(name, server, view)  # An invitation may still arrive.
            elif last.index < view.index == DROPPED and last.generation == view.generation:
                self.drop(name, view.generation, now)  # This host may know newer members.


def _check_same(bootstrap: Bootstrap, cluster_id: str, existing: str) -> None:
    if cluster_id != existing:
        raise ValueError(
            f"generation {bootstrap.generation} of the group {bootstrap.group!r} was created with "
            "other hosts or another state"
        )
