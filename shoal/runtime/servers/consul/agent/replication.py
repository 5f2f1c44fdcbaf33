"""ACL replication: a secondary datacenter's leader copies the primary's ACL records.

The records are policies, roles and global tokens. Reading the tokens' secrets requires ACL write
permission, so the replication token needs that permission in the primary datacenter.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, Final

import msgpack
from attrs import define

from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import mirroring
from shoal.runtime.servers.consul.wan.datacenters import Datacenters
from shoal.runtime.servers.consul.web.request import Reading

LOGGER = logging.getLogger("shoal.consul.replication")

#: `PAUSE` is the delay in seconds before a retry, after replication has failed or while this server
#: is not the leader. `WAIT` is the timeout in seconds of the blocking query that waits for a
#: change.
PAUSE: Final = 1.0
WAIT: Final = 60.0

#: The maximum total size of the records in one log entry, in bytes. A single record may be larger.
_BATCH: Final = 100_000

_NEVER: Final = "0001-01-01T00:00:00Z"
_HERE: Final = Reading(consistency="stale")


@define
class Replication:
    """Copies the primary datacenter's ACL records while this server is its datacenter's leader.

    Attributes:
        primary: The primary datacenter.
        node: The server's node.
        link: The client that reads and writes this datacenter's replicated state.
        datacenters: Provides the client that reads the primary datacenter's replicated state.
        tokens: The agent's own tokens. The "replication" token authorises the reads in the primary
            datacenter.
        index: The primary datacenter's index at the last successful replication. 0 before the first
            replication, after an error, and while this server is not the leader.
        succeeded: The time of the last successful replication, as an RFC 3339 string.
        failed: The time of the last replication error, as an RFC 3339 string.
    """

    primary: str
    node: ConsulNode
    link: StateClient
    datacenters: Datacenters
    tokens: dict[str, str]
    index: int = 0
    succeeded: str = _NEVER
    failed: str = _NEVER
    _complaint: str = ""

    async def run(self) -> None:
        """Replicate ACL changes whenever this server is the leader, until cancelled.

        Replication waits until the replicated ACL setting `CoverRecords` is enabled. With that
        setting, a write needs permission for every record that the write affects.
        """
        while True:
            replica = self.node.replica_here
            if not self.node.leads or replica is None or not replica.covers_records:
                self.index = 0
                await asyncio.sleep(PAUSE)
                continue
            try:
                await self._copy(replica.secret)
                self.succeeded, self._complaint = _now(), ""
            except ConsulError as error:
                self.index, self.failed = 0, _now()
                if error.text != self._complaint:
                    place = f"the primary datacenter {self.primary}"
                    LOGGER.warning("cannot replicate ACLs from %s: %s", place, error.text)
                self._complaint = error.text
                await asyncio.sleep(PAUSE)

    async def _copy(self, secret: str) -> None:
        """Wait for ACL changes in the primary datacenter, and copy them to this datacenter.

        `secret` is the ACL token for the reads and writes in this datacenter.
        """
        token = self.tokens.get("replication", "")
        if not token:
            raise ConsulError(403, "acl.tokens.replication is not set")
        there = await self.datacenters.link(self.primary)
        reply = await there.read(token, Reading(index=self.index, wait=WAIT), mirroring.records)
        known = (await self.link.read(secret, _HERE, mirroring.records)).value
        copied = (await self.link.read(secret, _HERE, mirroring.copied)).value
        wanted = {(table, id_): record for table, id_, record in reply.value}
        present = {(table, id_): record for table, id_, record in known}
        news = [[*name, record] for name, record in wanted.items() if present.get(name) != record]
        for batch in _batches(news):
            await self.link.write(secret, mirroring.copy, batch, [])
        gone = [[*name] for name in copied if tuple(name) not in wanted]
        if gone:
            await self.link.write(secret, mirroring.copy, [], gone)
        self.index = reply.found.index

    def describe(self) -> dict[str, Any]:
        """Return the replication status in the format of `/v1/acl/replication`."""
        return {
            "Enabled": True,
            "Running": self.node.leads,
            "SourceDatacenter": self.primary,
            "ReplicationType": "tokens",
            "ReplicatedIndex": self.index,
            "ReplicatedRoleIndex": self.index,
            "ReplicatedTokenIndex": self.index,
            "LastSuccess": self.succeeded,
            "LastError": self.failed,
        }


def _now() -> str:
    return datetime.fromtimestamp(int(time.time()), UTC).isoformat().replace("+00:00", "Z")


def _batches(records: list[Any]) -> Iterator[list[Any]]:
    """Yield the records in batches of at most `_BATCH` bytes, one batch for each log entry.

    A record that exceeds the limit forms a batch of its own.
    """
    batch: list[Any] = []
    size = 0
    for record in records:
        own = len(msgpack.packb(record))
        if batch and size + own > _BATCH:
            yield batch
            batch, size = [], 0
        batch.append(record)
        size += own
    if batch:
        yield batch
