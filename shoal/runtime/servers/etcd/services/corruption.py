"""Checksums of all keys for `Hash` and `HashKV`, and the alarm CORRUPT."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from zlib import crc32

from kvstore.dialects.etcd.answers import key_value
from kvstore.dialects.etcd.messages import EtcdError, RangeRequest
from kvstore.entry import Record, make_entry
from shoal.runtime.node.state.replica import STORE
from shoal.runtime.servers.etcd.services.backend import Backend
from shoal.runtime.servers.etcd.services.large_reads import in_slices, pages
from shoal.runtime.servers.etcd.state.state import CORRUPT
from shoal.runtime.servers.etcd.web.calls import Caller

#: Seconds between two looks at the result of the servers' last comparison.
POLL_INTERVAL: Final = 1.0

_SERVER: Final = Caller({}, is_server=True)


async def checksum(backend: Backend, revision: int) -> int:
    """Return a checksum of all keys at a revision.

    Raises:
        EtcdError: The revision is compacted or in the future.
    """
    found: list[Record] = []
    async for page in pages(backend, RangeRequest(b"\0", b"\0", revision=revision)):
        found += page.records
    total = 0

    def add(records: Sequence[Record]) -> None:
        nonlocal total
        for kv in map(key_value, map(make_entry, records)):
            stamps = kv.create_revision, kv.mod_revision, kv.version, kv.lease
            total = crc32(b"%b\0%b\0%d %d %d %d" % (kv.key, kv.value, *stamps), total)

    await in_slices(add, found)
    return total or 1  # tools interpret 0 as a missing checksum


async def raise_alarms(backend: Backend) -> None:
    """On the leader, raise the alarm CORRUPT for each server whose digest differs.

    Servers always compare digests. As in etcd, the alarm needs `corrupt-check-time`, because it
    stops the whole cluster. Without a majority, the leader's digest counts as the right one.
    """
    if not (interval := backend.settings.corrupt_check_time):
        return
    node = backend.node
    node.state_machine.set_digest_interval(interval, asyncio.get_running_loop().time())
    while True:
        await asyncio.sleep(min(interval, POLL_INTERVAL))
        if not node.leads or node.problem:
            continue
        for member in map(backend.number, _differing(backend)):
            if (member, CORRUPT) not in backend.copy.state.alarms:
                with suppress(EtcdError):  # the next round tries again
                    alarm = {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": member}
                    await backend.do("Alarm", _SERVER, **alarm)


def _differing(backend: Backend) -> list[str]:
    control, raft = backend.node.state_machine.control, backend.node.raft
    found = set(control.diverged.get(STORE, ()))
    if STORE in control.disputed:
        digests = control.checks[STORE][-1].digests
        found.update(id_ for id_, each in digests.items() if each != digests.get(raft.id, each))
    return sorted(found.intersection(raft.configuration.members))
