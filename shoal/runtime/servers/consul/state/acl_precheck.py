"""Checks a write's ACL permissions before the write is replicated, while version 1 is active.

A client needs permission for each record that its write changes. Under version 1, applying an entry
omits some of these checks, and stored logs must replay with the same effect. Every new cluster has
that version until it activates a later one. Meanwhile, a server makes a dry run of each write that
arrives at its HTTP API, with all checks. If a permission is missing, the server rejects the write
instead of sending it to the leader.
"""

from __future__ import annotations

from typing import Any

from kvstore.refusals import TxnFailed
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import transactions
from shoal.runtime.servers.consul.state.access import Asked
from shoal.runtime.servers.consul.state.calls import WRITES, Call, name_of
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.replica import ConsulReplica


def is_needed(replica: ConsulReplica, token: str) -> bool:
    """Return whether a write needs a dry run that checks the permissions of the ACL `token`.

    A write with the servers' internal token never needs it.
    """
    return not replica.covers_records and replica.secret not in {"", token}


def refusal(replica: ConsulReplica, call: Call) -> Any:
    """Check a write's ACL permissions with a dry run; return None if the write may proceed.

    If the write is a transaction and the dry run reports failed operations, return the
    transaction's response instead. An error with a status other than 403 is ignored here, because
    the real write reports that error.

    Raises:
        ConsulError: The write is denied with status 403, for example because the token is unknown
            or lacks a permission.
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
