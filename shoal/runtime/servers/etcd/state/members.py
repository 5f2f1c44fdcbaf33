"""Applies etcd's membership, alarm, checksum and downgrade requests to the replicated state.

This module records membership requests in the replicated state, but does not change the Raft
configuration. Gossip and the Raft configuration determine which servers are in the cluster. The
recorded requests affect membership only indirectly. For example, a running server leaves the
cluster when the replicated state lists that server as removed. Each server's name and URLs come
from gossip, and are also recorded here so that they remain available while the server is down.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from kvstore.dialects.etcd.messages import Code
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state import rules
from shoal.runtime.servers.etcd.state.state import Attributes, Operations, Outcome, State
from shoal.runtime.servers.etcd.state.users import refused

_ACTIVATE, _DEACTIVATE = 1, 2

#: The etcd cluster version that the server reports. The only valid downgrade target is the previous
#: minor version, which `_EARLIER` matches.
CLUSTER_VERSION: Final = "3.5.0"
_EARLIER: Final = re.compile(r"3\.4(\.\d+)?")
_VERSION: Final = re.compile(r"\d+\.\d+(\.\d+)?")
_VALIDATE, _ENABLE, _CANCEL = range(3)


def announced(state: State, raft_id: str, urls: Iterable[str]) -> int | None:
    """Return the member ID that `member add` has reserved for one of the peer URLs `urls`.

    Return None if no ID is reserved, or if the ID is already assigned to the server `raft_id`.

    The member ID of a learner also counts as reserved. A learner that loses its disk and restarts
    with a new Raft ID therefore keeps its member ID.
    """
    for number in sorted(state.awaited | state.learners):
        if set(urls) & set(state.peer_urls[number]) and state.numbers.get(raft_id) != number:
            return number
    return None


def _await(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Reserve a member ID for a server that was added to the cluster but has not joined yet."""
    if message.isLearner and len(state.learners) >= message.learnersMax:
        raise refused("too many learner members in cluster")
    state.peer_urls[message.ID] = tuple(message.peerURLs)
    state.awaited.add(message.ID)
    if message.isLearner:
        state.learners.add(message.ID)
    return state.etcd.revision, None


def _enter(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Assign a newly joined server the member ID that `member add` reserved for that server.

    The reservation is found by the server's peer URLs. Without a reservation, nothing changes.
    """
    number = announced(state, message.raftID, message.peerURLs)
    if number is not None:
        state.awaited.discard(number)
        earlier = [raft_id for raft_id, given in state.numbers.items() if given == number]
        for raft_id in earlier:
            del state.numbers[raft_id]
        state.numbers[message.raftID] = number
    return state.etcd.revision, None


def _publish(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Store a server's `Attributes`, such as its name and URLs, in the replicated state.

    The attributes then remain available while that server is down.
    """
    attributes = Attributes(message.name, message.clientURLs, message.peerURLs, message.level)
    state.attributes[message.ID] = attributes
    return state.etcd.revision, None


def _checksum(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Ignore a checksum, which occurs in the stored logs of Shoal 0.3."""
    return state.etcd.revision, None


def _update(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    state.peer_urls[message.ID] = tuple(message.peerURLs)
    return state.etcd.revision, None


def _promote(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Remove a member from `state.learners`, which allows the member to become a Raft voter.

    This function does not check that the member has caught up.
    """
    if message.ID not in state.learners:
        raise refused("can only promote a learner member")
    state.learners.discard(message.ID)
    return state.etcd.revision, None


def _hold(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Revert a server to a learner, because the server did not become a voter in time."""
    if message.ID in state.peer_urls:
        state.learners.add(message.ID)
    return state.etcd.revision, None


def _remove(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    state.peer_urls.pop(message.ID, None)
    state.attributes.pop(message.ID, None)
    state.awaited.discard(message.ID)
    state.learners.discard(message.ID)
    state.removed.add(message.ID)
    return state.etcd.revision, None


def _alarm(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """List, activate or deactivate alarms; the response contains the matching alarms."""
    wanted = message.memberID, message.alarm
    found = [
        (member, kind)
        for member, kind in sorted(state.alarms)
        if wanted[0] in (0, member) and wanted[1] in (0, kind)
    ]
    if message.action == _ACTIVATE and message.alarm:
        state.alarms.add(wanted)
        found = [wanted]
    elif message.action == _DEACTIVATE:
        state.alarms.difference_update(found)
    alarms = [pb.AlarmMember(memberID=member, alarm=kind) for member, kind in found]
    return 0, pb.AlarmResponse(alarms=alarms)


def _downgrade(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
    """Validate, enable or cancel a downgrade; enabling only records the target version."""
    if message.action == _CANCEL:
        if not state.downgrade:
            raise refused("no inflight downgrade job")
        state.downgrade = ""
    else:
        if not _VERSION.fullmatch(message.version):
            raise refused("wrong downgrade target version format", Code.INVALID_ARGUMENT)
        if not _EARLIER.fullmatch(message.version):
            raise refused("invalid downgrade target version", Code.INVALID_ARGUMENT)
        if state.downgrade:
            raise refused("cluster has a downgrade job in progress")
        if message.action == _ENABLE:
            state.downgrade = message.version
    return state.etcd.revision, pb.DowngradeResponse(version=CLUSTER_VERSION)


#: The membership, alarm, checksum and downgrade requests that are replicated, by method name.
CHANGES: Final[Operations] = {
    "Await": (pb.AwaitRequest, rules.root, _await),
    "Enter": (pb.EnterRequest, rules.root, _enter),
    "Publish": (pb.PublishRequest, rules.root, _publish),
    "Checksum": (pb.ChecksumRequest, rules.root, _checksum),
    "MemberUpdate": (pb.MemberUpdateRequest, rules.root, _update),
    "MemberPromote": (pb.MemberPromoteRequest, rules.root, _promote),
    "Hold": (pb.MemberPromoteRequest, rules.root, _hold),
    "MemberRemove": (pb.MemberRemoveRequest, rules.root, _remove),
    "Alarm": (pb.AlarmRequest, rules.alarm, _alarm),
    "Downgrade": (pb.DowngradeRequest, rules.root, _downgrade),
}
