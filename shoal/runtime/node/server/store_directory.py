"""Opens a server's `store` directory, and handles damage to the directory.

A server whose log has lost data must never vote under its old ID again, because the lost data may
include acknowledged entries or a vote. In a cluster of three or more voters, the other voters still
form a majority. The server therefore renames its damaged directory and continues under a new ID
with an empty log. Like any server with a new disk, the server then rejoins as a learner, and does
not vote until it has caught up. A server with a damaged directory does not start if the cluster has
fewer than three voters, or if the number of voters or the cluster ID is unknown. The damaged files
are kept whether or not the server starts.

The server's data directory can contain the following directories:

    store/             the log and the bootstrap state
    store.new/         a replacement that is being written
    store.damaged-1/   a damaged directory that was replaced
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from attrs import evolve

from raft import Stored
from raft.discovery.bootstrap import BootstrapState
from raft.wal import WalDamaged, read_log
from shoal.base.platforms import RENAMES_OPEN_FILES, sync_path
from shoal.disk.layout import has_log
from shoal.disk.log_directory import Directory, LogDirectory
from shoal.errors import CannotStart
from shoal.runtime.node.cluster.lineage import numeric_id
from shoal.runtime.node.server import bootstrap_file
from shoal.runtime.node.server.bootstrap_file import BootstrapFile, id_suffix, read_bootstrap_state
from shoal.runtime.node.server.skipping import is_skip_pending, skip_lost_numbers
from shoal.runtime.node.state.replica import Replica

LOGGER = logging.getLogger("shoal.node")

#: The minimum number of voters that a cluster needs to replace a damaged directory automatically.
#: With fewer voters, the undamaged voters do not form a majority.
VOTERS_TO_REPAIR: Final = 3

#: A segment is deleted, and read at startup, as a whole.
_SEGMENT_BYTES = 16 << 20


def open_store(
    path: Path, name: str, replica: Callable[[], Replica]
) -> tuple[LogDirectory, BootstrapFile]:
    """Open or create a server's store directory; return its Raft log and its bootstrap file.

    The call blocks on disk I/O.

    Args:
        path: The directory.
        name: The member's name.
        replica: A function that creates an empty replica of the store. The function is called only
            at the first start after `shoal store recover`.

    Raises:
        CannotStart: The directory is damaged, and its contents cannot be restored from other
            servers. Also raised if its parent is the directory of a toolkit server.
        DirectoryInUse: Another server uses the directory.
        raft.wal.WalForeign: A file belongs to another log, or was written by a later version.
        OSError: The disk failed.
    """
    finish_replacement(path)
    refuse_toolkit_log(path.parent, path)
    try:
        log, bootstrap = _open(path, name)
    except WalDamaged as damage:
        _replace_damaged(path, name, damage)
        log, bootstrap = _open(path, name)
    if not is_skip_pending(log):
        return log, bootstrap
    with closing(log):
        empty, memory = replica(), bootstrap.memory
        if empty.has_numeric_cluster:
            bootstrap.write(evolve(memory, cluster=numeric_id(memory.cluster)))
        skip_lost_numbers(log, memory.id, empty)
    return _open(path, name)


def refuse_toolkit_log(directory: Path, store: Path) -> None:
    """Raise `CannotStart` if a new log in `store` would hide another in the data directory."""
    if has_log(directory) and not has_log(store):
        raise CannotStart(
            f"{directory} has the log of another kind of server, such as `python -m shoal.server`:"
            " start that server, or pass another directory"
        )


def check_bootstrap_state(state: BootstrapState | None, log_id: bytes, stored: Stored) -> None:
    """Verify that the saved bootstrap state and the Raft log belong to the same server.

    Raises:
        WalDamaged: The bootstrap state has a cluster ID, and its server ID does not match `log_id`.
            Also raised if the persisted Raft term is nonzero, but the bootstrap state is missing or
            has no cluster ID.
    """
    file = bootstrap_file.NAME
    if state is not None and state.cluster:
        if not state.id.endswith(id_suffix(log_id)):
            raise WalDamaged(file, f"{file} belongs to server {state.id}, whose log is missing")
    elif stored.hard_state.term:
        raise WalDamaged(file, f"{file} and its copy are damaged or missing")


@contextmanager
def replacing(
    old: Directory, path: Path, name: str, cluster: str
) -> Iterator[tuple[LogDirectory, BootstrapFile]]:
    """Create a new store directory to replace `path`, for use in a `with` statement.

    The `with` block receives the new directory's log and bootstrap file. The new directory replaces
    `path` only if the block ends without an exception. The old directory is kept, and is renamed
    with the suffix `.damaged-N`. `old` holds the old directory's lock, and may be closed.
    """
    path = path.resolve()
    staged = _staged(path)
    if staged.exists():  # an incomplete replacement that no server has used
        shutil.rmtree(staged)
    with closing(LogDirectory(staged)) as log:
        bootstrap = BootstrapFile(log.files, name, log.log_id)
        bootstrap.write(evolve(bootstrap.memory, cluster=cluster))
        yield log, bootstrap
    number = max(map(_number, damaged_directories(path)), default=0) + 1
    if not RENAMES_OPEN_FILES:
        old.close()  # the rename fails if another process takes the lock
    path.rename(path.with_name(f"{path.name}.damaged-{number}"))
    finish_replacement(path)


def finish_replacement(path: Path) -> None:
    """Rename the directory `<path>.new` to `path`, if `<path>.new` exists and `path` does not.

    The rename is the last step when the function `replacing` replaces a store directory.
    `open_store` also calls this function, in case the server crashed just before that step.
    """
    path = path.resolve()
    if not path.exists() and _staged(path).exists():
        _staged(path).rename(path)
        sync_path(path.parent)


def damaged_directories(path: Path) -> list[Path]:
    """Return the former store directories that were renamed to `<path>.damaged-N`, oldest first."""
    path = path.resolve()
    return sorted(filter(_number, path.parent.glob(f"{path.name}.damaged-*")), key=_number)


def _staged(path: Path) -> Path:
    return path.with_name(f"{path.name}.new")


def _number(damaged: Path) -> int:
    number = damaged.name.rpartition("-")[2]
    return int(number) if number.isdecimal() else 0


def _open(path: Path, name: str) -> tuple[LogDirectory, BootstrapFile]:
    with closing(Directory(path)) as files:
        state = read_bootstrap_state(files)
        # Opening the log writes to the directory, so check for the common mismatches first.
        if not has_log(path):
            check_bootstrap_state(state, b"no log", Stored())
        elif state is None or not state.cluster:
            check_bootstrap_state(state, b"", read_log(files).stored)
    log = LogDirectory(path, segment_bytes=_SEGMENT_BYTES)
    try:
        check_bootstrap_state(state, log.log_id, log.stored)
        return log, BootstrapFile(log.files, name, log.log_id)
    except BaseException:
        log.close()
        raise


def _replace_damaged(path: Path, name: str, damage: WalDamaged) -> None:
    """Replace a damaged store directory with a new directory that has the same cluster ID.

    The new directory contains no data; the server later copies the store from the other servers.

    Raises:
        CannotStart: The cluster has fewer than `VOTERS_TO_REPAIR` voters, so the other voters
            cannot form a majority without this server. Also raised if the voters or the cluster ID
            are unknown, or if the directory cannot be replaced.
    """
    with closing(Directory(path)) as files:
        state = read_bootstrap_state(files)
        if damage.voters < VOTERS_TO_REPAIR or state is None or not state.cluster:
            raise CannotStart(_refusal(path, damage)) from damage
        try:
            with replacing(files, path, name, state.cluster):
                pass
        except OSError as error:
            text = f"{_refusal(path, damage)}. The directory could not be replaced: {error}"
            raise CannotStart(text) from error
    LOGGER.error(
        "%s: %s. The server copies the store from the other servers under a new ID, and does not"
        " vote until it has caught up. The damaged files are now in %s: delete that directory once"
        " the server is ready, and check the disk",
        name,
        damage.problem,
        damaged_directories(path)[-1],
    )


def _refusal(path: Path, damage: WalDamaged) -> str:
    """Return the error message for a damaged directory, with the file name and the remedies."""
    salvage = f"`shoal store recover --accept-data-loss {path.parent}`"
    remedy = f"restore a backup, or keep the readable part with {salvage}"
    match damage.voters:
        case 1:
            remedy = f"No other server has the data: {remedy}"
        case 2:
            remedy = (
                "The other server alone is not a majority: stop that server, run"
                " `shoal store recover` on its directory, and restart it. Then start this server"
                " with an empty directory"
            )
        case _:
            remedy = (
                "If a majority of the servers is intact, start this server with an empty directory."
                f" Otherwise {remedy}"
            )
    return f"cannot use {path}: {damage.problem}. No data was changed. {remedy}"
