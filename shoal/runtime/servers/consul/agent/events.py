"""Broadcasts user events by gossip, and stores the received events in a bounded buffer.

Source: Consul agent/user_event.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import Any, Final

import msgpack

from serfevents import PayloadTooLarge, UserEventReceived
from shoal.base import timeouts
from shoal.errors import Refused
from shoal.runtime.servers.consul.agent.local import LocalState
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.expressions import BadExpression, compile_expression

LOGGER = logging.getLogger("shoal.consul.events")

#: The name prefix that distinguishes Consul's gossip events from other programs' events.
PREFIX: Final = "consul:event:"

#: The number of events that an agent retains, and the maximum size in bytes of an event including
#: its name.
KEPT: Final = 256
SIZE_MAX: Final = 512

#: The name of `consul exec` events, which are omitted from the event list.
REMOTE_EXEC: Final = "_rexec"

_FILTERS: Final = (("NodeFilter", "nf"), ("ServiceFilter", "sf"), ("TagFilter", "tf"))


class Events:
    """Sends an agent's user events, and stores the most recent user events that it received.

    Args:
        node: The cluster member through which the agent sends and receives events.
        local: The agent's local state. An event's service and tag filters are matched against the
            services in that state.
        on_job: A function to call with each user event that announces a `consul exec` job for this
            agent. If None, those events are ignored.
    """

    def __init__(
        self,
        node: ConsulNode,
        local: LocalState,
        on_job: Callable[[dict[str, Any]], None] | None = None,
    ) -> None:
        self._on_job = on_job
        self._node = node
        self._local = local
        self._received: deque[dict[str, Any]] = deque(maxlen=KEPT)
        self._news = asyncio.Event()

    async def run(self) -> None:
        """Receive events until cancelled."""
        async for event in self._node.core.events():
            if isinstance(event, UserEventReceived) and event.name.startswith(PREFIX):
                decoded = decode_event(event)
                if decoded is not None and self._is_for_us(decoded):
                    self._handle(decoded)

    async def fire(self, event: dict[str, Any]) -> None:
        """Send an event to all agents.

        Raises:
            ConsulError: The event cannot be broadcast, for example because the event is too large
                or this agent is leaving the cluster.
        """
        payload = encode_event(event)
        try:
            await self._node.core.fire(PREFIX + event["Name"], payload)
        except Refused as error:
            reason = str(error)
            if isinstance(error.__cause__, PayloadTooLarge):
                size = len(PREFIX + event["Name"]) + len(payload)
                when = "before" if size > SIZE_MAX else "after"
                reason = f"user event exceeds configured limit of {SIZE_MAX} bytes {when} encoding"
            text = f'error broadcasting event to segment "": {reason}'
            raise ConsulError(500, f"1 error occurred:\n\t* {text}\n\n") from None

    def received(self, name: str) -> list[dict[str, Any]]:
        """Return the buffered events named `name`, oldest first; an empty name matches all."""
        return [event for event in self._received if name in {"", event["Name"]}]

    async def news(self, within: float) -> None:
        """Wait for the next event, for at most `within` seconds."""
        try:
            async with timeouts.timeout(within):
                await self._news.wait()
        except TimeoutError:
            return

    # --- internals

    def _handle(self, event: dict[str, Any]) -> None:
        if event["Name"] == REMOTE_EXEC:
            if self._on_job is not None:
                self._on_job(event)
        else:
            LOGGER.debug("%s: received %s", self._node.name, event["Name"])
            self._received.append(event)
            self._news.set()
            self._news = asyncio.Event()

    def _is_for_us(self, event: dict[str, Any]) -> bool:
        """Return whether an event's node, service and tag filters all match this agent.

        The service and tag filters must both match the same local service. A tag filter without a
        service filter is ignored.
        """
        try:
            node, service, tag = (
                compile_expression(event[name]) if event[name] else None for name, _ in _FILTERS
            )
        except BadExpression:
            return False
        if node is not None and node.search(self._node.name) is None:
            return False
        return service is None or any(
            service.search(ours.record["Service"]) is not None
            and (tag is None or any(tag.search(text) for text in ours.record["Tags"] or ()))
            for ours in self._local.services.values()
        )


def encode_event(event: dict[str, Any]) -> bytes:
    """Encode an event as the payload of a gossip message."""
    fields: dict[str, Any] = {"ID": event["ID"], "n": event["Name"]}
    if event["Payload"]:
        fields["p"] = event["Payload"]
    fields |= {short: event[name] for name, short in _FILTERS if event[name]}
    return bytes(msgpack.packb(fields | {"v": event["Version"]}))


def decode_event(event: UserEventReceived) -> dict[str, Any] | None:
    """Decode the payload of a received event; return None if the payload is malformed."""
    try:
        # HashiCorp Consul agents send the payload as a string, even if it is not valid
        # UTF-8.
        fields = msgpack.unpackb(
            event.payload, strict_map_key=False, max_map_len=32, unicode_errors="surrogateescape"
        )
        id_, name, payload = fields["ID"], fields["n"], fields.get("p") or b""
        version, filters = fields.get("v", 1), {key: fields.get(s, "") for key, s in _FILTERS}
        for text in (id_, name, *filters.values()):
            text.encode()  # raises for a non-string or for lone surrogates
    except (ValueError, TypeError, KeyError, AttributeError):
        return None
    if isinstance(payload, str):
        payload = payload.encode(errors="surrogateescape")
    if not isinstance(payload, bytes) or not isinstance(version, int):
        return None
    head = {"ID": id_, "Name": name, "Payload": payload or None}
    return head | filters | {"Version": version, "LTime": event.ltime}


def index_of(events: list[dict[str, Any]]) -> int:
    """Return the `X-Consul-Index` for a list of events: a hash of the last event's ID.

    The result is 1 if the list is empty or the ID is not hexadecimal.

    >>> index_of([]), index_of([{"ID": "00000000-0000-0002-0000-000000000001"}])
    (1, 3)
    """
    if not events:
        return 1
    digits = events[-1]["ID"].replace("-", "")
    try:
        return int(digits[:16], 16) ^ int(digits[16:], 16)
    except ValueError:
        return 1
