"""A pre-check of a write against the newest ACL rules, during a rolling upgrade.

All servers must decide alike about an entry of the log, so the old rules hold there until the last
server is upgraded. But an upgraded one need not let everything into the log: it refuses what the
new rules forbid, before it sends that to the leader.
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
    """Return whether the log still has the old rules, and a request comes from others."""
    return not replica.covers_records and replica.secret not in {"", token}


def refusal(replica: ConsulReplica, call: Call) -> Any:
    """Return the answer to a transaction that is refused, None for a write that may be done.

    Raises:
        ConsulError: The token lacks a right.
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
    except Exception:  # noqa: BLE001 - it has not really been done, and the log says what is wrong
        return None
    return answer if call.name == name_of(transactions.run) and answer[1] else None
