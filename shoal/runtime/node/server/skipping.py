"""Ensures that a recovered cluster never reuses a revision or an ID of the lost cluster.

The lost cluster is the cluster as it was before `shoal store recover`, including the servers whose
data is gone. Revisions, fencing tokens, zxids and the generated IDs of sessions and leases derive
from the log index or the store's index. The recovered cluster must therefore continue from a much
higher index.

The server skips ahead by replacing its log with a snapshot at the higher index. `shoal store
recover` cannot build that snapshot itself. The snapshot is the result of applying the log, and each
kind of server (`Node`, etcd, Consul or ZooKeeper) applies its log differently. The command cannot
determine which kind of server owns a directory, and therefore only writes a marker file. At its
next start, the server finds the marker file, applies its whole log, and writes the snapshot at the
higher index.
"""

from __future__ import annotations

from typing import Final

from raft import Configuration, HardState, Persist, Snapshot, Stored
from raft.entries import NO_ENTRIES
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.node.revisions import above_lost_numbers
from shoal.runtime.node.state.replica import Replica

_MARKER: Final = "recovered"


def request_skip(log: LogDirectory) -> None:
    """Write a marker file that makes a recovered server skip to a much higher log index.

    At its next start, the server finds the file, and skips to that index by calling
    `skip_lost_numbers`. The higher index prevents the reuse of revisions and IDs that were issued
    before the recovery.
    """
    log.files.append(_MARKER, b"The next start skips the revisions of the lost cluster.\n")
    log.files.sync(_MARKER)
    log.files.sync_directory()


def is_skip_pending(log: LogDirectory) -> bool:
    """Return whether the server must still call `skip_lost_numbers` after `shoal store recover`.

    `skip_lost_numbers` advances the log index, so that revisions from before the recovery are not
    reused.
    """
    return _MARKER in log.files.names()


def skip_lost_numbers(log: LogDirectory, server: str, replica: Replica) -> None:
    """Replace the log with a snapshot whose index is above all indexes of the lost cluster.

    The lost cluster is the cluster as it was before `shoal store recover`. If that command was
    interrupted before making this server the only voter, the log is left unchanged. The marker file
    that `request_skip` wrote is deleted whether or not the log is replaced. The caller must reopen
    the log afterwards.

    Args:
        log: The log. All of its entries must be committed.
        server: The server's ID.
        replica: An empty replica of the class that the server uses.
    """
    stored, alone = log.stored, Configuration(voters=[server])
    if last_configuration(stored) == alone:  # otherwise the recovery was interrupted
        covered = 0
        if stored.snapshot is not None:
            covered = stored.snapshot.index
            replica.restore(bytes(stored.snapshot.data))
        for index, payload in stored.entries.commands():
            if index > covered:
                replica.apply(index, payload)
        known = max(stored.entries.last_index, covered, replica.store.applied_index)
        index, term = above_lost_numbers(max(known, replica.store.revision)), stored.hard_state.term
        replica.skip_to(index)
        snapshot = Snapshot(index, term, alone, index, replica.snapshot())
        log.write([Persist(1, HardState(term, server, index), NO_ENTRIES, snapshot)])
    log.files.delete(_MARKER)
    log.files.sync_directory()


def last_configuration(stored: Stored) -> Configuration:
    """Return the latest configuration in a log, whether it is committed or not."""
    snapshot = stored.snapshot
    covered = 0 if snapshot is None else snapshot.index
    for index, configuration in reversed(stored.entries.marks):
        if configuration is not None and index > covered:
            return configuration
    return Configuration() if snapshot is None else snapshot.configuration
