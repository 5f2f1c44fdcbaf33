"""Resolves host names for a gossip driver or a transport, without blocking it.

A timeout does not end a look-up. During a DNS outage, retries in an event loop's executor would
fill it, and delay the program's own jobs and its exit.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from concurrent.futures import Future
from functools import partial
from inspect import signature

from memberlist import Address
from memberlist.node import is_ip
from shoal.drivers.shared import Machine, look_up

_LOGGER = logging.getLogger("shoal.drivers")


class Resolver:
    """Runs at most one look-up for each address at a time, on a daemon thread.

    A failure is logged once, until the name resolves again or the error changes. Call the methods
    on the state machine's thread.
    """

    def __init__(self) -> None:
        self._running: dict[Address, Future[list[Address]]] = {}
        self._errors: dict[Address, str] = {}

    def start(self, address: Address) -> Future[list[Address]]:
        """Return a future of the host's IP addresses with the port, or of `[]` after a failure."""
        if (found := self._running.get(address)) is not None:
            return found
        found = Future()
        found.set_running_or_notify_cancel()  # Callers share it, so none may cancel it.
        if is_ip(address[0]):
            found.set_result([address])
        else:
            self._running[address] = found
            name = f"resolve {address[0]}"
            thread = threading.Thread(target=self._look_up, args=(address,), name=name, daemon=True)
            try:
                thread.start()
            except (RuntimeError, MemoryError) as error:  # The process has no room for a thread.
                self._record_error(address, error)
                self._running.pop(address).set_result([])
        return found

    async def resolve(self, address: Address) -> list[Address]:
        """Wait for the result of `start` on asyncio."""
        found = self.start(address)
        return found.result() if found.done() else await asyncio.wrap_future(found)

    def error(self, address: Address) -> str | None:
        """Return why the latest look-up of an address has failed."""
        return self._errors.get(address)

    def report_failure(self, machine: Machine, stream: int, to: Address, now: float) -> None:
        """Tell `machine` that `stream` did not open, and why if the name `to` does not resolve."""
        error = self.error(to)
        if error and "error" in signature(machine.stream_closed).parameters:
            machine.stream_closed(stream, now, error=error)  # type: ignore[call-arg]
        else:
            machine.stream_closed(stream, now)

    def _record_error(self, address: Address, cause: Exception) -> None:
        previous = self._errors.get(address)
        error = self._errors[address] = f"cannot resolve {address[0]!r}: {cause}"
        if error != previous:
            _LOGGER.warning("%s", error)

    def _look_up(self, address: Address) -> None:
        found = []
        try:
            if found := look_up(address, partial(self._record_error, address)):
                self._errors.pop(address, None)
        finally:
            self._running.pop(address).set_result(found)
