"""Automatic compaction: the leader discards history beyond the configured retention.

Source: etcd server/etcdserver/api/v3compactor.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import Final

from kvstore.dialects.etcd.messages import EtcdError
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.etcd.configuration.retention import Retention
from shoal.runtime.servers.etcd.services.backend import Backend
from shoal.runtime.servers.etcd.web.calls import Caller

#: Seconds between compactions in `revision` mode.
INTERVAL: Final = 300.0

#: In `periodic` mode, compaction runs every `min(retention, INTERVAL_MAX) / PARTS` seconds.
INTERVAL_MAX, PARTS = 3600.0, 10

#: The minimum number of seconds between compactions, so that a tiny retention causes no busy loop.
INTERVAL_MIN: Final = 0.1


async def compact_always(backend: Backend, retention: Retention) -> None:
    """Periodically compact the key history while this server is the leader, until cancelled.

    Return immediately if `retention` retains all history.
    """
    if retention.seconds:
        pause = max(min(retention.seconds, INTERVAL_MAX) / PARTS, INTERVAL_MIN)
    elif retention.revisions:
        pause = INTERVAL
    else:
        return
    clock = asyncio.get_running_loop().time
    # Pairs of a revision and the time at which that revision was current.
    past = deque([(clock(), backend.etcd.revision)])
    while True:
        await asyncio.sleep(pause)
        await until_readable(backend.copy)
        now, newest = clock(), backend.etcd.revision
        revision = newest - retention.revisions
        if retention.seconds:
            past.append((now, newest))
            revision = 0
            while past and past[0][0] <= now - retention.seconds:
                revision = past.popleft()[1]
        if backend.node.leads and revision > max(1, backend.etcd.compacted_revision):
            with suppress(EtcdError):  # another caller compacted, or the next leader will
                await backend.do("Compact", Caller({}, is_server=True), revision=revision)
