"""`shoal store backup` for the toolkit's servers."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from collections import deque
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote

from raft.sessions.lineage import continues
from raft.statemachine.replicated.backups import BackupHeader, read_backup
from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser
from shoal.base.process.run import run
from shoal.base.process.terminal import Progress, mebibytes
from shoal.command.store.https_status import (
    ask_all,
    check_one_cluster,
    check_same_tokens,
    cluster_ids,
    open_servers,
)
from shoal.command.store.output import open_draft, open_output
from shoal.command.store.servers import Failed, Servers
from shoal.errors import Refused

#: The bytes that are read at a time.
_CHUNK = 1 << 20


def backup(parser: Parser, options: argparse.Namespace) -> int:
    """Save the first intact backup that a listed server sends."""
    servers = open_servers(parser, options)
    if options.stale and len(servers.addresses) > 1:
        parser.error("with --stale, pass one server: the one with the latest log")
    return run(_save_backup(servers, options.file, stale=options.stale))


async def _save_backup(servers: Servers, name: str, *, stale: bool) -> int:
    with open_draft(name) as file:
        address, header = await _first_backup(servers, file, stale=stale)
        size = file.tell()
        _keep_unrelated(name, header)
    state = f"cluster {header.cluster_id} at index {header.index} from {address}"
    warning = "; it may be stale, because no quorum confirmed it" if stale else ""
    print(f"backed up {printable(state)} ({mebibytes(size)}){warning}", file=sys.stderr)
    return 0


def _keep_unrelated(name: str, new: BackupHeader) -> None:
    """Servers that have all lost their disks form an empty cluster, which replaces no backup.

    The file is copied, so that it is still in place if the new backup cannot be saved.
    """
    path = Path(name).resolve()
    old = None if name == "-" else _saved_header(path)
    if old is None or continues(new.sources, old.sources):
        return
    first = f"{path}.{quote(old.cluster_id, safe='')}"
    names = chain([first], (f"{first}.{number}" for number in count(2)))
    kept = next(it for it in names if not os.path.lexists(it) or _supersedes(path, old, Path(it)))
    with path.open("rb") as file, open_output(kept) as copy:
        shutil.copyfileobj(file, copy)
    text = f"warning: {name} was the backup of an unrelated cluster, and is kept as {kept}"
    print(printable(text), file=sys.stderr)


def _supersedes(path: Path, header: BackupHeader, other: Path) -> bool:
    """Return whether `path` is an intact backup of the same cluster as `other`, and no older."""
    found = _saved_header(other)
    if found is None or found.sources != header.sources or found.index > header.index:
        return False
    with suppress(Failed), path.open("rb") as file:
        _verify(file)
        return True
    return False


def _saved_header(path: Path) -> BackupHeader | None:
    if path.is_file():  # Reading a pipe would block.
        with suppress(OSError, ValueError), path.open("rb") as file:
            return read_backup(iter(lambda: file.read(_CHUNK), b""))[0]
    return None


async def _first_backup(
    servers: Servers, file: BinaryIO, *, stale: bool
) -> tuple[str, BackupHeader]:
    found = await ask_all(servers) if len(servers.addresses) > 1 else {}
    check_same_tokens(found)
    check_one_cluster(clusters := cluster_ids(found))
    failures = []
    # A frozen server comes last, so that it does not cost a second timeout.
    for address in sorted(servers.addresses, key=lambda each: each not in clusters):
        try:
            await _download(servers, address, "/backup?local" if stale else "/backup", file)
            header = _verify(file)
        except Failed as error:
            failures.append(f"{address}: {error}")
        else:  # The server may have sent no status.
            check_one_cluster(clusters | {address: header.cluster_id})
            return address, header
    if any("no answer within" in each for each in failures):  # It is silent until it has all.
        failures.append("a large store may need a longer --timeout")
    raise Refused(f"no server sent a backup: {'; '.join(failures)}")


async def _download(servers: Servers, address: str, path: str, file: BinaryIO) -> None:
    file.seek(0)
    file.truncate()
    progress = Progress("backup")
    try:
        async with servers.get(address, path) as response:
            async for chunk in response.content.iter_chunked(_CHUNK):
                file.write(chunk)
                progress.tell(f"{mebibytes(file.tell())} from {address}")
    finally:
        progress.end()


def _verify(file: BinaryIO) -> BackupHeader:
    """Check the file as `check_backup` would, without loading it whole."""
    file.seek(0)
    try:
        header, state = read_backup(iter(lambda: file.read(_CHUNK), b""))
        deque(state, maxlen=0)
    except ValueError as error:
        raise Failed(str(error)) from None
    if header is None:
        raise Failed("the response is not a backup")
    return header
