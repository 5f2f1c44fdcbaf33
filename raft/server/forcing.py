"""Sets the cluster's membership without consensus: at bootstrap, and after a lost quorum.

The entries of term 1 are committed without a quorum, so the election restriction (Raft paper 5.4.1)
does not protect them. A leader sends the first snapshot and the commands after it separately, and a
server that has only a part of them must not be elected; see `Configuration.bootstrap_index`. Every
leader's log therefore begins with these entries, and a server may add them to its own at any time.
"""

from __future__ import annotations

from hashlib import sha256
from zlib import crc32

from attrs import evolve

from raft.membership.configuration import Configuration
from raft.outputs import Cause
from raft.server.core import Core
from raft.server.durability import Durability
from raft.server.log import Log
from raft.server.server import Server
from raft.stored import Snapshot, SnapshotData, SnapshotFile


def complete_configuration(core: Core, configuration: Configuration) -> Configuration:
    """Return `configuration` with any missing cluster ID, addresses and metadata filled in.

    Unless `Config.reuse_ids` is true, the result also lists the former members as removed.
    """
    if core.cluster_id and configuration.cluster_id not in ("", core.cluster_id):
        raise ValueError(f"the cluster ID is {core.cluster_id!r} and cannot change")
    _, last = core.configuration_at(core.log.last_index)
    members = configuration.members
    addresses = {id_: last.addresses.get(id_, "") for id_ in members}
    metadata = {id_: last.metadata.get(id_, b"") for id_ in members}
    completed = evolve(
        configuration,
        addresses={**addresses, **configuration.addresses},
        metadata={**metadata, **configuration.metadata},
        cluster_id=core.cluster_id or configuration.cluster_id,
        predecessors=last.predecessors,
        bootstrap_index=0,
    )
    return completed.retiring(last, reuse_ids=core.config.reuse_ids)


def with_cluster_id(
    core: Core,
    configuration: Configuration,
    state: SnapshotData | None,
    index: int,
    commands: tuple[bytes, ...],
) -> Configuration:
    """Return a new cluster's `configuration` with a cluster ID.

    The generated ID depends on the initial state, so founders with different states reject each
    other's messages instead of diverging.
    """
    if configuration.cluster_id:
        return configuration
    # Every release must derive the same ID, including one that does not know predecessors.
    seed = evolve(configuration, predecessors=()).encode()
    if configuration.members == (core.id,):
        seed += b"%d" % core.nonce
    if state is not None:
        file = SnapshotFile.referred_to(state)
        size, checksum = (len(state), crc32(state)) if file is None else (file.size, file.checksum)
        seed += b" %d %d %d" % (index, size, checksum)
        seed += b"".join([sha256(command).digest() for command in commands])
    return evolve(configuration, cluster_id=sha256(seed).hexdigest()[:16])


def begin_log(
    server: Server,
    configuration: Configuration,
    state: SnapshotData | None = None,
    index: int = 1,
    commands: tuple[bytes, ...] = (),
) -> None:
    """Give an empty log the entries of term 1, as if a leader had committed them."""
    core, durability = server.core, server.durability
    if not core.term:
        server.elections.become_follower(1, None, Cause.FORCED)
    configuration = evolve(configuration, bootstrap_index=index + len(commands) if commands else 0)
    if state is None:
        core.log.append_mark(1, configuration)
        durability.changed()
    else:
        core.log = Log(index, 1)
        core.snapshot = snapshot = Snapshot(index, 1, configuration, index, state)
        durability.replaced(snapshot, 0)
        if commands:
            core.log.append(1, commands)
    core.commit, core.cluster_id = core.log.last_index, configuration.cluster_id


def complete_log(server: Server, commands: tuple[bytes, ...]) -> None:
    """Append those of the cluster's first `commands` that no leader has sent."""
    core = server.core
    end = 0 if core.snapshot is None else core.snapshot.configuration.bootstrap_index
    if core.log.last_index < end:
        core.log.append(1, commands[core.log.last_index - end :])
        server.durability.changed()
        server.applying.commit(end)
        server.elections.rearm()


def force_configuration(core: Core, durability: Durability, configuration: Configuration) -> None:
    """Append `configuration` to the local log, and commit the whole log without a quorum."""
    core.log.append_mark(core.term, configuration)
    core.commit = core.log.last_index
    core.cluster_id = configuration.cluster_id
    durability.changed()
