"""Checks whether a change to a token, policy or role must be made in the primary datacenter."""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.draft import Draft

#: The status code for a rejected change that must be made in the primary datacenter.
ELSEWHERE: Final = 421

#: The table with the names of all records that are replicated from the primary datacenter.
COPIED: Final = "copied"


def primary_of(state: Draft) -> str:
    """Return the name of the primary datacenter, or "" if the local datacenter is the primary.

    The result is also "" while `state.checks_records` is false, which can happen during a rolling
    upgrade.
    """
    settings = state.record("settings", "acl") if state.checks_records else None
    return "" if settings is None else str(settings.get("Primary", ""))


def check_home(state: Draft, table: str, id_: str = "") -> None:
    """Reject a change that only the primary datacenter may make.

    A secondary datacenter may not change an ACL record that was replicated from the primary
    datacenter, and may not create policies, roles or global tokens.

    Args:
        state: The replicated state, including the current write's pending changes.
        table: The table of the record.
        id_: The record's ID; "" for a new record.

    Raises:
        ConsulError: The change must be made in the primary datacenter.
    """
    primary = primary_of(state)
    if primary and (not id_ or state.record(COPIED, table, id_) is not None):
        raise ConsulError(ELSEWHERE, f"{table} are kept in the primary datacenter, {primary}")
