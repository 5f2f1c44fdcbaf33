"""`/v1/txn`: transactions of several operations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from shoal.runtime.servers.consul.rules.records import CHECK, NODE, SERVICE
from shoal.runtime.servers.consul.rules.shapes import (
    TEXT,
    Malformed,
    Shape,
    data,
    list_of,
    load,
    unsigned,
)
from shoal.runtime.servers.consul.state import transactions
from shoal.runtime.servers.consul.web.reply import Reply
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

#: The maximum number of operations of a transaction.
OPERATIONS_MAX: Final = 64

_KV: Final = Shape(
    "KVTxnOp",
    {
        "Verb": TEXT,
        "Key": TEXT,
        "Value": data,
        "Flags": unsigned,
        "Index": unsigned,
        "Session": TEXT,
    },
)
_OPERATION: Final = Shape(
    "TxnOp",
    {
        "KV": _KV,
        "Node": Shape("NodeTxnOp", {"Verb": TEXT, "Node": NODE}),
        "Service": Shape("ServiceTxnOp", {"Verb": TEXT, "Node": TEXT, "Service": SERVICE}),
        "Check": Shape("CheckTxnOp", {"Verb": TEXT, "Check": CHECK}),
    },
)


def _operations(value: Any) -> list[dict[str, Any]]:
    """Validate and convert the decoded JSON body of a transaction into a list of operations."""
    if value is not None and not isinstance(value, list):
        kind = "object" if isinstance(value, dict) else "value"
        raise Malformed(f"json: cannot unmarshal {kind} into Go value of type api.TxnOps")
    return list_of(_OPERATION)(value or [], "TxnOps")  # type: ignore[no-any-return]


@route("PUT", "/v1/txn")
async def txn(agent: Agent, request: Request) -> Response:
    """Run a transaction; a read-only transaction is not written to the Raft log."""
    steps = _steps(agent, request)
    if len(steps) > OPERATIONS_MAX:
        count = f"({len(steps)} > {OPERATIONS_MAX})"
        refuse(413, f"Transaction contains too many operations {count}")
    reply = None
    if any(map(transactions.changes_something, steps)):
        results, errors = await agent.write(request, transactions.run, steps)
    else:
        reply = await agent.read(request, transactions.read, steps)
        results, errors = reply.value
    body: dict[str, Any] = {"Results": None if errors else results, "Errors": errors or None}
    return _answer(body, reply, 409 if errors else 200)


def _answer(body: dict[str, Any], reply: Reply | None, status: int) -> Response:
    if reply is None:
        return json_of(body, status=status)
    headers = reply.headers
    del headers["X-Consul-Index"]
    body |= {
        "Index": 0,
        "LastContact": reply.last_contact,
        "KnownLeader": reply.knows_leader,
        "ConsistencyLevel": "",
        "NotModified": False,
        "Backend": 0,
    }
    return json_of(body, headers=headers, status=status)


def _steps(agent: Agent, request: Request) -> list[transactions.Step]:
    """Return the operations in a request body, omitting empty operations.

    Each operation is a JSON object with a field such as `KV` or `Node`. If the object has several
    such fields, only one of them is used.
    """
    try:
        operations = _operations(load(request.body))
    except Malformed as error:
        refuse(400, f"Failed to parse body: {error}")
    steps: list[transactions.Step] = [
        [kind, operation[kind]]
        for operation in operations
        if operation
        for kind in (*operation,)[:1]
    ]
    for kind, what in steps:
        if kind != "KV":
            what.setdefault(kind, {})
        if kind == "Node":
            what["Node"].setdefault("Datacenter", agent.settings.datacenter)
    return steps
