"""A client's connections to all servers: one to each, made when it is needed."""

from __future__ import annotations

from collections.abc import Callable

from shoal.engine.patience import Patience
from shoal.node.answers import Answer
from shoal.node.channel import Channel, Unsent
from shoal.node.protocol import Ask
from shoal.node.servers import Known
from shoal.node.tls import Session


class Channels:
    """The connections.

    Args:
        greeting: The first frame of each, as bytes.
        encrypt: Returns what encrypts a connection to a server; None for a plain one.
        clock: See `Channel`.
    """

    def __init__(
        self, greeting: bytes, encrypt: Callable[[Known], Session | None], clock: Patience
    ) -> None:
        self._greeting = greeting
        self._encrypt = encrypt
        self._clock = clock
        self._channels: dict[str, Channel] = {}

    async def ask(self, server: str, known: Known | None, kind: Ask, data: bytes) -> Answer:
        """Send a server a request, and return its answer; errors are those of `Channel`.

        Args:
            server: The server's id.
            known: What is known of it now.
            kind: The kind of the request.
            data: The request.
        """
        channel = self._channels.get(server)
        if channel is not None and known is not None and channel.address != known.address:
            channel.close()  # the server has moved
            channel = None
        if channel is None:
            if known is None:
                raise Unsent("it is no longer known")
            channel = self._channels[server] = Channel(
                self._greeting,
                known.address,
                lambda: self._closed(server, channel),
                self._encrypt(known),
                self._clock,
            )
            try:
                await channel.open()
            except BaseException:
                self._closed(server, channel)
                raise
        return await channel.ask(kind, data)

    def close(self) -> None:
        """Close all."""
        for channel in list(self._channels.values()):
            channel.close()

    def _closed(self, server: str, channel: Channel | None) -> None:
        if self._channels.get(server) is channel:
            del self._channels[server]
