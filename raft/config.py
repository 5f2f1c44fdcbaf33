"""Every knob of a server, with its unit, default and origin, and which combinations make sense.

Owns validation: a `Config` that exists is usable. Knows nothing of the machine.

Source: Raft dissertation chapters 3, 4, 6 and 9; etcd-io/raft Config, whose names are given where
they differ. Traps that etcd's accepts (a limit of no bytes, leases without check-quorum) are
refused here.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from attrs import Attribute, field, frozen

_Check = Callable[[Any, "Attribute[Any]", Any], None]


def _number(low: float, high: float, *, whole: bool = False) -> _Check:
    """Return a validator: a number within [low, high]."""
    kinds, called = (int, "a whole number") if whole else ((int, float), "a number")

    def check(_: object, attribute: Attribute[Any], value: Any) -> None:
        if isinstance(value, bool) or not isinstance(value, kinds):
            raise TypeError(f"{attribute.name} must be {called}, not {value!r}")
        if not low <= value <= high:
            raise ValueError(f"{attribute.name} must be within [{low}, {high}], not {value!r}")

    return check


def _count(low: int, high: int) -> _Check:
    """Return a validator: a whole number within [low, high]."""
    return _number(low, high, whole=True)


def _flag(_: object, attribute: Attribute[Any], value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"{attribute.name} must be a bool, not {value!r}")


_SIZE_MAX = 1 << 40
#: Fields that `Config.check_reload` refuses to change.
_FIXED = ("lease_reads", "quiescence", "persists_max", "gated_messages_max")


@frozen(kw_only=True)
class Config:
    """How one server behaves. Durations are seconds, sizes are bytes.

    All servers of a cluster should agree on `election_timeout`, `check_quorum` and
    `lease_reads`: leases are sound only if all wait as long as the leader believes.

    Attributes:
        election_timeout: How long a leader must be silent before anyone campaigns, and how long
            a leader goes on without hearing from a quorum (E of the paper; ElectionTick).
        election_timeout_max: Campaigns begin after a time drawn uniformly from
            [`election_timeout`, this); 0 stands for twice `election_timeout`.
        heartbeat_interval: Period of a leader's heartbeats; less than `election_timeout`, better
            a tenth of it.
        pre_vote: Whether a candidate asks first if it could win, without raising its term
            (dissertation 9.6). Voters that hear from a leader refuse only with
            `check_quorum`; without it a server that was cut off may depose the leader when it
            comes back, if its log is up to date.
        check_quorum: Whether a leader that hears from no quorum steps down, and whether servers
            that hear from a leader refuse to vote (leader stickiness, dissertation 6.2 and 4.2.3).
        lease_reads: Whether `read(lease=True)` is allowed. A server that restarts then refuses to
            vote for one `election_timeout`: it may have promised that to a leader.
        clock_drift_bound: By how much the fastest clock outruns the slowest, as a fraction;
            leases are shorter by it.
        priority: A server refuses to vote for a candidate of a lower priority, unless the
            candidate's log is longer. A hint for liveness only (as in raft-rs).
        priority_transfer: Whether a leader transfers leadership to the voter with the highest
            priority above its own, once that voter has kept up for three election timeouts.
        reuse_ids: Whether the ID of a removed server may be added again. That is safe only if the
            server returns with its disk intact. Use the same value on all servers.
        disk_timeout: A leader steps down if its disk finishes no write for this long while the
            followers commit entries without it; 0 stands for four times `election_timeout`.
            While the leader writes a snapshot, the timeout is one second longer for each 10 MB.
        append_size_max: Maximum size of a message with entries or with a snapshot chunk, as
            `raft.codec.encode` returns it (MaxSizePerMsg). A single larger entry is sent alone. A
            limit below 512 counts only the payloads of entries.
        append_entries_max: Entries in one message.
        inflight_messages_max: Unanswered messages with entries to one follower
            (MaxInflightMsgs).
        inflight_size_max: Bytes of entries in them; at least `append_size_max`.
        uncommitted_size_max: Bytes of proposals that wait on the leader to be committed and
            durable there. If none waits, any size is accepted (MaxUncommittedEntriesSize).
            A follower accepts no more entries either while so many wait for its disk.
        uncommitted_entries_max: Entries that wait likewise.
        gated_messages_max: Messages that wait for a write; further ones are dropped, as if the
            network had lost them. At least `persists_max`.
        payload_size_max: Bytes of one proposal.
        committed_entries_max: Entries in one `EntriesCommitted`.
        forwarding: Whether this server may forward proposals, and as the leader accepts others'.
            A forwarded one can be applied twice if the network duplicates it: use sessions.
        forwarded_max: Forwarded proposals that wait for their outcome.
        reads_max: Reads that wait for their answer.
        read_timeout: After this a read fails; 0 stands for twice `election_timeout`.
        forward_timeout: After this the outcome of a forwarded proposal is unknown; 0 stands for
            four times `election_timeout`.
        transfer_timeout: After this a transfer of leadership is given up; 0 stands for
            `election_timeout`.
        persists_max: Outstanding `Persist`s; further changes wait and join the next one.
        trailing_entries: Entries that `compact` keeps in memory behind the snapshot, for slow
            followers.
        trailing_size_max: Bytes of entries that a leader's `compact` keeps beyond these, as long
            as a follower that it hears needs them: one that is installing a snapshot, or catching
            up behind it. If more comes in meanwhile, such a follower is sent one snapshot after
            the other.
        snapshot_chunk_size: Bytes of a snapshot in one message, as far as `append_size_max` allows.
        snapshot_chunks_max: Chunks of a snapshot under way to one follower.
        snapshot_size_max: A follower rejects a larger snapshot as `snapshot too large`.
        quiescence: Whether an idle leader may stop its heartbeats and its followers their
            timers, as `quiesce` asks. The driver has then to report dead servers by
            `unreachable`.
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
            raise ValueError(
                "lease_reads needs check_quorum: without it there could be two leaders"
            )
        if self.lease_reads and not self.pre_vote:
            raise ValueError(
                "lease_reads needs pre_vote: without it a candidate could invalidate a lease"
            )

    def check_reload(self, later: Config) -> None:
        """Refuse a configuration to which a running server can't change from this one.

        Raises:
            ValueError: `lease_reads`, `quiescence`, `persists_max` or `gated_messages_max` differ:
                these need a restart. With leases, `election_timeout` differs: voters have promised
                the leader to wait for the old one.
        """
        for name in _FIXED:
            if getattr(self, name) != getattr(later, name):
                raise ValueError(f"{name} can't change while the server runs")
        if self.lease_reads and self.election_timeout != later.election_timeout:
            raise ValueError("election_timeout can't change while lease reads may be in use")

    @property
    def election_timeout_limit(self) -> float:
        """Upper end of the times that campaigns wait for, seconds."""
        return self.election_timeout_max or 2 * self.election_timeout

    @property
    def lease_duration(self) -> float:
        """How long a lease lasts, seconds from when its round of heartbeats was sent.

        Source: dissertation 6.4.1: election timeout over clock drift bound.
        """
        return self.election_timeout / (1 + self.clock_drift_bound)

    @property
    def disk_limit(self) -> float:
        """How long a leader's disk may stall, seconds."""
        return self.disk_timeout or 4 * self.election_timeout

    @property
    def read_limit(self) -> float:
        """How long a read may take, seconds."""
        return self.read_timeout or 2 * self.election_timeout

    @property
    def forward_limit(self) -> float:
        """How long the outcome of a forwarded proposal is waited for, seconds."""
        return self.forward_timeout or 4 * self.election_timeout

    @property
    def transfer_limit(self) -> float:
        """How long a transfer of leadership may take, seconds."""
        return self.transfer_timeout or self.election_timeout
