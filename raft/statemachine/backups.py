"""The format of a backup, which describes the application's snapshot that it contains.

    `_MAGIC`, the header's size (2 bytes), the header, the snapshot, BLAKE2b of the header and
    the snapshot (16 bytes)

The header is the msgpack array `[format, version, index, cluster ID]`. A later release may append
fields.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from itertools import chain
from typing import Final

import msgpack
from attrs import astuple, frozen

from raft.statemachine.control import unpack

_MAGIC: Final = b"\x89raft backup\r\n\x1a\n"
_FORMAT: Final = 1
_DIGEST_BYTES: Final = 16
_START: Final = len(_MAGIC) + 2
_DAMAGED: Final = "the backup is truncated or damaged"


@frozen
class BackupHeader:
    """The version and the log index of a backup's state, and the ID of its cluster."""

    version: int
    index: int
    cluster_id: str


def write_backup(header: BackupHeader, state: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the chunks of a backup."""
    packed = msgpack.packb((_FORMAT, *astuple(header)))
    digest = blake2b(packed, digest_size=_DIGEST_BYTES)
    yield _MAGIC + len(packed).to_bytes(2, "big") + packed
    for chunk in state:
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
        case (int(found), int(version), int(index), str(cluster_id), *_) if found == _FORMAT:
            header = BackupHeader(version, index, cluster_id)
            return header, _verified(data[_START:end], chain([data[end:]], chunks))
        case _:
            raise ValueError(f"{_DAMAGED}, or was written by a later release")


def _extend(data: bytes, chunks: Iterator[bytes], size: int) -> bytes:
    while len(data) < size and (chunk := next(chunks, None)) is not None:
        data += chunk
    return data


def _verified(header: bytes, chunks: Iterator[bytes]) -> Iterator[bytes]:
    digest, tail = blake2b(header, digest_size=_DIGEST_BYTES), b""
    for chunk in chunks:
        data = tail + chunk
        state, tail = data[:-_DIGEST_BYTES], data[-_DIGEST_BYTES:]
        digest.update(state)
        yield state
    if tail != digest.digest():
        raise ValueError(_DAMAGED)
