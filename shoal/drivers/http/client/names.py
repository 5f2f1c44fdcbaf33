"""Resolves the servers' host names for aiohttp."""

from __future__ import annotations

import socket

from aiohttp.abc import AbstractResolver, ResolveResult

from shoal.drivers.resolver import Resolver


class Names(AbstractResolver):
    """Uses its own threads, because the program's jobs can fill the loop's executor."""

    def __init__(self) -> None:
        self._resolver = Resolver()

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        del family
        if not (found := await self._resolver.resolve((host, port))):
            raise OSError(None, self._resolver.error((host, port)) or "the name has no address")
        return [
            ResolveResult(
                hostname=host,
                host=ip,
                port=port,
                family=socket.AF_INET6 if ":" in ip else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST,
            )
            for ip, _ in found
        ]

    async def close(self) -> None:
        """Do nothing, because the threads are daemons."""
