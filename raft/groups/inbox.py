"""Handles notices, and answers the messages for replicas that this host does not run."""

from __future__ import annotations

from typing import Generic

from raft.groups.batches import Batches
from raft.groups.disks import DiskChecks
from raft.groups.group import FAILED, Group, M
from raft.groups.identity import DROPPED, Replica, View, host_of, rank
from raft.groups.notices import (
    Disks,
    Gone,
    Invite,
    Members,
    Missing,
    MoveRefused,
    MoveRequest,
    Notice,
    Probe,
)
from raft.groups.replicas import Replicas
from raft.messages import (
    Message,
    Refusal,
    RequestPreVote,
    RequestPreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from raft.outputs import Role


class Inbox(Generic[M]):
    """The receiving side of the protocol between hosts."""

    def __init__(self, replicas: Replicas[M], batches: Batches) -> None:
        self.disks = DiskChecks(replicas, batches)
        self._replicas = replicas
        self._batches = batches

    def on_notice(self, notice: Notice, disk: str, now: float) -> None:
        """Handle a notice from a frame with the disk ID `disk`."""
        replicas, name = self._replicas, notice.group
        group = replicas.groups.get(name)
        if type(notice) is Gone:
            if replicas.tombstones.on_gone(notice, now):
                replicas.save(name)
        elif type(notice) is Members:
            self._on_members(notice, disk, now)
        elif group is None or (group.id, group.cluster_id) != (notice.to, notice.cluster_id):
            if isinstance(notice, (Invite, Probe, MoveRequest)):
                self.answer_for_absent(name, notice, disk, now)
        elif type(notice) is Missing:
            self.disks.on_missing(group, notice, disk, now)
        elif self.disks.is_known(group, notice.source, disk, now):
            self._on_request(group, notice, now)

    def _on_request(self, group: Group[M], notice: Notice, now: float) -> None:
        self._replicas.touch(group)
        if type(notice) is MoveRequest:
            group.on_move_request(notice, now)
        elif type(notice) is MoveRefused:
            group.on_move_refused(notice)
        elif type(notice) is Disks:
            self.disks.on_disks(group, notice, now)
        elif type(notice) is Probe:
            self.on_stranger(group, notice)
            if group.raft.role is Role.LEADER:
                group.raft.wake(now)

    def on_stranger(self, group: Group[M], message: Message | Probe) -> None:
        """Tell the sender of a message if it was removed."""
        source, cluster_id = message.source, message.cluster_id
        if group.view.excludes(source, cluster_id):
            self._batches.notify(Members(group.name, source, group.id, cluster_id, group.view))

    # --- views

    def _on_members(self, notice: Members, disk: str, now: float) -> None:
        replicas, tombstones = self._replicas, self._replicas.tombstones
        name, server, view = notice.group, notice.to, notice.view
        is_excluded = view.excludes(server, notice.cluster_id)
        own = [each for each in replicas.all_of(name) if view.describes(each.id, each.cluster_id)]
        for replica in own:
            # Hosts that have lost their disks may have begun a second history.
            if view.index != DROPPED and not self.disks.is_known(replica, notice.source, disk, now):
                continue
            if view.excludes(replica.id, replica.cluster_id):
                replicas.on_excluded(replica, view, now)
            elif isinstance(replica, Group) and view.index > replica.view.index:
                replica.probe(view)
        if not own and is_excluded and replicas.is_managed and host_of(server) == replicas.host:
            last = tombstones.of(name, server, view.cluster_id)
            if last is not None and last.view.index < view.index == DROPPED:
                tombstones.add_dropped(name, last.replica, view, (), now)
                replicas.save(name)
            elif last is None or not last.covers(server, view.cluster_id):
                tombstones.add(name, server, view, was_hosted=False)
                replicas.save(name)
        if is_excluded:
            last = tombstones.of(name, server, view.cluster_id)
            contacts = () if last is None else last.contacts
            replicas.when_saved(name, Gone(name, notice.source, server, view.cluster_id, contacts))

    # --- replicas that do not run

    def answer_for_absent(
        self, name: str, message: Message | Notice, disk: str, now: float
    ) -> bool:
        """Answer for a replica that does not run here; return whether the host knows of it."""
        replicas, to, cluster_id = self._replicas, message.to, message.cluster_id
        own = [each for each in replicas.all_of(name) if each.view.describes(to, cluster_id)]
        covering = [each.view for each in replicas.tombstones.covering(name, to, cluster_id)]
        views = [view for view in covering if view.describes(to, cluster_id)]
        views += [each.view for each in own if host_of(to) != to and rank(to) < rank(each.id)]
        if views:
            self._answer_for_removed(name, message, max(views, key=lambda view: view.index), now)
        elif covering:
            self._say_missing(name, message, "its host has had another group of this name", now)
        elif own and own[0].id == to:
            if own[0].phase is FAILED:
                self._say_missing(name, message, "it could not start", now)
        elif type(message) is Invite:
            self._on_invite(message, disk, now)
        else:
            self._say_missing(name, message, "", now)
            return False
        return True

    def _answer_for_removed(
        self, name: str, message: Message | Notice, view: View, now: float
    ) -> None:
        to, source, cluster_id = message.to, message.source, message.cluster_id
        is_asking = isinstance(message, (Probe, RequestPreVote, RequestVote))
        is_newer = is_asking and view.index > getattr(message, "index", 0)
        if is_newer or view.excludes(source, cluster_id):
            self._batches.notify(Members(name, source, to, cluster_id, view))
        if not view.excludes(to, cluster_id):
            self._say_missing(name, message, "its host has removed it", now)
        if isinstance(message, (RequestPreVote, RequestVote)) and message.term > 1:
            # The candidate may not know that the removal is committed, and so still need this vote.
            denial = (False, Refusal.NOT_A_MEMBER, view.commit, view.commit_term)
            response: Message = RequestVoteResponse(source, to, message.term, *denial)
            if type(message) is RequestPreVote:
                response = RequestPreVoteResponse(source, to, message.term - 1, *denial)
            response.cluster_id = cluster_id
            self._batches.send(name, response)

    def _say_missing(self, name: str, message: Message | Notice, reason: str, now: float) -> None:
        if self._replicas.is_managed and host_of(message.to) == self._replicas.host:
            self._replicas.identify_disk(now)
            header = name, message.source, message.to, message.cluster_id
            self._batches.notify(Missing(*header, reason))

    def _on_invite(self, invite: Invite, disk: str, now: float) -> None:
        replicas, name, new = self._replicas, invite.group, Replica.parse(invite.to)
        is_valid = replicas.is_managed and new.host == replicas.host and new.number
        if not is_valid or name in self._batches.changing:
            return
        current = replicas.current(name)
        if current is None or (
            0 < current.view.generation < new.generation
            and current.cluster_id in invite.predecessors
        ):
            replicas.invite(invite, now)
        elif current.view.describes(invite.to, invite.cluster_id):
            # A leader adds a replica only if the host has none, so the old one is no member.
            if self.disks.is_known(current, invite.source, disk, now):
                replicas.remove(current, current.view, now)
        else:
            self._say_missing(name, invite, "its host has another group of this name", now)
