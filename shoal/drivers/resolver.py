"""Resolves host names for asyncio, outside the event loop's executor.

A timeout does not end a look-up. During a DNS outage, retries through `loop.getaddrinfo` would fill
the default executor, and delay the program's own jobs and its exit.
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress

from memberlist import Address
from memberlist.node import is_ip
from shoal.drivers.shared import look_up


class Resolver:
    """Runs at most one look-up for each address at a time, on a daemon thread."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._running: dict[Address, asyncio.Future[list[Address]]] = {}

    async def resolve(self, address: Address) -> list[Address]:
        """Return the host's IP addresses with the port; an empty list if the look-up fails."""
        if is_ip(address[0]):
            return [address]
        if address not in self._running:
            name = f"resolve {address[0]}"
            threading.Thread(target=self._look_up, args=(address,), name=name, daemon=True).start()
            self._running[address] = self._loop.create_future()
        return await asyncio.shield(self._running[address])

    def _look_up(self, address: Address) -> None:
        found = []
        try:
            found = look_up(address)
        finally:
            with suppress(RuntimeError):  # the loop has closed
                self._loop.call_soon_threadsafe(self._finish, address, found)

    def _finish(self, address: Address, found: list[Address]) -> None:
        self._running.pop(address).set_result(found)
