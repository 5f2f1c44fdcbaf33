"""The audit log: one line for each change that a client requested.

Source: the fields of ZooKeeper's audit log.
"""

from __future__ import annotations

import logging
from typing import Final

from kvstore.dialects.zookeeper.values import ZookeeperError
from shoal.base.parsing.text import printable
from shoal.runtime.servers.zookeeper.state.access import AUTHENTICATED, Identities
from shoal.runtime.servers.zookeeper.wire.jute import JuteError, Reader
from shoal.runtime.servers.zookeeper.wire.requests import CREATES, Op, read_change, read_parts

LOGGER = logging.getLogger("shoal.zookeeper.audit")

_OPERATIONS: Final[dict[int, str]] = {
    **dict.fromkeys(CREATES, "create"),
    Op.DELETE: "delete",
    Op.SET_DATA: "setData",
    Op.SET_ACL: "setAcl",
}

#: The encoded result type (-1) with which the response to a failed multi begins.
_FAILED: Final = b"\xff\xff\xff\xff"


def audit(
    session: int,
    identities: Identities,
    request: tuple[int, bytes],
    code: int | None,
    response: bytes,
) -> None:
    """Write one audit log line for each change in a client's write request.

    The `check` operations of a multi are not logged, and a malformed request may be skipped.

    `request` is the opcode and the body of the request. `code` is the ZooKeeper error code, 0
    for success, or None if the outcome is unknown and the request may have been applied.
    """
    op, reader = request[0], Reader(request[1])
    try:
        if op == Op.MULTI:
            parts = [(part, read_change(part, reader).request.path) for part in read_parts(reader)]
        else:
            parts = [(op, reader.text())]
    except (JuteError, ZookeeperError):
        return  # a malformed request changes nothing
    has_failed = code or (op == Op.MULTI and response.startswith(_FAILED))
    result = "unknown" if code is None else "failure" if has_failed else "success"
    users = ",".join(
        name.partition(":")[0] if scheme == "digest" else name
        for scheme, name in identities
        if scheme in AUTHENTICATED
    )
    for part, path in parts:
        if part in _OPERATIONS:
            LOGGER.info(
                "session=%#x\tuser=%s\tip=%s\toperation=%s\tznode=%s\tresult=%s",
                *(session, printable(users), dict(identities)["ip"], _OPERATIONS[part]),
                *(printable(path), result),
            )
