"""Reports an agent's network coordinate to the servers, which sort nodes by round-trip time."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from random import Random
from typing import Final

from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import coordinates

LOGGER = logging.getLogger("shoal.consul.place")

#: The minimum interval between reports, in seconds. Random jitter adds up to 50%.
PAUSE: Final = 20.0
#: The maximum number of reports per second across all agents. In a large cluster, each agent
#: lengthens its interval to stay below this rate.
_RATE_MAX: Final = 64.0


async def report_place(
    node: ConsulNode, link: StateClient, token: Callable[[], str], rng: Random
) -> None:
    """Periodically write this node's Vivaldi coordinate to the replicated state.

    Run until cancelled.
    """
    while True:
        await asyncio.sleep(max(PAUSE, len(node.core.known) / _RATE_MAX) * rng.uniform(1, 1.5))
        if (own := node.machine.coordinates.own) is not None:
            try:
                await link.write(token(), coordinates.update, node.name, "", own.to_json())
            except ConsulError as error:
                LOGGER.warning(
                    "%s: this node's coordinate update failed: %s",
                    node.name,
                    error.text,
                )
