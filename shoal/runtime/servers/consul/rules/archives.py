"""Snapshot files: compressed archives with checksums, in the layout of `consul snapshot save`.

Shoal uses Consul's archive layout, but not Consul's format for the state. In an archive that Shoal
saves, the file `state.bin` is a `kvstore` snapshot.

Source: Consul snapshot/archive.go.
"""

from __future__ import annotations

import gzip
import io
import json
import tarfile
import zlib
from hashlib import sha256
from typing import Any, Final

_META, _STATE, _SUMS = "meta.json", "state.bin", "SHA256SUMS"

#: The maximum uncompressed size of an archive, in bytes.
SIZE_MAX: Final = 1 << 32


class BadArchive(ValueError):
    """The data is not a valid snapshot archive."""


def pack(meta: dict[str, Any], state: bytes) -> bytes:
    """Return a snapshot archive that contains the metadata `meta` and the data `state`.

    >>> unpack(pack({"Index": 7}, b"all"))
    ({'Index': 7}, b'all')
    """
    files = {_META: json.dumps(meta).encode(), _STATE: state}
    sums = "".join(f"{sha256(data).hexdigest()}  {name}\n" for name, data in files.items())
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, data in (files | {_SUMS: sums.encode()}).items():
            info = tarfile.TarInfo(name)
            info.size, info.mode = len(data), 0o600
            archive.addfile(info, io.BytesIO(data))
        size = archive.offset
    # An archive ends with two empty blocks. `tarfile` adds more blocks, which Consul's commands
    # reject.
    return gzip.compress(buffer.getvalue()[: size + 2 * tarfile.BLOCKSIZE], 1)


def unpack(data: bytes) -> tuple[dict[str, Any], bytes]:
    """Return the metadata and the serialized cluster state in a snapshot archive.

    Raises:
        BadArchive: `data` is not a snapshot, or is damaged.
    """
    if not data:
        raise BadArchive("failed to decompress snapshot: EOF")
    try:
        unpacked = gzip.GzipFile(fileobj=io.BytesIO(data)).read(SIZE_MAX)
    except (OSError, EOFError, zlib.error) as error:
        reason = "unexpected EOF" if isinstance(error, EOFError) else "gzip: invalid header"
        raise BadArchive(f"failed to decompress snapshot: {reason}") from None
    files: dict[str, bytes] = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(unpacked)) as archive:
            for info in archive:
                file = archive.extractfile(info) if info.name in {_META, _STATE, _SUMS} else None
                if file is not None:
                    files[info.name] = file.read()
    except tarfile.TarError as error:
        raise BadArchive(f"failed to read snapshot file: {error}") from None
    if {_META, _STATE, _SUMS} - files.keys():
        raise BadArchive(
            f"failed to read snapshot file: the archive must contain {_META}, {_STATE} and {_SUMS}"
        )
    _check_sums(files)
    try:
        meta = json.loads(files[_META])
    except ValueError:
        raise BadArchive("failed to read snapshot metadata") from None
    return meta, files[_STATE]


def _check_sums(files: dict[str, bytes]) -> None:
    """Reject an archive whose files do not match its checksums."""
    sums: dict[str, str] = {}
    for line in files[_SUMS].decode(errors="replace").splitlines():
        digest, _, name = line.partition("  ")
        sums[name] = digest
    for name in (_META, _STATE):
        if sums.get(name) != sha256(files[name]).hexdigest():
            raise BadArchive(
                f"failed checking integrity of snapshot: hash check failed for {name!r}"
            )
