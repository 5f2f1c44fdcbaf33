"""The settings of a replicated state machine. Raft's own settings are in `raft.Config`."""

from __future__ import annotations

from typing import Any, Final

from attrs import Attribute, field, frozen

from raft.sessions.table import SESSIONS_MAX
from raft.statemachine.replicated.control import VERSION_MAX

#: The default timeout of a request that transfers state, which restarts whenever the transfer makes
#: progress.
STALL_TIMEOUT: Final = 600.0


def _positive(_: object, attribute: Attribute[Any], value: Any) -> None:
    """Validate a positive, finite number, which must be an integer if the default is an integer."""
    is_whole = type(attribute.default) is int
    if type(value) is not int and (is_whole or type(value) is not float):
        expected = "an integer" if is_whole else "a number"
        raise TypeError(f"{attribute.name} must be {expected}, not {value!r}")
    if not 0 < value < 1 << 62:
        raise ValueError(f"{attribute.name} must be positive and finite, not {value!r}")


def _session_count(_: object, attribute: Attribute[Any], value: int) -> None:
    highest = SESSIONS_MAX * VERSION_MAX
    if not SESSIONS_MAX <= value <= highest:
        raise ValueError(f"{attribute.name} must be from {SESSIONS_MAX} to {highest}, not {value}")


def _flag(_: object, attribute: Attribute[Any], value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"{attribute.name} must be a bool, not {value!r}")


@frozen(kw_only=True)
class Settings:
    """Snapshot policy, timeouts and limits. Durations are in seconds, and sizes are in bytes.

    Servers of one cluster may use different settings, but should agree on `forwarding`.

    Attributes:
        snapshot_entries: Take a snapshot once this many entries have been applied since the last
            snapshot, provided that they are as large as that snapshot, or were slow to apply. The
            condition keeps the cost of snapshots proportional to the cost of the writes. If
            `apply` is slow, lower this setting to shorten the restart after a crash. A large state
            limits the gain: the server may accept a second of replay for each MiB of the snapshot.
            An application with checkpoints replays nothing, so only the sizes count for it.
        snapshot_bytes: Take a snapshot once this many bytes of entries have been applied since the
            last snapshot, regardless of the number of entries. This setting limits the growth of
            the log in memory.
        request_timeout: Seconds after which a `submit`, `execute` or `hold_versions` request fails.
        membership_timeout: Seconds after which an `add_server` or `remove_server` request fails.
            A timeout of 600 is extended while a new server makes progress. Any other value
            limits the whole request.
        requests_max: Maximum number of pending requests of each kind: submitted commands, queries
            and membership changes. The limit does not apply to `ReplicatedStateMachine.execute`.
        unapplied_max: Maximum number of committed entries that may wait for a slow application.
            Above this limit, a leader rejects new commands and a follower ignores `AppendEntries`
            messages, until the backlog is within the limit again.
        unapplied_bytes_max: The same limit, on the total size of those entries.
        starts_empty: Whether the application is known to have no data when the cluster is
            bootstrapped. If true, a new server may catch up from the log alone. Otherwise it
            always receives a snapshot.
        forwarding: Whether followers forward requests to the leader. If true, `Config.forwarding`
            is turned on automatically. If false, only the leader accepts commands and membership
            changes.
        digest_interval: Minimum time between two comparisons of the application's digests. The
            interval is at least 20 times the leader's time for the last comparison. While no
            command is applied, it triples; with `Config.quiescence`, comparisons stop.
        sessions_max: The number of client sessions to keep: at least 4,096, and rounded up to a
            multiple of that. Set it above the number of `RemoteClient`s and `RaftClient`s. Unless
            versions are held, the cluster raises its limit to the lowest value among its members.
            It never lowers the limit.
    """

    snapshot_entries: int = field(default=10_000, validator=_positive)
    snapshot_bytes: int = field(default=32 << 20, validator=_positive)
    request_timeout: float = field(default=10.0, validator=_positive)
    membership_timeout: float = field(default=STALL_TIMEOUT, validator=_positive)
    requests_max: int = field(default=16_384, validator=_positive)
    unapplied_max: int = field(default=1 << 17, validator=_positive)
    forwarding: bool = field(default=True, validator=_flag)
    digest_interval: float = field(default=10.0, validator=_positive)
    unapplied_bytes_max: int = field(default=128 << 20, validator=_positive)
    starts_empty: bool = field(default=False, validator=_flag)
    sessions_max: int = field(default=SESSIONS_MAX, validator=[_positive, _session_count])

    def is_snapshot_due(self, entries: int, size: int, snapshot_size: int) -> bool:
        """Return whether the log has grown enough for a new snapshot, according to these settings.

        If `apply` is slow, a server takes its snapshot earlier; see `snapshot_entries`.

        Args:
            entries: Number of entries applied since the last snapshot.
            size: Total size of the entries applied since the last snapshot, in bytes.
            snapshot_size: Size of the last snapshot in bytes; 0 if there is none.
        """
        has_grown = size >= snapshot_size
        return size >= self.snapshot_bytes or (entries >= self.snapshot_entries and has_grown)


DEFAULT_SETTINGS: Final = Settings()
