"""Checks a write's permission for each record that it changes, during a rolling upgrade.

Older servers do not check the permission for every record that a write changes. All servers must
apply a log entry identically. Until the last server is upgraded, all servers therefore apply log
entries without these per-record checks. During the upgrade, an upgraded server first runs writes
from its own HTTP API as a dry run with the per-record checks. The server rejects a forbidden write
instead of sending the write to the leader.
"""

from __future__ import annotations

from typing import Any

from kvstore.refusals import TxnFailed
from shoal.consul.errors import ConsulError
from shoal.consul.state import transactions
from shoal.consul.state.access import Asked
from shoal.consul.state.calls import WRITES, Call, name_of
from shoal.consul.state.draft import Draft
from shoal.consul.state.replica import ConsulReplica


def is_needed(replica: ConsulReplica, token: str) -> bool:
    """Return whether a write needs a dry run that checks the permissions of the ACL `token`.

    The dry run is needed only during a rolling upgrade, while the servers still apply log entries
    without per-record permission checks. A write with the servers' internal token never needs the
    dry run.
    """
    return not replica.covers_records and replica.secret not in {"", token}


def refusal(replica: ConsulReplica, call: Call) -> Any:
    """Run a write as a dry run, and return None if the write may proceed.

    If the write is a transaction that fails before its commit, return its response instead.

    Raises:
        ConsulError: The token lacks a permission.
    """
    access = Asked(replica.access(call.token, call.at))
    index = replica.store.applied_index + 1
    draft = Draft(
        replica.store,
        access,
        call.at,
        lambda: index,
        lambda _: TxnFailed(()),
        lookups=replica.lookups,
    )
    try:
        answer = WRITES[call.name](draft, *call.arguments)
    except ConsulError as error:
        if error.status == 403:
            raise
        return None
    except Exception:  # noqa: BLE001 - this was only a dry run; the real write reports the error
        return None
    return answer if call.name == name_of(transactions.run) and answer[1] else None
