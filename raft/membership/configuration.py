"""The cluster configuration, and the rules for changing it safely.

`Configuration` is immutable. A `Change` is one of three kinds: a simple change (adding or removing
at most one voter), entering a joint configuration, or leaving a joint configuration. `raft.server`
decides when a change may be proposed.

A joint configuration has two sets of voters, and every decision needs a majority of each set. A
voter that is demoted in a joint change stays a voter of the old set until the joint configuration
is left. During the joint configuration, that voter is listed in `learners_next`. Afterwards, the
server is a learner.

This package extends the algorithm of the Raft dissertation with witnesses. A witness votes and
acknowledges entries without storing the entries' commands (payloads). No quorum may consist only of
witnesses, so a payload is committed only after a voter that is not a witness has stored the
payload. A witness can be added and removed. Because a witness lacks the payloads, a `Change` cannot
make the witness an ordinary voter or a learner.

A configuration is stored as a msgpack array, which `Configuration.encode` lays out. Its first
element is the version, 1 or 2; see `ENCODING_VERSION`. An unknown version raises `ValueError`, or
`DecodeError` in a message.

Source: Raft dissertation chapter 4; etcd-io/raft confchange/confchange.go.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from hashlib import sha256
from itertools import pairwise
from typing import Any, assert_never

import attrs
import msgpack
from attrs import field

from raft.membership.changes import (
    ID_BYTES_MAX,
    MEMBERS_MAX,
    AddLearner,
    AddVoter,
    AddWitness,
    Change,
    ChangeRefusal,
    ChangeRefused,
    DemoteVoter,
    PromoteLearner,
    RemoveMember,
    SetClusterId,
    SingleChange,
    Transition,
    UpdateMember,
    check_id,
)
from raft.membership.details import (
    ADDRESS_BYTES_MAX,
    METADATA_BYTES_MAX,
    ByServer,
    check_address,
    check_cluster_id,
    check_metadata,
)
from raft.membership.quorum import majority

ENCODING_VERSION = 2
"""The latest version of the encoding of a `Configuration`.

Version 2 adds the addresses, the metadata, the cluster ID and the removed server IDs.

Every change to the encoding needs a new version. Otherwise an older server could ignore a new
field, and disagree with the other servers about which servers form a quorum.
"""

# Shared by all configurations without addresses or metadata.
_NONE: Mapping[str, Any] = ByServer[str]({})
_VOTE_FIELDS = 6
_DETAILS = ("addresses", "metadata", "cluster_id", "removed")
# Three attributes are encoded at the start of `removed`, with these prefixes. Servers that do not
# know the attributes then still decode the configuration.
_WITNESS_PREFIX = "\0witness "
_PREDECESSOR_PREFIX = "\0predecessor "
_BOOTSTRAP_PREFIX = "\0bootstrap "
PREDECESSORS_MAX = 8
_ID_SIZE = ID_BYTES_MAX + 3
_DETAILS_SIZE = 2 * _ID_SIZE + ADDRESS_BYTES_MAX + METADATA_BYTES_MAX + 6
_ENCODED_BYTES_MAX = MEMBERS_MAX * (6 * _ID_SIZE + 3 * _DETAILS_SIZE) + 256


def _sorted_ids(servers: Iterable[str]) -> tuple[str, ...]:
    if type(servers) is tuple and not servers:  # as most lists of a configuration are
        return ()
    if isinstance(servers, str) or not isinstance(servers, Iterable):
        raise TypeError(
            "voters, learners and witnesses must be lists of server IDs, such as ['n1', 'n2'], "
            f"not {type(servers).__name__}"
        )
    ids = tuple(sorted(map(check_id, servers)))
    if len(ids) > MEMBERS_MAX:
        raise ValueError(f"a configuration lists {len(ids)} servers; the limit is {MEMBERS_MAX}")
    if len(set(ids)) < len(ids):
        twice = next(id_ for id_, following in pairwise(ids) if id_ == following)
        raise ValueError(f"the server ID {twice!r} is listed twice")
    return ids


def _removed_ids(servers: Iterable[str]) -> tuple[str, ...]:
    """Validate the IDs of removed servers, and return the IDs in their original order."""
    ids = servers if isinstance(servers, str) else tuple(servers)
    _sorted_ids(ids)
    return tuple(ids)


def _short_id(server: str) -> str:
    """Return `server`, or its hash if the ID is too long to follow `_WITNESS_PREFIX`."""
    data = server.encode()
    return server if len(data) + len(_WITNESS_PREFIX) <= ID_BYTES_MAX else sha256(data).hexdigest()


def _predecessors(clusters: Iterable[tuple[str, int]]) -> tuple[tuple[str, int], ...]:
    found = dict.fromkeys((check_cluster_id(id_), _number(origin)) for id_, origin in clusters)
    return tuple(found)[:PREDECESSORS_MAX]


def _number(value: int) -> int:
    if type(value) is not int or not 0 <= value < 1 << 63:
        raise ValueError("an index or an origin must be an integer from 0 to 2**63 - 1")
    return value


def _take(ids: list[str], prefix: str) -> list[str]:
    """Remove the leading IDs that have `prefix`, and return them without it."""
    taken = []
    while ids and ids[0].startswith(prefix):
        taken.append(ids.pop(0).removeprefix(prefix))
    return taken


def _auto_leave(value: bool) -> bool:
    """Validate and return `auto_leave`. The value is untrusted, so an error shows only its type."""
    if not isinstance(value, bool):
        raise TypeError(f"auto_leave must be a bool, not {type(value).__name__}")
    return value


def _addresses(values: Mapping[str, str]) -> Mapping[str, str]:
    return _by_server(values, check_address)


def _metadata(values: Mapping[str, bytes]) -> Mapping[str, bytes]:
    return _by_server(values, check_metadata)


def _by_server(values: Mapping[str, Any], check: Callable[[Any], Any]) -> Mapping[str, Any]:
    """Validate addresses or metadata, and return them as an immutable mapping."""
    if not isinstance(values, (dict, Mapping)):  # The test for `Mapping` is slow.
        raise TypeError(
            f"addresses and metadata must be mappings by server ID, not {type(values).__name__}"
        )
    checked = {check_id(id_): check(value) for id_, value in values.items()}
    return ByServer(checked) if any(checked.values()) else _NONE


def _only(values: Mapping[str, Any], servers: Collection[str]) -> dict[str, Any]:
    return {server: value for server, value in values.items() if server in servers}


def _witnesses_decide(witnesses: Iterable[str], *halves: Collection[str]) -> bool:
    """Return whether `witnesses` alone are a majority of any of the voter sets in `halves`."""
    return any(half and len({*witnesses} & {*half}) >= majority(len(half)) for half in halves)


@attrs.frozen
class Configuration:
    """The members of a cluster; immutable.

    A server that has not yet joined a cluster has an empty configuration.

    Attributes:
        voters: The voting members; in a joint configuration, the voters of the new configuration.
        voters_outgoing: Voters of the old configuration; empty unless joint.
        learners: Servers that receive the log but do not vote. No learner is in `voters` or
            `voters_outgoing`.
        learners_next: The servers in `voters_outgoing` that become learners when the joint
            configuration ends.
        witnesses: The servers in `voters` or `voters_outgoing` that vote but store no commands, and
            cannot be the leader.
        auto_leave: Whether the leader ends the joint configuration automatically.
        addresses: The members' addresses by server ID, in any format that the calling code chooses.
            Members without an address are omitted.
        metadata: Application-defined bytes by server ID. Members without metadata are omitted.
        cluster_id: The cluster's ID, or "" if it has none. `Raft.bootstrap` generates an ID if this
            attribute is empty.
        removed: The IDs of the last 1,024 removed servers, oldest first. The leader maintains this
            list, unless `Config.reuse_ids` is set.
        removed_witnesses: The IDs of the last 512 removed witnesses, which may rejoin only as
            witnesses. They count towards the limit of `removed`.
        predecessors: The ID and origin of up to 8 clusters from whose backups this one descends,
            latest first. An unknown origin is 0.
        bootstrap_index: In a first configuration, the index of the last of `Raft.bootstrap`'s
            `commands`, or 0. A server with a shorter log does not campaign.

    The lists of members are sorted, so the order in which IDs are passed does not affect equality.
    Comparison ignores `cluster_id` and the attributes after it.

    Raises:
        ValueError: A value is invalid, an ID is listed twice, or attributes contradict each other.

    >>> str(Configuration(voters=("n1", "n2", "n3")).apply(Change([AddLearner("n4")])))
    'voters=(n1 n2 n3) learners=(n4)'
    """

    voters: tuple[str, ...] = field(default=(), converter=_sorted_ids)
    voters_outgoing: tuple[str, ...] = field(default=(), converter=_sorted_ids)
    learners: tuple[str, ...] = field(default=(), converter=_sorted_ids)
    learners_next: tuple[str, ...] = field(default=(), converter=_sorted_ids)
    witnesses: tuple[str, ...] = field(default=(), converter=_sorted_ids)
    auto_leave: bool = field(default=False, converter=_auto_leave)
    addresses: Mapping[str, str] = field(factory=dict, converter=_addresses, kw_only=True)
    metadata: Mapping[str, bytes] = field(factory=dict, converter=_metadata, kw_only=True)
    cluster_id: str = field(default="", converter=check_cluster_id, kw_only=True, eq=False)
    removed: tuple[str, ...] = field(default=(), converter=_removed_ids, kw_only=True, eq=False)
    removed_witnesses: tuple[str, ...] = field(
        default=(), converter=_removed_ids, kw_only=True, eq=False, repr=False
    )
    predecessors: tuple[tuple[str, int], ...] = field(
        default=(), converter=_predecessors, kw_only=True, eq=False, repr=False
    )
    bootstrap_index: int = field(default=0, converter=_number, kw_only=True, eq=False, repr=False)

    def __attrs_post_init__(self) -> None:
        voters, outgoing = set(self.voters), set(self.voters_outgoing)
        if not voters and (outgoing or self.learners):
            raise ValueError(
                "a configuration with learners or outgoing voters must have at least one voter"
            )
        if not outgoing.issuperset(self.learners_next):
            raise ValueError("learners_next may only contain outgoing voters")
        if not voters.isdisjoint(self.learners_next):
            raise ValueError("learners_next may not contain new voters")
        if not (voters | outgoing).isdisjoint(self.learners):
            raise ValueError("a server cannot be both a learner and a voter")
        if not (voters | outgoing).issuperset(self.witnesses):
            raise ValueError("every witness must also be listed as a voter")
        if not set(self.witnesses).isdisjoint(self.learners_next):
            raise ValueError("a witness cannot become a learner")
        if self.auto_leave and not outgoing:
            raise ValueError("auto_leave needs a joint configuration")
        if self.witnesses and _witnesses_decide(self.witnesses, voters, outgoing):
            raise ValueError(ChangeRefusal.WITNESS_QUORUM.value)
        self._check_details()

    def _check_details(self) -> None:
        members = set(self.members)
        if unknown := sorted({*self.addresses, *self.metadata} - members):
            raise ValueError(f"{unknown[0]!r} has an address or metadata but is not a member")
        if not members.isdisjoint(self.removed):
            raise ValueError("a removed server cannot be a member")

    # --- queries

    @property
    def is_joint(self) -> bool:
        """Whether this is a joint configuration, in which decisions need two majorities."""
        return bool(self.voters_outgoing)

    @property
    def members(self) -> tuple[str, ...]:
        """The IDs of all voters, outgoing voters and learners, sorted."""
        if not (self.voters_outgoing or self.learners):
            return self.voters
        return tuple(sorted({*self.voters, *self.voters_outgoing, *self.learners}))

    @property
    def all_voters(self) -> tuple[str, ...]:
        """The IDs in `voters` and `voters_outgoing`, sorted and without duplicates."""
        if not self.voters_outgoing:
            return self.voters
        return tuple(sorted({*self.voters, *self.voters_outgoing}))

    def is_electable(self, server: str) -> bool:
        """Return whether a server can be the leader: it is a voter and not a witness."""
        is_voter = server in self.voters or server in self.voters_outgoing
        return is_voter and server not in self.witnesses

    def was_witness(self, server: str) -> bool:
        """Return whether `server` is recorded as a removed witness."""
        return bool(self.removed_witnesses) and _short_id(server) in self.removed_witnesses

    def __str__(self) -> str:
        """Return a one-line description in etcd-io/raft's format, extended with witnesses."""

        def listed(ids: Iterable[str]) -> str:
            return f"({' '.join(ids)})"

        parts = [f"voters={listed(self.voters)}"]
        if self.voters_outgoing:
            parts[0] += f"&&{listed(self.voters_outgoing)}"
        others = ("learners", "learners_next", "witnesses")
        parts += [f"{name}={listed(ids)}" for name in others if (ids := getattr(self, name))]
        if self.auto_leave:
            parts.append("autoleave")
        return " ".join(parts)

    # --- transitions

    def apply(self, change: Change) -> Configuration:
        """Return the configuration that results from a change.

        Raises:
            ChangeRefused: The configuration does not allow the change.
        """
        if change.leaves_joint:
            return self.leave_joint()
        singles = (*change.changes, *change.updates)
        if change.enters_joint:
            auto_leave = change.transition is not Transition.EXPLICIT
            return self.enter_joint(singles, auto_leave=auto_leave)
        return self.simple(singles)

    def successor(self, change: Change, *, reuse_ids: bool = False) -> Configuration:
        """Return the configuration that a leader proposes for `change`.

        This method works like `apply(change)`, and also records in `removed` the servers that cease
        to be members. If `reuse_ids` is true, `removed` is cleared instead, so the change may add a
        server that was removed earlier.

        Raises:
            ChangeRefused: The configuration does not allow the change.
        """
        current = attrs.evolve(self, removed=()) if reuse_ids else self
        result = current.apply(change).retiring(current, reuse_ids=reuse_ids)
        kept = {each.id for each in change.changes if type(each) is RemoveMember and each.keep_id}
        kept.intersection_update(self.learners)
        return attrs.evolve(result, removed=[id_ for id_ in result.removed if id_ not in kept])

    def retiring(self, previous: Configuration, *, reuse_ids: bool = False) -> Configuration:
        """Return a copy that records which members of `previous` this configuration removes.

        `removed` and `removed_witnesses` continue the lists of `previous`, without the members of
        this configuration. If `reuse_ids` is true, `removed` is empty.
        """
        members = set(self.members)
        rejoined = set(map(_short_id, members))
        witnesses = dict.fromkeys(
            (*previous.removed_witnesses, *map(_short_id, previous.witnesses))
        )
        marked = [id_ for id_ in witnesses if id_ not in rejoined][-MEMBERS_MAX // 2 :]
        former = () if reuse_ids else (*previous.removed, *previous.members)
        room = MEMBERS_MAX - len(marked) - len(self.predecessors)
        gone = [id_ for id_ in former if id_ not in members][-room:]
        return attrs.evolve(self, removed=gone, removed_witnesses=marked)

    def simple(self, changes: Iterable[SingleChange]) -> Configuration:
        """Return the configuration after changes that add or remove at most one voter.

        Every old majority overlaps every new majority, so no joint configuration is needed
        (dissertation 4.1).

        Raises:
            ChangeRefused: The configuration is joint, more than one voter would change, or one of
                `changes` is not allowed.
        """
        if self.is_joint:
            raise ChangeRefused(ChangeRefusal.JOINT)
        draft = _Draft(self)
        draft.make(changes)
        if len(draft.voters.symmetric_difference(self.voters)) > 1:
            raise ChangeRefused(ChangeRefusal.MANY_VOTERS)
        return draft.finish(self)

    def enter_joint(
        self, changes: Iterable[SingleChange], *, auto_leave: bool = False
    ) -> Configuration:
        """Apply `changes`, and return the result as a joint configuration.

        The current voters become `voters_outgoing`.

        Raises:
            ChangeRefused: The configuration is already joint or has no voters, or one of `changes`
                is not allowed.
        """
        if self.is_joint:
            raise ChangeRefused(ChangeRefusal.ALREADY_JOINT)
        if not self.voters:
            raise ChangeRefused(ChangeRefusal.NO_VOTERS)
        draft = _Draft(self)
        draft.voters_outgoing = set(self.voters)
        draft.make(changes)
        return draft.finish(self, auto_leave=auto_leave)

    def leave_joint(self) -> Configuration:
        """Return the configuration that follows this joint configuration.

        `voters_outgoing` is cleared, and the servers in `learners_next` become learners.

        Raises:
            ChangeRefused: The configuration is not joint.
        """
        if not self.is_joint:
            raise ChangeRefused(ChangeRefusal.NOT_JOINT)
        members = {*self.voters, *self.learners, *self.learners_next}
        return Configuration(
            voters=self.voters,
            learners=(*self.learners, *self.learners_next),
            witnesses=set(self.witnesses).intersection(self.voters),
            addresses=_only(self.addresses, members),
            metadata=_only(self.metadata, members),
            cluster_id=self.cluster_id,
            removed=self.removed,
            removed_witnesses=self.removed_witnesses,
            predecessors=self.predecessors,
        )

    # --- encoding

    def encode(self, *, portable: bool = False) -> bytes:
        """Encode the configuration as bytes, using the oldest format version that can hold it.

        Args:
            portable: Whether to omit `cluster_id` and `removed`. If they are omitted and the
                configuration has no addresses or metadata, the result has format version 1, which
                is the form in the log and on the wire.
        """
        votes = (
            self.voters,
            self.voters_outgoing,
            self.learners,
            self.learners_next,
            self.witnesses,
            self.auto_leave,
        )
        removed = [_WITNESS_PREFIX + id_ for id_ in self.removed_witnesses]
        removed += [f"{_PREDECESSOR_PREFIX}{origin} {id_}" for id_, origin in self.predecessors]
        removed += [f"{_BOOTSTRAP_PREFIX}{self.bootstrap_index}"] if self.bootstrap_index else []
        removed += self.removed[len(removed) - MEMBERS_MAX :]
        identity = ("", ()) if portable else (self.cluster_id, removed)
        details = (dict(self.addresses), dict(self.metadata), *identity)
        elements = (ENCODING_VERSION, *votes, *details) if any(details) else (1, *votes)
        return bytes(msgpack.packb(elements))

    @classmethod
    def decode(cls, data: bytes) -> Configuration:
        """Decode the result of `encode`.

        Raises:
            ValueError: `data` is not an encoded configuration of a supported version.
        """
        elements = _unpack_elements(data)
        try:
            details = dict(zip(_DETAILS, elements[_VOTE_FIELDS:], strict=False))
            details["removed"] = removed = list(_removed_ids(details.get("removed", ())))
            details["removed_witnesses"] = _take(removed, _WITNESS_PREFIX)
            clusters = [each.split(" ", 1) for each in _take(removed, _PREDECESSOR_PREFIX)]
            details["predecessors"] = [(id_, int(origin)) for origin, id_ in clusters]
            details["bootstrap_index"] = max(map(int, _take(removed, _BOOTSTRAP_PREFIX)), default=0)
            configuration = cls(*elements[:_VOTE_FIELDS], **details)
        except (ValueError, TypeError):
            raise ValueError("the encoded configuration has invalid members") from None
        if configuration.encode() != data:
            raise ValueError("the encoded configuration is not in canonical form")
        return configuration


NO_MEMBERS = Configuration()


def _unpack_elements(data: bytes) -> Sequence[Any]:
    """Decode a configuration's msgpack array, and return the elements after the version number."""
    if len(data) > _ENCODED_BYTES_MAX:
        raise ValueError(f"the encoded configuration has more than {_ENCODED_BYTES_MAX} bytes")
    try:
        # Msgpack allocates memory for every element that a header declares, at each nesting level.
        # `skip` allocates none, and fails unless all declared elements are present.
        claims = msgpack.Unpacker(read_size=1, max_buffer_size=_ENCODED_BYTES_MAX)
        claims.feed(data)
        claims.skip()
        elements = msgpack.unpackb(
            data, use_list=False, max_array_len=MEMBERS_MAX, max_map_len=3 * MEMBERS_MAX
        )
    except (ValueError, TypeError, msgpack.OutOfData):
        raise ValueError("the encoded configuration is not a single msgpack value") from None
    if type(elements) is not tuple or not elements:
        raise ValueError("the encoded configuration is not a non-empty array")
    if elements[0] not in (1, ENCODING_VERSION):
        version = elements[0] if type(elements[0]) is int else type(elements[0]).__name__
        raise ValueError(
            f"the encoded configuration has version {version}, expected 1 or {ENCODING_VERSION}"
        )
    return elements[1:]


class _Draft:
    """A mutable copy of a configuration, to which changes such as `AddVoter` are applied."""

    __slots__ = (
        "addresses",
        "cluster_id",
        "learners",
        "learners_next",
        "metadata",
        "voters",
        "voters_outgoing",
        "witnesses",
    )

    def __init__(self, configuration: Configuration) -> None:
        self.voters = set(configuration.voters)
        self.voters_outgoing = set(configuration.voters_outgoing)
        self.learners = set(configuration.learners)
        self.learners_next = set(configuration.learners_next)
        self.witnesses = set(configuration.witnesses)
        self.addresses = dict(configuration.addresses)
        self.metadata = dict(configuration.metadata)
        self.cluster_id = configuration.cluster_id

    def make(self, changes: Iterable[SingleChange]) -> None:
        """Apply changes in order, or raise `ChangeRefused`."""
        for change in changes:
            self._make_one(change)
            if isinstance(change, (AddVoter, AddLearner, AddWitness, UpdateMember)):
                self._update(change)
        if not self.voters:
            raise ChangeRefused(ChangeRefusal.ALL_REMOVED)

    def _make_one(self, change: SingleChange) -> None:
        match change:
            case AddVoter(server):
                self._add_voter(server)
            case AddLearner(server):
                self._add_learner(server)
            case AddWitness(server):
                self._add_witness(server)
            case RemoveMember(server):
                self._remove(server)
            case PromoteLearner(server):
                self._promote(server)
            case DemoteVoter(server):
                self._demote(server)
            case UpdateMember(server):
                self._check_member(server)
            case SetClusterId(cluster_id):
                self._set_cluster_id(cluster_id)
            case _:
                assert_never(change)

    def finish(self, before: Configuration, *, auto_leave: bool = False) -> Configuration:
        """Return the result of the changes to `before`, or raise `ChangeRefused`."""
        voters = self.voters | self.voters_outgoing
        self.witnesses &= voters
        stayed = (voters | self.learners).intersection(before.members)
        # Removing and re-adding a server in one change also counts as changing its kind, because
        # the server stays a member and its acknowledgements remain valid.
        if self.witnesses.symmetric_difference(before.witnesses) & stayed:
            raise ChangeRefused(ChangeRefusal.WITNESS_FIXED)
        if _witnesses_decide(self.witnesses, self.voters, self.voters_outgoing):
            raise ChangeRefused(ChangeRefusal.WITNESS_QUORUM)
        members = voters | self.learners
        if not members.isdisjoint(before.removed):
            raise ChangeRefused(ChangeRefusal.REMOVED_ID)
        if any(map(before.was_witness, members - self.witnesses)):
            raise ChangeRefused(ChangeRefusal.WITNESS_FIXED)
        return Configuration(
            self.voters,
            self.voters_outgoing,
            self.learners,
            self.learners_next,
            self.witnesses,
            auto_leave,
            addresses=_only(self.addresses, members),
            metadata=_only(self.metadata, members),
            cluster_id=self.cluster_id,
            removed=before.removed,
            removed_witnesses=before.removed_witnesses,
            predecessors=before.predecessors,
        )

    def _update(self, change: AddVoter | AddLearner | AddWitness | UpdateMember) -> None:
        if change.address is not None:
            self.addresses[change.id] = change.address
        if change.metadata is not None:
            self.metadata[change.id] = change.metadata

    def _check_member(self, server: str) -> None:
        if server not in self.voters | self.voters_outgoing | self.learners:
            raise ChangeRefused(ChangeRefusal.NOT_A_MEMBER)

    def _set_cluster_id(self, cluster_id: str) -> None:
        if self.cluster_id not in ("", cluster_id):
            raise ChangeRefused(ChangeRefusal.CLUSTER_ID_FIXED)
        self.cluster_id = cluster_id

    def _add_voter(self, server: str) -> None:
        """Make a server a voter; in a joint configuration, a voter of the new configuration."""
        self._refuse_witness(server)
        self.learners.discard(server)
        self.learners_next.discard(server)
        self.voters.add(server)

    def _add_learner(self, server: str) -> None:
        """Make a server a learner, or add it to `learners_next` if it is an outgoing voter."""
        self._refuse_witness(server)
        self.voters.discard(server)
        (self.learners_next if server in self.voters_outgoing else self.learners).add(server)

    def _add_witness(self, server: str) -> None:
        self._remove(server)
        self.witnesses.add(server)
        self.voters.add(server)

    def _promote(self, server: str) -> None:
        if server not in self.learners and server not in self.learners_next:
            raise ChangeRefused(ChangeRefusal.NOT_A_LEARNER)
        self._add_voter(server)

    def _demote(self, server: str) -> None:
        if server not in self.voters:
            raise ChangeRefused(ChangeRefusal.NOT_A_VOTER)
        self._add_learner(server)

    def _remove(self, server: str) -> None:
        """Remove a server. An outgoing voter remains one until the joint configuration ends."""
        self.voters.discard(server)
        self.learners.discard(server)
        self.learners_next.discard(server)
        if server not in self.voters_outgoing:
            self.witnesses.discard(server)

    def _refuse_witness(self, server: str) -> None:
        """Raise `ChangeRefused` if `server` is a witness, whose role cannot be changed."""
        if server in self.witnesses:
            raise ChangeRefused(ChangeRefusal.WITNESS_FIXED)
