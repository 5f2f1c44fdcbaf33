"""The format of a backup, which describes the application's snapshot that it contains.

    `_MAGIC`, the header's size (2 bytes), the header, the commands, the snapshot, BLAKE2b of these
    three (16 bytes)

The header is the msgpack array `[format, version, index, cluster ID, members, size of commands,
time, lineage]`. The last four fields are optional, and a later release may add more. The commands
are a msgpack array. They need format 2, and the time needs format 3, so that no reader skips them.
Any other backup has format 1. An unknown format raises `ValueError`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import chain
from typing import Any, Final, TypeGuard, TypeVar

import msgpack
from attrs import frozen

from raft.arguments import check_type
from raft.sessions.lineage import Lineage, read_lineage
from raft.statemachine.replicated.control import unpack

_MAGIC: Final = b"\x89raft backup\r\n\x1a\n"
_FORMATS: Final = (1, 2, 3)
#: This many IDs fit the header.
_MEMBERS_MAX: Final = 128
_DIGEST_BYTES: Final = 16
_START: Final = len(_MAGIC) + 2
_DAMAGED: Final = "the backup is truncated or damaged"

_T = TypeVar("_T")


@frozen
class BackupHeader:
    """What a backup holds besides the snapshot, whose version and log index come first.

    Attributes:
        commands: The payloads of the log entries to apply after the snapshot.
        time: The cluster's time at the snapshot, if it keeps time.
        lineage: The cluster and its predecessors.
    """

    version: int
    index: int
    cluster_id: str
    members: tuple[str, ...] = ()
    commands: tuple[bytes, ...] = ()
    time: float | None = None
    lineage: Lineage = ()

    @property
    def sources(self) -> Lineage:
        """The predecessors of a cluster that starts from this backup."""
        return self.lineage or read_lineage(((self.cluster_id, 0),))


def write_backup(header: BackupHeader, state: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the chunks of a backup."""
    commands = [msgpack.packb(header.commands)] if header.commands else []
    fields = header.version, header.index, header.cluster_id, header.members[:_MEMBERS_MAX]
    format_ = _FORMATS[len(commands) if header.time is None else 2]
    packed = msgpack.packb((format_, *fields, sum(map(len, commands)), header.time, header.lineage))
    digest = blake2b(packed, digest_size=_DIGEST_BYTES)
    yield _MAGIC + len(packed).to_bytes(2, "big") + packed
    for chunk in chain(commands, state):
        digest.update(chunk)
        yield chunk
    yield digest.digest()


def read_backup(chunks: Iterator[bytes]) -> tuple[BackupHeader | None, Iterator[bytes]]:
    """Return a backup's header and its state, or None and the chunks of any other data.

    Raises:
        ValueError: The backup is invalid. The iterator raises it for a wrong checksum.
    """
    data = _extend(b"", chunks, _START)
    if not data.startswith(_MAGIC):
        return None, chain([data], chunks)
    end = _START + int.from_bytes(data[len(_MAGIC) : _START], "big")
    data = _extend(data, chunks, end)
    match unpack(data[_START:end]):
        case (int(found), int(version), int(index), str(cluster_id), *rest) if found in _FORMATS:
            fields: tuple[Any, ...] = (*(rest or ((), 0)), None, None, None)
            members, size, time, lineage = fields[:4]
        case _:
            raise ValueError(f"{_DAMAGED}, or was written by a later release")
    if type(size) is not int or size < 0 or not _is_tuple_of(str, members):
        raise ValueError(_DAMAGED)
    data = _extend(data, chunks, end + size)
    if not _is_tuple_of(bytes, commands := unpack(data[end : end + size])):
        raise ValueError(_DAMAGED)
    time = time if type(time) is float else None
    header = BackupHeader(
        version, index, cluster_id, members, commands, time, read_lineage(lineage)
    )
    return header, _verified(data[_START : end + size], chain([data[end + size :]], chunks))


def check_backup(backup: bytes) -> None:
    """Verify a backup's header and checksum, without restoring it.

    Raises:
        ValueError: The data is truncated or damaged, is not a backup, or needs a later release.

    Examples:
        >>> check_backup(b"404: Not Found")
        Traceback (most recent call last):
        ValueError: the data is damaged, or is not a backup
    """
    check_type(backup, bytes, "backup")
    header, chunks = read_backup(iter([backup]))
    if header is None:
        raise ValueError("the data is damaged, or is not a backup")
    deque(chunks, maxlen=0)


def _is_tuple_of(kind: type[_T], value: object) -> TypeGuard[tuple[_T, ...]]:
    return type(value) is tuple and all(type(each) is kind for each in value)


def _extend(data: bytes, chunks: Iterator[bytes], size: int) -> bytes:
    parts, missing = [data] if data else [], size - len(data)
    while missing > 0 and (chunk := next(chunks, None)) is not None:
        parts.append(chunk)
        missing -= len(chunk)
    return b"".join(parts)


def _verified(header: bytes, chunks: Iterator[bytes]) -> Iterator[bytes]:
    digest, tail = blake2b(header, digest_size=_DIGEST_BYTES), b""
    for chunk in chunks:
        data = tail + chunk
        state, tail = data[:-_DIGEST_BYTES], data[-_DIGEST_BYTES:]
        digest.update(state)
        yield state
    if tail != digest.digest():
        raise ValueError(_DAMAGED)
