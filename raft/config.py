"""The settings of a server, with their units, defaults and valid combinations.

Source: Raft dissertation chapters 3, 4, 6 and 9; etcd-io/raft Config. Names in parentheses, such as
MaxSizePerMsg, are the corresponding fields of etcd's Config. Like etcd, this module rejects lease
reads without check-quorum. Unlike etcd, this module also rejects a message size limit of zero.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from attrs import Attribute, field, frozen

_Check = Callable[[Any, "Attribute[Any]", Any], None]


def _number(low: float, high: float, *, whole: bool = False) -> _Check:
    """Return a validator that accepts a number from `low` to `high` inclusive."""
    kinds, called = (int, "an integer") if whole else ((int, float), "a number")

    def check(_: object, attribute: Attribute[Any], value: Any) -> None:
        if isinstance(value, bool) or not isinstance(value, kinds):
            raise TypeError(f"{attribute.name} must be {called}, not {value!r}")
        if not low <= value <= high:
            raise ValueError(f"{attribute.name} must be within [{low}, {high}], not {value!r}")

    return check


def _count(low: int, high: int) -> _Check:
    """Return a validator that accepts an integer from `low` to `high` inclusive."""
    return _number(low, high, whole=True)


def _flag(_: object, attribute: Attribute[Any], value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"{attribute.name} must be a bool, not {value!r}")


_SIZE_MAX = 1 << 40
#: Fields that `Config.check_reload` refuses to change.
_FIXED = ("lease_reads", "quiescence", "persists_max", "gated_messages_max")


@frozen(kw_only=True)
class Config:
    """The settings of one server. Durations are in seconds, and sizes are in bytes.

    All servers of a cluster should agree on `election_timeout`, `check_quorum` and `lease_reads`.
    These settings determine how long a voter denies vote requests after it has heard from the
    leader. A leader lease is safe only if the voters that acknowledged the lease deny vote requests
    until the lease has expired.

    Attributes:
        election_timeout: Minimum time without contact from a leader before a server starts an
            election (etcd's ElectionTick). With `check_quorum`, a leader steps down if no quorum
            has responded for this long.
        election_timeout_max: The randomized election timeout is uniform in [`election_timeout`,
            `election_timeout_max`). A value of 0 sets the upper bound to twice `election_timeout`.
        heartbeat_interval: Time between a leader's heartbeats. It must be less than
            `election_timeout`; a tenth of the election timeout is recommended.
        pre_vote: Whether a server checks that it could win an election before it increments its
            term (dissertation 9.6). With `check_quorum`, a voter denies pre-votes while it is in
            contact with a leader. Without `check_quorum`, a partitioned server whose log is up to
            date may depose the leader when the partition heals. A server without `pre_vote` can
            prevent the election of servers with a longer `election_timeout`.
        check_quorum: Whether a leader steps down when it loses contact with a quorum (dissertation
            6.2). The setting also enables leader stickiness (dissertation 4.2.3): a server that is
            in contact with a leader denies vote requests, except those from the leader itself or
            for a leadership transfer.
        lease_reads: Whether `read(lease=True)` is allowed. With lease reads, a restarted server
            denies votes for one `election_timeout`, because the leader may still hold a lease that
            this server acknowledged before the restart. Leadership transfers are exempt.
        clock_drift_bound: Maximum difference in speed between the fastest and the slowest clock in
            the cluster, as a fraction (0.01 is 1%). A larger value shortens leases (see
            `lease_duration`).
        priority: This server's election priority. A server that could itself become the leader
            denies its vote to a candidate with a lower priority, unless the candidate's log is more
            up to date than the server's log. Priorities affect only liveness, not safety (as in
            raft-rs).
        priority_transfer: Whether a leader transfers leadership to the available voter with the
            highest priority, if that priority is above the leader's. The transfer starts only after
            that voter has kept up with the leader's log for three election timeouts. This waiting
            period doubles after each transfer attempt, up to 96 election timeouts. Such a transfer
            can undo a call of `Raft.transfer`.
        reuse_ids: Whether the ID of a removed server may be added again. Use the same value on all
            servers. Reusing an ID is safe only if the server rejoins with all of its persisted
            state, which you must ensure yourself. A removed witness can rejoin only as a witness.
        disk_timeout: Time after which a leader with a stalled disk steps down. The disk counts as
            stalled while committed entries are waiting to be written and no write completes. A
            value of 0 means four times `election_timeout`. While the leader writes a snapshot, the
            timeout is one second longer for each 10 MB of the snapshot.
        append_size_max: Maximum encoded size (see `raft.codec.encode`) of a message that carries
            entries or a snapshot chunk (MaxSizePerMsg). An entry that exceeds the limit is sent
            alone in one oversized message. If the limit is below 512 bytes, the encoding overhead
            does not count towards the limit.
        append_entries_max: Maximum number of entries in one message.
        inflight_messages_max: Maximum number of unacknowledged messages with entries per follower
            (MaxInflightMsgs).
        inflight_size_max: Maximum total size of the unacknowledged entries per follower. The last
            message that is sent may take the total above this limit. The limit must be at least
            `append_size_max`.
        uncommitted_size_max: Maximum total size of the leader's backlog
            (MaxUncommittedEntriesSize). The backlog consists of the proposals that are not yet
            committed, or are not yet durable on the leader. If the backlog is empty, this limit
            does not apply to the next proposal. A follower also stops accepting entries while this
            many bytes are waiting to be written to its disk.
        uncommitted_entries_max: Maximum number of entries in the leader's backlog (see
            `uncommitted_size_max`). A follower also stops accepting entries while this many entries
            are waiting to be written to its disk.
        gated_messages_max: Maximum number of outgoing messages that are withheld until a disk write
            is durable. Beyond this limit, messages that would be withheld are dropped, as if the
            network had lost them. The limit must be at least `persists_max`.
        payload_size_max: Maximum size of one proposal.
        committed_entries_max: Maximum number of entries in one `EntriesCommitted`.
        forwarding: Whether `Raft.forward` may send proposals to the leader, and whether this server
            accepts forwarded proposals while it is the leader. A forwarded proposal can be applied
            twice if the network duplicates the message; use `raft.sessions` to detect duplicates.
        forwarded_max: Maximum number of `Raft.forward` calls on this server whose outcome is
            pending. Each call counts once, however many proposals it contains.
        reads_max: Maximum number of pending reads.
        read_timeout: Time after which a read fails; 0 means twice `election_timeout`.
        forward_timeout: Time after which the outcome of a forwarded proposal is reported as
            unknown; 0 means four times `election_timeout`.
        transfer_timeout: Time after which a leadership transfer is aborted; 0 means
            `election_timeout`.
        persists_max: Maximum number of `Persist` outputs (disk writes) in flight. A write is in
            flight until the driver (the code that performs the I/O) reports the write as durable.
            At this limit, further state changes are collected into one later `Persist`.
        trailing_entries: Maximum number of entries that `compact` keeps in memory for slow
            followers, even though the snapshot already includes those entries.
        trailing_bytes: Maximum total size of the `trailing_entries`.
        trailing_size_max: Maximum total size of the entries that a leader's `compact` keeps in
            addition to `trailing_entries`. The leader keeps these entries for a responsive follower
            that is installing a snapshot or is catching up after a snapshot. If the log grows by
            more than this size before the follower catches up, the follower needs a new snapshot,
            and this can repeat indefinitely.
        snapshot_chunk_size: Maximum size of a snapshot chunk. Chunks start at 4 KiB, and grow as
            far as the link's bandwidth allows. They also fit in `append_size_max`, unless that
            limit is below 512 bytes or leaves no room for a chunk.
        snapshot_chunks_max: Maximum number of snapshot chunks in flight to one follower.
        snapshot_size_max: Maximum size of a received snapshot. A follower rejects a larger snapshot
            with the reason `snapshot too large`.
        quiescence: Whether `quiesce` may stop the heartbeats of an idle leader and the timers of
            its followers. If true, the driver must report failed servers with `Raft.unreachable`,
            because a quiescent server does not detect failures.
    """

    election_timeout: float = field(default=1.0, validator=_number(1e-6, 1e6))
    election_timeout_max: float = field(default=0.0, validator=_number(0, 1e7))
    heartbeat_interval: float = field(default=0.1, validator=_number(1e-6, 1e6))
    pre_vote: bool = field(default=True, validator=_flag)
    check_quorum: bool = field(default=True, validator=_flag)
    lease_reads: bool = field(default=False, validator=_flag)
    clock_drift_bound: float = field(default=0.01, validator=_number(0, 1))
    priority: int = field(default=0, validator=_count(-(1 << 31), 1 << 31))
    append_size_max: int = field(default=1 << 20, validator=_count(1, _SIZE_MAX))
    append_entries_max: int = field(default=8192, validator=_count(1, 1 << 24))
    inflight_messages_max: int = field(default=256, validator=_count(1, 1 << 20))
    inflight_size_max: int = field(default=16 << 20, validator=_count(1, _SIZE_MAX))
    uncommitted_size_max: int = field(default=64 << 20, validator=_count(1, _SIZE_MAX))
    uncommitted_entries_max: int = field(default=1 << 20, validator=_count(1, 1 << 40))
    payload_size_max: int = field(default=8 << 20, validator=_count(1, _SIZE_MAX))
    committed_entries_max: int = field(default=65536, validator=_count(1, 1 << 24))
    forwarding: bool = field(default=False, validator=_flag)
    forwarded_max: int = field(default=4096, validator=_count(1, 1 << 20))
    reads_max: int = field(default=16384, validator=_count(1, 1 << 24))
    read_timeout: float = field(default=0.0, validator=_number(0, 1e6))
    forward_timeout: float = field(default=0.0, validator=_number(0, 1e6))
    transfer_timeout: float = field(default=0.0, validator=_number(0, 1e6))
    persists_max: int = field(default=64, validator=_count(1, 1 << 20))
    gated_messages_max: int = field(default=4096, validator=_count(1, 1 << 24))
    trailing_entries: int = field(default=1024, validator=_count(0, 1 << 40))
    trailing_size_max: int = field(default=64 << 20, validator=_count(0, _SIZE_MAX))
    snapshot_chunk_size: int = field(default=256 << 10, validator=_count(1, 1 << 30))
    snapshot_chunks_max: int = field(default=4, validator=_count(1, 1 << 16))
    snapshot_size_max: int = field(default=1 << 32, validator=_count(0, 1 << 48))
    quiescence: bool = field(default=False, validator=_flag)
    priority_transfer: bool = field(default=True, validator=_flag)
    reuse_ids: bool = field(default=False, validator=_flag)
    disk_timeout: float = field(default=0.0, validator=_number(0, 1e9))
    trailing_bytes: int = field(default=8 << 20, validator=_count(0, _SIZE_MAX))

    def __attrs_post_init__(self) -> None:
        if self.heartbeat_interval >= self.election_timeout:
            raise ValueError("heartbeat_interval must be less than election_timeout")
        if self.election_timeout_max and self.election_timeout_max < self.election_timeout:
            raise ValueError("election_timeout_max must not be less than election_timeout")
        if self.inflight_size_max < self.append_size_max:
            raise ValueError("inflight_size_max must not be less than append_size_max")
        if self.gated_messages_max < self.persists_max:
            raise ValueError("gated_messages_max must not be less than persists_max")
        if self.lease_reads and not self.check_quorum:
            raise ValueError("lease_reads needs check_quorum: otherwise there could be two leaders")
        if self.lease_reads and not self.pre_vote:
            raise ValueError(
                "lease_reads needs pre_vote: otherwise a candidate could invalidate a lease"
            )

    def check_reload(self, later: Config) -> None:
        """Check that a running server can switch from these settings to the new settings `later`.

        Raises:
            ValueError: `later` changes a setting that can be changed only by a restart:
                `lease_reads`, `quiescence`, `persists_max` or `gated_messages_max`. With lease
                reads, `election_timeout` cannot change either, because the leader's lease relies on
                the old value.
        """
        for name in _FIXED:
            if getattr(self, name) != getattr(later, name):
                raise ValueError(f"{name} can't change while the server runs")
        if self.lease_reads and self.election_timeout != later.election_timeout:
            raise ValueError("election_timeout can't change while lease_reads is enabled")

    @property
    def election_timeout_limit(self) -> float:
        """The upper bound of the randomized election timeout, in seconds."""
        return self.election_timeout_max or 2 * self.election_timeout

    @property
    def lease_duration(self) -> float:
        """The duration of a leader lease, in seconds.

        The lease starts when the leader sends a round of heartbeats that a quorum later
        acknowledges.

        The duration is the election timeout, reduced to allow for clock drift (dissertation 6.4.1).
        """
        return self.election_timeout / (1 + self.clock_drift_bound)

    @property
    def disk_limit(self) -> float:
        """The time in seconds after which a leader with a stalled disk steps down.

        The value is `disk_timeout`, or four times `election_timeout` if `disk_timeout` is 0.
        """
        return self.disk_timeout or 4 * self.election_timeout

    @property
    def read_limit(self) -> float:
        """The timeout of a read, in seconds.

        The value is `read_timeout`, or twice `election_timeout` if `read_timeout` is 0.
        """
        return self.read_timeout or 2 * self.election_timeout

    @property
    def forward_limit(self) -> float:
        """The timeout of a forwarded proposal, in seconds.

        The value is `forward_timeout`, or four times `election_timeout` if `forward_timeout` is 0.
        """
        return self.forward_timeout or 4 * self.election_timeout

    @property
    def transfer_limit(self) -> float:
        """The timeout of a leadership transfer, in seconds.

        The value is `transfer_timeout`, or `election_timeout` if `transfer_timeout` is 0.
        """
        return self.transfer_timeout or self.election_timeout
