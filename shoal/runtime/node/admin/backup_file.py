"""The format of a backup file.

"shoal backup\\n"
the `Header` as one line of JSON
the Raft snapshot, of `Header.size` bytes
the SHA-256 of everything before it (32 bytes)
"""  # noqa: D301

from __future__ import annotations

from hashlib import sha256
from typing import Annotated, BinaryIO, Final

import msgspec
from msgspec import Meta, Struct

from shoal.errors import Refused

MAGIC: Final = b"shoal backup\n"
FORMAT: Final = 1

_HEADER_BYTES_MAX: Final = 4096
_READ_BYTES: Final = 1 << 20
_Positive = Annotated[int, Meta(gt=0, le=1 << 62)]


class Header(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Describes a backup.

    Attributes:
        cluster: The ID of the cluster that was backed up.
        release: The release of the server that took the snapshot.
        created: When the backup was taken, in ISO 8601 format.
        index: The index of the last log entry that the snapshot covers.
        term: The term of that entry.
        size: The size of the snapshot in bytes.
        stale_on: The name of the server, if it took the backup without a quorum.
    """

    format: int
    cluster: str
    release: str
    created: str
    index: _Positive
    term: _Positive
    size: _Positive
    stale_on: str = ""


class _Format(Struct):
    format: int


class BackupWriter:
    """Writes a backup to `file`: call `write` with each part of the snapshot, then `finish`."""

    def __init__(self, file: BinaryIO, header: Header) -> None:
        self._file = file
        self._checksum = sha256()
        self.write(MAGIC + msgspec.json.encode(header) + b"\n")

    def write(self, data: bytes) -> None:
        self._checksum.update(data)
        self._file.write(data)

    def finish(self) -> None:
        self._file.write(self._checksum.digest())
        self._file.flush()


def read_backup(file: BinaryIO, name: str) -> tuple[Header, bytearray]:
    """Read and verify a whole backup; return its header and its snapshot.

    Raises:
        Refused: The file is not a backup, is damaged or truncated, or has a later format.
    """
    if (magic := file.read(len(MAGIC))) != MAGIC:
        raise Refused(f"{name} {_diagnose(magic)}")
    line = file.readline(_HEADER_BYTES_MAX)
    try:
        if (found := msgspec.json.decode(line, type=_Format).format) != FORMAT:
            raise Refused(f"{name} is damaged, or needs a later release: it has format {found}")
        header = msgspec.json.decode(line, type=Header)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise Refused(f"{name} is damaged or truncated: its header cannot be read") from error
    checksum, data = sha256(magic + line), bytearray()
    while part := file.read(min(_READ_BYTES, header.size - len(data))):
        checksum.update(part)
        data += part
    expected = file.read(checksum.digest_size + 1)
    if missing := max(0, header.size + checksum.digest_size - len(data) - len(expected)):
        raise Refused(f"{name} is truncated: it lacks the last {missing} bytes")
    if expected != checksum.digest():
        raise Refused(f"{name} is damaged: its checksum does not match")
    return header, data


def _diagnose(start: bytes) -> str:
    if MAGIC.startswith(start):
        return "is truncated" if start else "is empty"
    if start.lstrip(b"\xef\xbb\xbf").startswith(b"["):
        return "looks like the output of `shoal kv export`: use `shoal kv import`"
    if start.startswith(b"\x89raft"):
        return "is a backup of the toolkit's servers: pass it to `python -m shoal.server --restore`"
    if start.startswith((b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"BZh", b"\xfd7zXZ")):
        return "is compressed: decompress it first"
    if start.startswith((MAGIC[:-1] + b"\r", b"\xff\xfe", b"\xef\xbb\xbf" + MAGIC[:5])):
        return "is damaged: it was converted as text, for example by a terminal or a shell"
    return "is not a file from `shoal store backup`"
