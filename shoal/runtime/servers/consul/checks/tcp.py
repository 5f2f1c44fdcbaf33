"""TCP health checks, which pass if the target accepts a connection."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Sequence
from typing import Any, Final

from shoal.base import timeouts
from shoal.runtime.servers.common.tls import GO_VERIFY_FLAGS
from shoal.runtime.servers.consul.rules.checks import CRITICAL, PASSING, Result, seconds

TIMEOUT: Final = 10.0


async def run(definition: dict[str, Any]) -> Result:
    """Run the check once, by opening a connection."""
    place = definition["TCP"]
    host, _, port = place.rpartition(":")
    try:
        async with timeouts.timeout(seconds(definition, "Timeout", TIMEOUT)):
            _, writer = await asyncio.open_connection(host.strip("[]"), port)
    except (OSError, ValueError, OverflowError) as error:
        return Result(CRITICAL, f"dial tcp {place}: {why(error)}")
    writer.close()
    return Result(PASSING, f"TCP connect {place}: Success")


def tls(definition: dict[str, Any], host: str, protocols: Sequence[str] = ()) -> dict[str, Any]:
    """Return the TLS keyword arguments of `asyncio.open_connection` for a health check."""
    context = ssl.create_default_context()
    context.verify_flags = GO_VERIFY_FLAGS
    if definition.get("TLSSkipVerify"):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if protocols:
        context.set_alpn_protocols(protocols)
    return {"ssl": context, "server_hostname": definition.get("TLSServerName") or host}


def why(error: Exception) -> str:
    """Return why a connection failed.

    A `TimeoutError` or a `ConnectionRefusedError` is described in Go's wording.
    """
    if isinstance(error, TimeoutError):
        return "i/o timeout"
    if isinstance(error, ConnectionRefusedError):
        return "connect: connection refused"
    return str((isinstance(error, OSError) and error.strerror) or error)
