"""`NodeCore`: a member that also keeps the replicated store, wholly on one event loop.

`shoal.Node` is what applications use. This owns what a member owns, and for a server the disk and
the store's connections besides. All decisions about the cluster are those of `NodeMachine`, which
the driver runs.
"""

from __future__ import annotations

import asyncio
import errno
import logging

from raft import Persist, SendMessage
from serfevents import MembersChanged
from shoal.errors import NotRunning, ShoalError
from shoal.metrics import render
from shoal.node.answers import Answered
from shoal.node.calls import StoreCalls
from shoal.node.direct import Direct
from shoal.node.metrics import store_metrics
from shoal.node.outputs import (
    ClusterEntered,
    ClusterForeign,
    DirectoryCopied,
    FoundingStuck,
    StoreMemory,
)
from shoal.node.requests import Requests
from shoal.node.starting import Starting

LOGGER = logging.getLogger("shoal.node")

#: The errors of a full disk, and seconds between two attempts to start again after one.
FULL = frozenset({errno.ENOSPC, errno.EDQUOT})
ROOM_INTERVAL = 2.0


class NodeCore(StoreCalls, Starting):
    """A node, for programs that run on its event loop.

    Arguments and methods are those of `shoal.Node`.
    """

    # --- life

    @property
    def leaves_at_end(self) -> bool:
        """Whether the end of `async with` leaves the cluster."""
        return self._service is None  # a server stays a member for when it comes back

    async def start(self) -> None:
        """Start, and return after the first search for others; see `Member.start`."""
        await super().start()
        self.machine.searched(asyncio.get_running_loop().time())

    async def close(self) -> None:
        """Stop at once, without leaving: a server stays a member of its cluster."""
        returning, self._returning = self._returning, None
        if returning is not None and returning is not asyncio.current_task():
            returning.cancel()
            await asyncio.wait([returning])
        if self._freeing is not None:
            await self._freeing
        if self._service is not None:
            self._service.hand_over()
        await self._free()

    async def _free(self) -> None:
        self._handle_outputs()
        self._end(NotRunning("it has left"), wanted=True)
        # All before the first `await`: a second `close` meanwhile must find nothing to close.
        asker, self._asker = self._asker, None
        service, self._service = self._service, None
        disk, self._disk = self._disk, None
        listener, self._listener = self._listener, None
        try:
            if asker is not None:
                await asker.close()
        finally:
            try:
                if service is not None:
                    await service.close()
                elif disk is not None:
                    disk.close()
            finally:
                if listener is not None:
                    listener.close()
                await super().close()

    def _disk_failed(self, error: BaseException) -> None:
        """Stop the server: what is on the disk now is unknown."""
        if self._freeing is not None:  # the next write failed, too
            return
        LOGGER.critical("%s: the disk failed, so the server stops: %s", self.name, error)
        reason = NotRunning(f"the disk failed: {error}")
        reason.__cause__ = error
        self._end(reason)
        # At once: a leader that can't write but still sends heartbeats would block the cluster.
        self._freeing = asyncio.create_task(self._free())
        if isinstance(error, OSError) and error.errno in FULL:
            self._returning = asyncio.create_task(self._return())

    async def _return(self) -> None:
        """Start again once a full disk has room; until then calls raise what has happened."""
        reason = self._ended
        assert self._freeing is not None
        await self._freeing
        while True:
            await asyncio.sleep(ROOM_INTERVAL)
            self._freeing = None
            try:
                await self.start()
            except ShoalError as error:
                LOGGER.debug("%s: not yet: %s", self.name, error)
                self._ended = reason
            else:
                LOGGER.warning("%s: the disk has room again, and the server is back", self.name)
                return

    def _end(self, reason: NotRunning, *, wanted: bool = False) -> None:
        """End all waiting calls with `reason`, and the connections to other servers."""
        super()._end(reason, wanted=wanted)
        if self._direct is not None:
            self._direct.end(str(reason))
        if not wanted:
            if self._asker is not None:
                self._asker.end(str(reason))
            if self._service is not None:
                self._service.halt()

    # --- the machine

    def metrics(self) -> str:
        """Return our figures in the format that Prometheus reads; see `shoal.metrics.serve`."""
        figures = super().metrics()
        if self._service is None:
            return figures
        assert self.machine.store is not None
        return figures + render(store_metrics(self.machine.store, self._service.timings))

    def _requests(self) -> Requests:
        self._running()
        assert self._asker is not None
        return self._asker

    @property
    def direct(self) -> Direct:
        """What asks our own server without a task for each request."""
        self._running()
        assert self._direct is not None
        return self._direct

    def _on_output(self, output: object) -> None:
        """Pass the store's effects to the service at once; queue everything else."""
        if isinstance(output, (SendMessage, Persist, Answered, StoreMemory)):
            if self._service is not None:  # None while the node closes
                self._service.take(output)
        else:
            super()._on_output(output)

    def _handle(self, output: object) -> None:
        if isinstance(output, MembersChanged) and self._service is not None:
            self._service.servers_changed()
        match output:
            case ClusterEntered(cluster, founders):
                size = f"{len(founders)} servers" if len(founders) > 1 else "one server"
                text = f"founds cluster {cluster} with {size}"
                text = text if founders else f"belongs to cluster {cluster}"
                LOGGER.info("%s: %s", self.name, text)
            case ClusterForeign(name, cluster):
                text = "%s: %s belongs to another cluster, %s: the two can't be merged"
                LOGGER.error(text, self.name, name, cluster)
            case DirectoryCopied(name, was_first):
                text = "%s: %s runs on a copy of our directory, so this server %s serve: %s"
                advice = "stop the one that you don't need, and give it an empty directory"
                how = "can no longer" if was_first else "can't"
                LOGGER.error(text, self.name, name, how, advice)
            case FoundingStuck(missing):
                text = "%s: waits for servers with which it agreed to found a cluster: %s"
                LOGGER.warning(text, self.name, ", ".join(missing))
            case _:
                super()._handle(output)
