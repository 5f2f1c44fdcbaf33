"""The autopilot settings: `/v1/operator/autopilot/configuration`."""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.errors import denied
from shoal.runtime.servers.consul.state.access import READ, WRITE, Level
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.tree import Record

_NAME: Final = ("settings", "autopilot")

#: The default settings; durations are in nanoseconds.
DEFAULT: Final[Record] = {
    "CleanupDeadServers": True,
    "LastContactThreshold": 200_000_000,
    "MaxTrailingLogs": 250,
    "MinQuorum": 0,
    "ServerStabilizationTime": 10_000_000_000,
    "RedundancyZoneTag": "",
    "DisableUpgradeMigration": False,
    "UpgradeVersionTag": "",
}

#: The `CreateIndex` and `ModifyIndex` that are reported for the default settings. No write ever has
#: this index.
INDEX: Final = 1


def _need(state: Reader, level: Level) -> None:
    if not state.access.allows("operator", "", level):
        raise denied(f"Missing operator:{level.name.lower()} permissions")


def configure(state: Draft, wanted: Record, cas: int | None) -> bool:
    """Replace the autopilot settings, and return whether they were written.

    If `cas` is not None, the settings are written only if `cas` equals their stored `ModifyIndex`.
    If no settings are stored, that index counts as 0.
    """
    _need(state, WRITE)
    known = state.record(*_NAME)
    if cas is not None and cas != (0 if known is None else known["ModifyIndex"]):
        return False
    state.put(wanted, *_NAME)
    return True


def remove(state: Draft, raft_id: str) -> None:
    """Record in the replicated state that the leader must remove the Raft server `raft_id`."""
    _need(state, WRITE)
    state.put({"ID": raft_id}, "removals", raft_id)


def removed(state: Draft, raft_id: str) -> None:
    """Delete the pending removal request for the Raft server `raft_id`.

    Call this function once the server is no longer in the Raft configuration.
    """
    _need(state, WRITE)
    state.delete("removals", raft_id)


def removals(state: Reader) -> Found:
    """Return the Raft IDs of the servers that have a pending removal request."""
    _need(state, READ)
    return Found([removal["ID"] for removal in state.records("removals")], 0)


def configuration(state: Reader) -> Found:
    """Return the stored autopilot settings, or the default settings if none are stored."""
    _need(state, READ)
    known = state.record(*_NAME)
    shown = DEFAULT | {"CreateIndex": INDEX, "ModifyIndex": INDEX} if known is None else known
    return Found(shown, 0)


def allowed(state: Reader) -> Found:
    """Raise an error unless the request's ACL token has the `operator:read` permission.

    A client needs this permission to read the servers' health.
    """
    _need(state, READ)
    return Found(None, 0)


CALLS: Final = (configure, remove, removed, removals, configuration, allowed)
