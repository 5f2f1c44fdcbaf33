"""Raft over unary gRPC calls. Add TLS and authentication, because Raft trusts every message."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import grpc

from shoal.drivers import CallTransport

# By default, gRPC waits for up to two minutes before it reconnects to a restarted peer.
OPTIONS = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 500)]


@asynccontextmanager
async def open_transport(own: str, addresses: Mapping[str, str]) -> AsyncIterator[CallTransport]:
    """Serve the endpoint of the server `own`. Each address is `host:port`."""
    # Raft needs channels of its own: other calls could use up their streams.
    channels: dict[str, grpc.aio.Channel] = {}

    async def call(name: str, body: bytes) -> None:
        if (address := addresses[name]) not in channels:
            channels[address] = grpc.aio.insecure_channel(address, OPTIONS)
        await channels[address].unary_unary("/Raft/Send")(body)

    async def handle(body: bytes, _: object) -> bytes:
        transport.receive(body)
        return b""

    transport = CallTransport(call)
    methods = {"Send": grpc.unary_unary_rpc_method_handler(handle)}
    endpoint = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Raft", methods)])
    endpoint.add_insecure_port(addresses[own])
    await endpoint.start()
    try:
        yield transport
    finally:
        for channel in channels.values():
            await channel.close()
        await endpoint.stop(None)
