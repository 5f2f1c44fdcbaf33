"""The Maintenance service: status, alarms, checksums, snapshots and leadership transfer."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from hashlib import sha256
from tempfile import TemporaryFile
from typing import Final

from kvstore.dialects.etcd.messages import Code, EtcdError
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.backend import VERSION, Backend, encoded, parsed
from shoal.runtime.servers.etcd.services.cluster import servers
from shoal.runtime.servers.etcd.services.corruption import checksum
from shoal.runtime.servers.etcd.snapshots.saving import write_database
from shoal.runtime.servers.etcd.web.calls import Caller, Exchange, Method

#: The maximum number of snapshot bytes per message.
SNAPSHOT_PART: Final = 64 << 10


class Maintenance:
    """The Maintenance service of one server.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def methods(self) -> Iterable[Method]:
        """Return the service's methods."""
        yield Method("/etcdserverpb.Maintenance/Status", self.status)
        yield Method("/grpc.health.v1.Health/Check", self.health)
        yield Method("/etcdserverpb.Maintenance/Snapshot", stream=self.snapshot)
        for name in ("Alarm", "Downgrade"):
            yield Method(f"/etcdserverpb.Maintenance/{name}", self._backend.administering(name))
        for name, respond in (
            ("Defragment", self.defragment),
            ("Hash", self.hash),
            ("HashKV", self.hash_kv),
            ("MoveLeader", self.move_leader),
        ):
            yield Method(f"/etcdserverpb.Maintenance/{name}", self._backend.for_root(respond))

    async def status(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Return the server's status."""
        node = self._backend.node
        raft, copy = node.raft, self._backend.copy
        leaderless = [] if raft.leader else ["etcdserver: no leader"]
        kinds = pb.AlarmRequest.DESCRIPTOR.fields_by_name["alarm"].enum_type.values_by_number
        alarms = [
            f"memberID:{member} alarm:{kinds[kind].name} "
            for member, kind in sorted(copy.state.alarms)
        ]
        foreign = [f"{name} belongs to another cluster" for name in node.foreign_names]
        response = pb.StatusResponse(
            header=self._backend.header(),
            version=VERSION,
            dbSize=self._backend.size,
            dbSizeInUse=self._backend.size,
            leader=self._backend.number(raft.leader) if raft.leader else 0,
            raftIndex=raft.commit_index,
            raftTerm=raft.term,
            raftAppliedIndex=copy.index,
            errors=[*leaderless, *alarms, *filter(None, [node.problem]), *foreign],
            isLearner=self._backend.member_id in copy.state.learners,
        )
        return encoded(response)

    async def health(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Serve a gRPC health check: SERVING (1) if a leader is known, else NOT_SERVING (2)."""
        return b"\x08\x01" if self._backend.node.raft.leader else b"\x08\x02"

    async def defragment(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Take a Raft snapshot, and respond once it is durable.

        The snapshot rewrites the state on disk, and omits the history that has been compacted.
        """
        await self._backend.catch_up()  # include a compaction that another server has acknowledged
        if not await self._backend.node.take_snapshot():
            raise EtcdError(Code.UNAVAILABLE, "etcdserver: the snapshot could not be taken")
        return encoded(pb.DefragmentResponse())

    async def hash(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Return a checksum of all keys and their values at the current revision."""
        header = self._backend.header()
        return encoded(
            pb.HashResponse(header=header, hash=await checksum(self._backend, header.revision))
        )

    async def hash_kv(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Return a checksum of all keys as they were at a revision."""
        await self._backend.until_acknowledged()
        header, etcd = self._backend.header(), self._backend.etcd
        revision = parsed(pb.HashKVRequest, message).revision or header.revision
        response = pb.HashKVResponse(
            header=header,
            compact_revision=etcd.compacted_revision or -1,
            hash=await checksum(self._backend, revision),
        )
        return encoded(response)

    async def move_leader(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Transfer leadership to another server."""
        target = parsed(pb.MoveLeaderRequest, message).targetID
        node = self._backend.node
        if not node.leads:
            raise EtcdError(Code.FAILED_PRECONDITION, "etcdserver: not leader")
        wanted = {each.id: each.raft_id for each in servers(self._backend)}.get(target, "")
        if wanted not in node.raft.configuration.voters:
            raise EtcdError(Code.FAILED_PRECONDITION, "etcdserver: bad leader transferee")
        await node.transfer(wanted)
        return encoded(pb.MoveLeaderResponse(header=self._backend.header()))

    async def snapshot(self, call: Exchange) -> None:
        """Stream the replica's state as an etcd database file, followed by the file's SHA-256."""
        self._backend.users.check_root(self._backend.user(call.caller))
        async for _ in call.messages():
            with TemporaryFile() as file:
                step = partial(next, write_database(self._backend.copy.state, file), True)
                while not await self._backend.node.in_turn(call.caller.connection, step):
                    pass
                left, digest = file.tell(), sha256()
                file.seek(0)
                while part := file.read(SNAPSHOT_PART):
                    left -= len(part)
                    digest.update(part)
                    answer = pb.SnapshotResponse(remaining_bytes=left, blob=part)
                    await call.send(encoded(answer))
                await call.send(encoded(pb.SnapshotResponse(blob=digest.digest())))
