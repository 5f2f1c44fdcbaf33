"""Brings a store back from one disk when a majority of its servers is lost for good.

The server of that disk becomes the only voter, and all that its log has counts as committed. The
store gets a new name as a cluster: a lost server that comes back all the same is one of another
cluster, so that the old majority can't lead beside the new one.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import SystemRandom

from attrs import frozen

from raft import Config, Configuration, Persist, Raft, RaftError
from shoal.errors import CannotStart, describe_os_error
from shoal.node.cluster.bootstrap import BootstrapState
from shoal.node.server.bootstrap_file import BootstrapFile
from shoal.storage.log_directory import DirectoryInUse, LogDirectory


@frozen
class LogSummary:
    """What a server's disk has.

    Attributes:
        id: The server's id.
        cluster: The cluster that it belongs to.
        voters: The ids of the servers that vote, as far as this one knows.
        term: The term of the last entry: of several disks that with the highest has most.
        index: The index of the last entry, which decides between equal terms.
    """

    id: str
    cluster: str
    voters: tuple[str, ...]
    term: int
    index: int


def inspect(directory: Path) -> LogSummary:
    """Return what the disk of a server that doesn't run has.

    Raises:
        CannotStart: There is no store, its server runs, or the disk can't be read.
    """
    with _opened(directory) as (log, file):
        return _describe(log, file)


def recover(directory: Path) -> LogSummary:
    """Make a server that doesn't run the only one of a new cluster with its data; return that.

    If this is interrupted, the server waits for others until it was called again.

    Raises:
        CannotStart: As for `inspect`; or the server needs no other one.
    """
    with _opened(directory) as (log, file):
        id_ = file.memory.id
        if _describe(log, file).voters == (id_,):
            raise CannotStart(f"the server of {directory} needs no other one: just start it")
        # The name first: no server of the old cluster may talk to one with the new voters.
        file.write(BootstrapState(id_, cluster=os.urandom(8).hex()))
        raft = _restored(log, file)
        raft.unsafe_force_configuration(Configuration(voters=[id_]), 0.0)
        while (output := raft.poll()) is not None:
            if isinstance(output, Persist):
                raft.persisted(log.write([output]), 0.0)
        return _describe(log, file, raft)


@contextmanager
def _opened(directory: Path) -> Iterator[tuple[LogDirectory, BootstrapFile]]:
    """Open the disk of a server that has belonged to a cluster."""
    path = directory / "store"
    if not any(path.glob("*.wal")):
        raise CannotStart(f"{directory} has no store: pass the directory of a server")
    try:
        log = LogDirectory(path)
        try:
            file = BootstrapFile(log.files, "server", log.log_id)
            if not file.memory.cluster:
                raise CannotStart(
                    f"the server of {directory} was never in a cluster: it has no data"
                )
            yield log, file
        finally:
            log.close()
    except (OSError, DirectoryInUse, RaftError) as error:
        raise CannotStart(f"can't use {directory}: {describe_os_error(error)}") from error


def _restored(log: LogDirectory, file: BootstrapFile) -> Raft:
    return Raft(file.memory.id, Config(), rng=SystemRandom(), now=0.0, stored=log.stored)


def _describe(log: LogDirectory, file: BootstrapFile, raft: Raft | None = None) -> LogSummary:
    raft = raft or _restored(log, file)
    index, snapshot = raft.last_index, raft.snapshot
    entries = raft.entries(index, index)
    term = entries.last_term if len(entries) else snapshot.term if snapshot else 0
    return LogSummary(file.memory.id, file.memory.cluster, raft.configuration.voters, term, index)
