"""Reads and verifies the snapshots and transaction logs of Apache ZooKeeper 3.4 to 3.9.

Snapshots that are compressed with Snappy are not supported.

Source: ZooKeeper FileSnap.java, SnapStream.java, FileTxnLog.java, FileTxnSnapLog.java.
"""

from __future__ import annotations

import gzip
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import define, field

from kvstore.dialects.zookeeper.nodes import is_path, parent_of
from shoal.runtime.servers.zookeeper.originals.tree import Transaction, Tree, Znode
from shoal.runtime.servers.zookeeper.wire.jute import JuteError, Reader
from shoal.runtime.servers.zookeeper.wire.requests import OPEN, read_acl

_SNAPSHOT_MAGIC, _LOG_MAGIC = 0x5A4B534E, 0x5A4B4C47
_LOG_HEADER_SIZE: Final = 16
_END_OF_RECORD: Final = b"B"
_OPEN_ACL_ID: Final = -1
_NAME: Final = re.compile(r"(snapshot|log)\.([0-9a-f]+)(\.gz|\.snappy)?")


class NotReadable(ValueError):
    """ZooKeeper's files cannot be imported, for example because they are damaged or incomplete."""


@define
class Recovered:
    """The tree recovered from ZooKeeper's files.

    Attributes:
        tree: The znodes, after the transaction log has been replayed.
        epoch: The highest epoch that the ZooKeeper server knew of.
        report: Human-readable lines that list the files that were read, the results of checks, and
            any warnings.
    """

    tree: Tree
    epoch: int = 0
    report: list[str] = field(factory=list)


def find_files(directories: Iterable[Path], kind: str) -> list[tuple[int, Path]]:
    """Find the files named `<kind>.<zxid>` in `directories` and their subdirectories.

    `kind` is "snapshot" or "log". Return `(zxid, path)` pairs in ascending order.
    """
    found = {
        (int(match[2], 16), path.resolve())
        for directory in directories
        for path in directory.rglob(f"{kind}.*")
        if (match := _NAME.fullmatch(path.name)) and path.is_file()
    }
    return sorted(found)


def read_directories(
    directories: list[Path], *, snapshot_only: bool = False, skip_digest: bool = False
) -> Recovered:
    """Recover and verify the znode tree from ZooKeeper's snapshots and transaction logs.

    Args:
        directories: The `dataDir`, followed by the `dataLogDir` if there is one.
        snapshot_only: Whether to continue if the snapshot needs a transaction log but none exists.
        skip_digest: Whether to accept a tree whose digest differs from the digest that ZooKeeper
            recorded.

    Raises:
        NotReadable: The data is missing, ambiguous, damaged, incomplete or in an unsupported
            format.
        OSError: A file cannot be read.
    """
    snapshots, logs = find_files(directories, "snapshot"), find_files(directories, "log")
    where = " and ".join(map(str, directories))
    if not snapshots and not logs:
        raise NotReadable(f"found no ZooKeeper snapshot.* or log.* file in {where}")
    for files in (snapshots, logs):
        if len(parents := sorted({str(path.parent) for _, path in files})) > 1:
            raise NotReadable(f"found several sets of ZooKeeper files, in {' and '.join(parents)}")
    found = Recovered(Tree({"/": Znode(b""), "/zookeeper": Znode(b"")}))
    needs_log = _load_snapshot(found, snapshots)
    if not logs:
        if needs_log and not snapshot_only:
            raise NotReadable(
                f"found no transaction log in {where}: pass ZooKeeper's dataLogDir as --log-dir, "
                "or pass --snapshot-only to discard all writes after the snapshot"
            )
        found.report.append("warning: no transaction log; writes after the snapshot are missing")
    _replay_logs(found, logs)
    tree = found.tree
    newest = max(max(node.mzxid, node.pzxid) for node in tree.nodes.values())
    newest = max([newest, *(zxid for zxid, _ in snapshots)])
    if newest > tree.zxid and logs:
        raise NotReadable(
            f"the transaction log ends at zxid {tree.zxid:#x}, but a snapshot contains the later "
            f"zxid {newest:#x}; a log file may be missing"
        )
    tree.zxid = max(tree.zxid, newest)
    _verify(found, skip_digest=skip_digest)
    found.epoch = max([tree.zxid >> 32, *_accepted_epochs(directories)])
    return found


def _accepted_epochs(directories: list[Path]) -> Iterator[int]:
    for directory in directories:
        for path in directory.rglob("acceptedEpoch"):
            with suppress(ValueError):
                yield int(path.read_bytes())


def _verify(found: Recovered, *, skip_digest: bool) -> None:
    tree = found.tree
    for path in tree.nodes:
        if not is_path(path) or parent_of(path) not in tree.nodes:
            raise NotReadable(f"the node {path!r} has an invalid path or no parent")
    if tree.digest is None:
        found.report.append(
            "digest: not verified, because ZooKeeper recorded no digest for this state"
        )
    elif tree.digest == tree.compute_digest():
        found.report.append(f"digest: {tree.digest} matches ZooKeeper's")
    elif skip_digest:
        found.report.append("warning: the tree does not match ZooKeeper's digest")
    else:
        raise NotReadable(
            f"the tree at zxid {tree.zxid:#x} does not match ZooKeeper's digest: import the files "
            "of another server, or pass --skip-digest to accept this tree"
        )


# --- snapshots


def _load_snapshot(found: Recovered, snapshots: list[tuple[int, Path]]) -> bool:
    """Load the newest valid ZooKeeper snapshot into `found.tree`.

    Return True if the import also needs a transaction log, and False if the snapshot alone is
    enough. A snapshot is enough only if it has a nonzero zxid, no sessions and no digest.
    """
    for zxid, path in reversed(snapshots):
        try:
            found.tree, needs_log = _read_snapshot(_decompress(path), zxid)
        except (JuteError, NotReadable, EOFError, gzip.BadGzipFile, zlib.error) as error:
            found.report.append(f"warning: skipped {path}: {error}")
        else:
            found.report.append(f"read {path}: {len(found.tree.nodes)} nodes")
            return needs_log
    if snapshots:
        raise NotReadable("found no valid snapshot; " + "; ".join(found.report))
    return True


def _decompress(path: Path) -> bytes:
    if path.suffix == ".snappy":
        raise NotReadable("snappy is not supported; use an uncompressed or gzip snapshot")
    data = path.read_bytes()
    return gzip.decompress(data) if path.suffix == ".gz" else data


def _read_snapshot(data: bytes, zxid: int) -> tuple[Tree, bool]:
    reader = Reader(data)
    if reader.int() != _SNAPSHOT_MAGIC:
        raise NotReadable("the file is not a ZooKeeper snapshot")
    reader.int()  # the format's version and the database ID
    reader.long()
    sessions = reader.vector(lambda: (reader.long(), reader.int()))
    acls = dict(reader.vector(lambda: (reader.long(), read_acl(reader)))) | {_OPEN_ACL_ID: OPEN}
    tree = Tree(zxid=zxid)
    while (path := reader.text()) != "/":
        content, acl = reader.buffer(), reader.long()
        zxids_and_times = [reader.long() for _ in range(4)]
        versions = [reader.int() for _ in range(3)]
        stat = [*zxids_and_times, *versions, reader.long(), reader.long()]
        # ZooKeeper writes the ACL table before the znodes, so a znode may refer to an ACL that the
        # table lacks. Such a znode denies all access until the log replay supplies its ACL.
        tree.put(path or "/", Znode(content, acls.get(acl, ()), *stat))
    if zlib.adler32(memoryview(data)[: len(data) - reader.remaining]) != reader.long():
        raise NotReadable("the snapshot's checksum does not match")
    if "/" not in tree.nodes:
        raise NotReadable("the snapshot has no root node")
    reader.text()
    has_digest = not reader.is_at_end
    if has_digest and reader.long() == zxid != 0:
        tree.read_digest(reader)
    return tree, bool(sessions or has_digest or not zxid)


# --- transaction logs


def _replay_logs(found: Recovered, logs: list[tuple[int, Path]]) -> None:
    tree = found.tree
    first = max((at for at, (zxid, _) in enumerate(logs) if zxid <= tree.zxid), default=0)
    for _, path in logs[first:]:
        count = 0
        try:
            for transaction, fields in _transactions(path, found.report):
                if transaction.zxid <= tree.zxid:
                    continue
                if not _follows(transaction.zxid, tree.zxid):
                    raise NotReadable(
                        f"the transaction log has a gap: zxid {tree.zxid:#x} is followed by "
                        f"{transaction.zxid:#x} in {path}"
                    )
                tree.replay(transaction, fields)
                count += 1
        except JuteError as error:
            raise NotReadable(f"{path} is damaged after zxid {tree.zxid:#x}: {error}") from error
        found.report.append(f"read {path}: {count} transactions replayed")


def _follows(zxid: int, previous: int) -> bool:
    """Return whether `zxid` directly follows `previous`, or is the first zxid of a later epoch."""
    return zxid == previous + 1 or (zxid >> 32 > previous >> 32 and zxid & 0xFFFFFFFF <= 1)


def _transactions(path: Path, report: list[str]) -> Iterator[tuple[Transaction, Reader]]:
    """Yield a pair for each transaction in a log file: the header, and a reader for the body.

    Zero padding at the end is ignored. A torn final write adds a warning to `report`.
    """
    data = path.read_bytes()
    end = len(data.rstrip(b"\0"))
    if end and int.from_bytes(data[:4], "big") != _LOG_MAGIC:
        raise JuteError("the file is not a ZooKeeper transaction log")
    at = _LOG_HEADER_SIZE
    while at < end:
        checksum = int.from_bytes(data[at : at + 8], "big")
        stop = at + 12 + int.from_bytes(data[at + 8 : at + 12], "big")
        if stop >= end:
            if _has_record(data, at + 1, end):
                raise JuteError(f"the record at offset {at} has an invalid length")
            report.append(f"warning: {path} ends with an incomplete transaction at offset {at}")
            return
        entry = data[at + 12 : stop]
        if not entry or data[stop : stop + 1] != _END_OF_RECORD or zlib.adler32(entry) != checksum:
            raise JuteError(f"the record at offset {at} has an invalid checksum or end marker")
        fields = Reader(entry)
        session, _ = fields.long(), fields.int()
        yield Transaction(session, fields.long(), fields.long(), fields.int()), fields
        at = stop + 1


def _has_record(data: bytes, start: int, end: int) -> bool:
    """Return whether `data[start:end]` ends with a valid record.

    The caller uses the result to distinguish a torn write from corruption. A torn write normally
    damages only the last record of a file. A valid record after a damaged record is therefore
    treated as corruption.
    """
    for match in re.compile(rb"(?=\0\0\0\0(....)(....))", re.DOTALL).finditer(data, start, end):
        body = match.start() + 12
        if body + int.from_bytes(match[2], "big") + 1 == end and body + 1 < end:
            return zlib.adler32(data[body : end - 1]) == int.from_bytes(match[1], "big")
    return False
