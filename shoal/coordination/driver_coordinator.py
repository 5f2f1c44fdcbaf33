"""`DriverCoordinator`: the recipes on your own `RaftDriver`."""

from __future__ import annotations

from typing import Any

from kvstore.applying.mistakes import check_actor
from kvstore.commands import Command, Operation
from kvstore.results import Result
from shoal.coordination.coordinator import Coordinator
from shoal.coordination.driver_backend import DriverBackend
from shoal.drivers import RaftDriver


class DriverCoordinator(Coordinator):
    """The keys, watches, locks and other recipes of `Coordinator`, on your own `RaftDriver`.

    Use it inside the driver's block, on the same event loop. That loop renews the locks, so
    blocking it for 0.75 times a lock's `ttl` can lose the lock.

    A request that had no effect, such as one refused as `BUSY`, is retried for the driver's
    `Settings.request_timeout`, and then raises `NoAnswer`. If the server has stopped, halted or
    diverged, or was removed, its locks are lost and calls raise `NotRunning`.

    Examples:
        >>> import asyncio, kvstore as kv
        >>> from raft.statemachine import MemoryStorage
        >>> async def main():
        ...     server = RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
        ...     async with server, DriverCoordinator(server) as store, store.lock("report"):
        ...         return await store.increment("reports")
        >>> asyncio.run(main())
        1

    Args:
        server: A driver whose application is a `kvstore.Replica`, or a
            `raft.statemachine.Extended` whose base is one.
        actor: With access control, the accessor ID of the token for all methods but `execute` and
            `read`. Locks need write permission on their key, on sessions and on `operator`.

    Raises:
        TypeError: `server` is not such a driver.
    """

    _backend: DriverBackend

    def __init__(self, server: RaftDriver[Any], *, actor: str | None = None) -> None:
        if not isinstance(server, RaftDriver):
            raise TypeError(f"server must be a RaftDriver, not {type(server).__name__}")
        check_actor(actor)
        self._backend = DriverBackend(server, actor)

    def __repr__(self) -> str:
        return f"<DriverCoordinator of {self.name!r}>"

    async def start(self) -> None:
        """Start without waiting for the cluster, as entering an `async with` block does."""
        self._backend.start()

    async def stop(self) -> None:
        """End the watches, and leave the held locks to expire. The driver keeps running."""
        await self._backend.stop()

    async def execute(self, command: Command, *, actor: str | None = None) -> Result:
        """See `Coordinator.execute`. Without `actor`, the command is anonymous."""
        return await self._backend.write_as(actor, command)

    async def read(
        self, command: Operation, *, stale: bool = False, actor: str | None = None
    ) -> Result:
        """See `Coordinator.read`. Without `actor`, the command is anonymous."""
        return await self._backend.read_as(actor, command, stale=stale)
