"""A pre-check of a write against the newest ACL rules, during a rolling upgrade.

All servers must apply a log entry identically, so the old rules apply in the log until the
last server is upgraded. An upgraded server can still reject a write that the new rules
forbid, before sending it to the leader.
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
    """Return whether the log still uses the old rules and the request is not the servers' own."""
    return not replica.covers_records and replica.secret not in {"", token}


def refusal(replica: ConsulReplica, call: Call) -> Any:
    """Return the response to a rejected transaction, or None if the write may proceed.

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
    except Exception:  # noqa: BLE001 - this was only a dry run, and the error is logged
        return None
    return answer if call.name == name_of(transactions.run) and answer[1] else None
