"""Sets the cluster's membership without consensus: at bootstrap, and after a lost quorum."""

from __future__ import annotations

from hashlib import sha256
from zlib import crc32

from attrs import evolve

from raft.membership.configuration import Configuration
from raft.server.core import Core
from raft.server.durability import Durability
from raft.server.log import Log
from raft.stored import Snapshot, SnapshotData, SnapshotFile


def complete_configuration(core: Core, configuration: Configuration) -> Configuration:
    """Return `configuration` with any missing cluster ID, addresses and metadata filled in.

    The missing values come from this server's cluster ID and its latest configuration. Unless
    `Config.reuse_ids` is true, the result also lists the IDs of former members as removed, to
    prevent the reuse of these IDs.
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
    seed = configuration.encode()
    if configuration.members == (core.id,):
        seed += b"%d" % core.nonce
    if state is not None:
        file = SnapshotFile.referred_to(state)
        size, checksum = (len(state), crc32(state)) if file is None else (file.size, file.checksum)
        seed += b" %d %d %d" % (index, size, checksum)
        seed += b"".join([sha256(command).digest() for command in commands])
    return evolve(configuration, cluster_id=sha256(seed).hexdigest()[:16])


def force_snapshot(
    core: Core, durability: Durability, snapshot: Snapshot, commands: tuple[bytes, ...]
) -> None:
    """Begin an empty log with `snapshot` and `commands`, as if a leader had committed them."""
    core.log = Log(snapshot.index, snapshot.term)
    durability.replaced(snapshot, 0)
    if commands:
        core.log.append(snapshot.term, commands)
    core.snapshot, core.commit = snapshot, core.log.last_index
    core.cluster_id = snapshot.configuration.cluster_id


def force_configuration(core: Core, durability: Durability, configuration: Configuration) -> None:
    """Append `configuration` to the local log, and commit the whole log without a quorum."""
    core.log.append_mark(core.term, configuration)
    core.commit = core.log.last_index
    core.cluster_id = configuration.cluster_id
    durability.changed()
