"""`shoal etcd restore`: initialises a new cluster's state from another cluster's snapshot.

The command writes the snapshot's state to a staging file in the data directory. When the cluster
starts, the leader replicates the state from its own staging file to the other servers. Any server
may become the leader, so run the command for every server.

A server with a staging file does not serve clients until the state has been replicated. If the
leader has no staging file, the cluster starts with an empty store instead of the snapshot's state.
Once a client creates a key, a user, a role or a lease in that store, each server that has a staging
file refuses to start. The staging file is kept.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

from kvstore.commands import Noop
from kvstore.dialects.etcd.keys import NO_END
from kvstore.dialects.etcd.messages import EtcdError, RangeRequest
from kvstore.errors import DecodeError, ImportRefused
from shoal.errors import CannotStart
from shoal.runtime.node.revisions import MARGIN, above_lost_numbers
from shoal.runtime.serf.files import replace
from shoal.runtime.servers.etcd.services.backend import Backend, encoded
from shoal.runtime.servers.etcd.snapshots.loading import read_database
from shoal.runtime.servers.etcd.state.importing import PART_SIZE, export_state, import_state, parts
from shoal.runtime.servers.etcd.state.state import State
from shoal.runtime.servers.etcd.web.calls import Caller

LOGGER = logging.getLogger("shoal.etcd")

#: The name of the staging file: the file in the data directory that holds the state to restore.
NAME: Final = "restore"

#: The marker that precedes the checksum at the end of the staging file. A file without a checksum
#: is also accepted.
_TRAILER: Final = b"\nsha256:"

#: Seconds to wait after a failed import.
PAUSE: Final = 0.05

#: Seconds after which a waiting server logs a warning if no import is in progress.
WARNING_DELAY: Final = 10.0

_NOT_IMPORTING: Final = (
    "%s: the leader is not importing the snapshot in %s. Check that `shoal etcd restore` was run "
    "for every server: a leader without a restored data directory serves an empty store"
)


def refuse_foreign(directory: Path) -> None:
    """Reject a data directory that upstream etcd wrote, because Shoal would ignore its data.

    Raises:
        CannotStart: The directory contains upstream etcd's data.
    """
    if (directory / "member").exists():
        raise CannotStart(
            f"{directory} contains data that etcd itself wrote. Stop etcd, and import the data "
            "with "
            f"`shoal etcd restore {directory}/member/snap/db --data-dir NEW_DIRECTORY`"
        )


def prepare(snapshot: Path, directory: Path, *, bump_revision: int = 0) -> str:
    """Prepare a new data directory from a snapshot.

    The snapshot is converted to a file in `directory`, from which the server restores its state
    when it starts. The return value is a message for the user, with the number of keys and the
    revision.

    Clients may still hold lease IDs that the old cluster generated after the snapshot was saved.
    To avoid reusing those IDs, the restored cluster generates much higher lease IDs. As with
    `etcdutl snapshot restore`, the revision numbers stay unchanged by default.

    Args:
        snapshot: A snapshot of etcd or of `shoal etcd`.
        directory: The new data directory.
        bump_revision: A number to add to the snapshot's revision. If it is not 0, all revisions
            before the resulting revision are marked as compacted.

    Raises:
        NotASnapshot: The file is not a snapshot, or damage was detected.
        ValueError: `bump_revision` is negative or too large.
        FileExistsError: The directory already contains data.
        OSError: A file can't be read or written.
    """
    if directory.exists() and any(directory.iterdir()):
        raise FileExistsError(f"{directory} is not empty")
    state = read_database(snapshot.read_bytes())
    store = state.etcd.store
    store.apply(Noop(), index=above_lost_numbers(store.applied_index))  # lease IDs derive from it
    if bump_revision:
        store.skip_to(state.etcd.revision + bump_revision)
    directory.mkdir(parents=True, exist_ok=True)
    exported = export_state(state)
    replace(directory / NAME, exported + _TRAILER + sha256(exported).digest())
    keys = state.etcd.store.count("")
    return f"{keys} keys at revision {state.etcd.revision}"


def read_prepared(directory: Path) -> bytes:
    """Read the serialised state that `shoal etcd restore` staged in the data directory.

    Raises:
        CannotStart: The file is damaged.
    """
    file = directory / NAME
    data = file.read_bytes()
    end = len(data) - len(_TRAILER) - sha256().digest_size
    if not data.startswith(_TRAILER, end):
        with suppress(DecodeError, ImportRefused):
            import_state(data)
            return data
    elif data.endswith(sha256(data[:end]).digest()):
        return data[:end]
    raise CannotStart(f"{file} is damaged: run `shoal etcd restore` again, into an empty directory")


async def restore(backend: Backend, directory: Path, report: Callable[[str], None]) -> None:
    """Import the staging file that `shoal etcd restore` wrote to `directory`, if the file exists.

    The staging file contains the state from a snapshot. The leader imports the state, and other
    servers wait for the import to finish. The staging file is deleted afterwards. If Shoal 0.1
    wrote the staging file and the file contains an empty state, the file is deleted without an
    import.

    Raises:
        CannotStart: The staging file is damaged, or the cluster already has data that did not come
            from the staging file. The staging file is kept.
    """
    file = directory / NAME
    if not file.exists():
        return
    exported = await asyncio.to_thread(read_prepared, directory)
    await backend.catch_up()
    if await asyncio.to_thread(_is_empty, exported):
        file.unlink()
        return
    if _is_new(backend):
        report("restoring a snapshot")
    node = backend.node

    def can_proceed() -> bool:
        return node.leads or not _is_new(backend)

    if not await node.wait_until(can_proceed, WARNING_DELAY) and not backend.copy.state.incoming:
        LOGGER.warning(_NOT_IMPORTING, backend.settings.name, file)
    while await node.wait_until(can_proceed) and _is_new(backend):
        await _import(backend, exported)
    if not _has_imported(backend, exported):
        raise CannotStart(
            f"the cluster has accepted writes without importing the snapshot in {file}. To restore "
            "the snapshot, stop all servers and run `shoal etcd restore` for every server, into "
            "empty directories. To keep the cluster's current data instead, delete that file"
        )
    file.unlink()


def _is_empty(exported: bytes) -> bool:
    """Return whether a cluster would still be new after importing the serialised state `exported`.

    Only Shoal 0.1 wrote such a state. If such a state were imported, the servers could not detect
    that the import had finished.
    """
    if len(exported) > PART_SIZE:  # an empty state is far smaller; avoid decoding a large state
        return False
    state = State()
    state.restore(*import_state(exported))
    return _is_new(state)


def _is_new(cluster: Backend | State) -> bool:
    """Return whether the cluster has no client data and was not restored from a snapshot.

    Users, roles and leases count as client data. They are checked separately, because creating them
    does not advance the revision.

    Revision 1 does not prove that the state is new, because a restored snapshot without keys can
    also have revision 1. This function therefore also checks the applied index, which `prepare`
    sets to at least `MARGIN` in a restored state.
    """
    etcd, users = cluster.etcd, cluster.users
    if etcd.revision > 1 or etcd.store.applied_index >= MARGIN:
        return False
    return not (users.users or users.roles or etcd.lease_leases().leases)


def _has_imported(backend: Backend, exported: bytes) -> bool:
    """Return whether the cluster's first change was an import rather than a client's write.

    `exported` is the state to import, from the staging file that `shoal etcd restore` wrote.

    An import normally advances the store's applied index to at least `MARGIN`, a number far above
    any index that a new cluster reaches. However, the index stays lower if Shoal 0.1 wrote the
    staging file. To recognise such an import, this function compares the keys in `exported` with
    the cluster's keys at the same revision. If `exported` comes from a cluster in which no key was
    ever written, the function compares the users, roles and leases instead.
    """
    etcd = backend.etcd
    if etcd.store.applied_index >= MARGIN:
        return True
    state = State()
    state.restore(*import_state(exported))
    staged = state.etcd
    if staged.revision == 1:
        return (
            etcd.revision == 1
            and state.users.export() == backend.users.export()
            and staged.lease_leases().leases == etcd.lease_leases().leases
        )
    everything = RangeRequest(NO_END, NO_END, revision=staged.revision)
    try:
        return etcd.range(everything).kvs == staged.range(everything).kvs
    except EtcdError:  # the revision is compacted, or in the future
        return False


async def _import(backend: Backend, exported: bytes) -> None:
    """Replicate the serialised state `exported` to all servers, in parts, through the Raft log.

    If a part cannot be replicated, return after a short delay. The current leader must then restart
    the import from the first part. Stop if the cluster already has client data. That can happen if
    `shoal etcd restore` was not run for one server, and that server has accepted a client's write.
    """
    try:
        for part in parts(exported):
            if not _is_new(backend):
                return
            await backend.write("Import", encoded(part), Caller({}, is_server=True))
    except EtcdError:
        await asyncio.sleep(PAUSE)
