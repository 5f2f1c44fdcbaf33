"""The opcodes of client requests, and the wire format of writes and their responses.

Source: ZooKeeper zookeeper.jute, ZooDefs.java, MultiOperationRecord.java.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Final, TypeAlias

from attrs import frozen

from kvstore.dialects.zookeeper.values import (
    CheckVersionRequest,
    Code,
    CreateMode,
    CreateRequest,
    CreateResult,
    DeleteRequest,
    ErrorResult,
    Request,
    Result,
    SetDataRequest,
    SetDataResult,
    ZookeeperError,
)
from shoal.runtime.servers.zookeeper.wire.jute import (
    Reader,
    pack_int,
    pack_stat,
    pack_text,
)


class Op(IntEnum):
    """The opcodes of ZooKeeper requests."""

    CLOSE_SESSION = -11
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    SET_ACL = 7
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    RECONFIG = 16
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    CREATE_TTL = 21
    MULTI_READ = 22
    AUTH = 100
    SET_WATCHES = 101
    SASL = 102
    GET_EPHEMERALS = 103
    GET_ALL_CHILDREN_NUMBER = 104
    SET_WATCHES2 = 105
    ADD_WATCH = 106
    WHO_AM_I = 107


#: The maximum value of `jute.maxbuffer`: a request has to fit into one entry of the log.
REQUEST_SIZE_LIMIT: Final = 56 << 20

CREATES: Final = frozenset({Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL})

#: The opcodes of write requests, which are replicated through the Raft log.
CHANGES: Final = CREATES | {Op.DELETE, Op.SET_DATA, Op.SET_ACL, Op.MULTI}


#: The opcodes of requests that read one znode. These requests report an invalid path as NoNode.
NODE_READS: Final = frozenset(
    {Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2, Op.GET_ACL}
)


@frozen
class Entry:
    """An ACL entry: permission bits, a scheme, and an ID in that scheme."""

    permissions: int
    scheme: str
    id: str


Acl: TypeAlias = tuple[Entry, ...]

#: The open ACL, which grants everything to everyone.
OPEN: Final[Acl] = (Entry(31, "world", "anyone"),)

_read_int: Final = struct.Struct(">i").unpack_from
_PACKED_OPEN: Final = pack_int(1) + pack_int(31) + pack_text("world") + pack_text("anyone")


def read_acl(reader: Reader) -> Acl:
    """Read an ACL, which is encoded as a vector of entries."""
    if reader.skip(_PACKED_OPEN):
        return OPEN
    entries = reader.vector(lambda: Entry(reader.int(), reader.text(), reader.text()))
    return tuple(entries)


@frozen
class Change:
    """A write request and its opcode. For a create request, `acl` is the new znode's ACL."""

    op: int
    request: Request
    acl: Acl = OPEN


def read_change(op: int, reader: Reader) -> Change:
    """Read the body of a create, `delete`, `setData` or `check` request with the opcode `op`.

    Raises:
        ZookeeperError: `op` is any other opcode, or the create mode is unknown.
        JuteError: The request is truncated, or contains a string that is not valid UTF-8.
    """
    if op in CREATES:
        path, data, acl = reader.text(), reader.buffer(), read_acl(reader)
        flags = reader.int()
        lasts = reader.long() if op == Op.CREATE_TTL else None
        try:
            mode = CreateMode(flags)
        except ValueError:
            raise ZookeeperError(Code.BAD_ARGUMENTS, path) from None
        return Change(op, CreateRequest(path, data, mode, lasts), acl)
    if op == Op.DELETE:
        return Change(op, DeleteRequest(reader.text(), reader.int()))
    if op == Op.SET_DATA:
        return Change(op, SetDataRequest(reader.text(), reader.buffer(), reader.int()))
    if op == Op.CHECK:
        return Change(op, CheckVersionRequest(reader.text(), reader.int()))
    raise ZookeeperError(Code.UNIMPLEMENTED)


def read_set_data(request: bytes) -> tuple[str, bytes, int] | None:
    """Return the path, data and version of a `setData` request.

    Return None if the request is malformed or has a null field. This function is a faster
    alternative to the general parser, `read_change`.
    """
    try:
        (path_size,) = _read_int(request)
        (size,) = _read_int(request, 4 + path_size)
        start = 8 + path_size
        (version,) = _read_int(request, start + size)
        path = request[4 : 4 + path_size].decode()
    except (struct.error, UnicodeDecodeError):
        return None
    return None if path_size < 0 or size < 0 else (path, request[start : start + size], version)


def read_parts(reader: Reader) -> Iterator[int]:
    """Yield the opcode of each operation in a `multi` request.

    The caller must read the operation's body from `reader` before fetching the next opcode.
    """
    while True:
        op, is_last, _ = reader.int(), reader.bool(), reader.int()
        if is_last:
            return
        yield op


def pack_result(op: int, result: Result) -> bytes:
    """Encode the response body for a successful `create`, `delete`, `setData` or `check`."""
    if isinstance(result, CreateResult):
        return pack_text(result.path) + (b"" if op == Op.CREATE else pack_stat(result.stat))
    return pack_stat(result.stat) if isinstance(result, SetDataResult) else b""


def pack_part(op: int, answer: bytes | ErrorResult) -> bytes:
    """Encode the result of one operation in a `multi` response, including its header."""
    if isinstance(answer, ErrorResult):
        code = pack_int(answer.code)
        return pack_int(-1) + b"\0" + code + code
    if op in {Op.CREATE_CONTAINER, Op.CREATE_TTL}:
        op = Op.CREATE2  # the Java client knows no other type for a result with a stat
    return pack_int(op) + b"\0" + pack_int(0) + answer


#: The marker at the end of a multi response.
LAST_PART: Final = pack_int(-1) + b"\1" + pack_int(-1)
