"""One server: gossip on PORT, Raft on PORT + 1, and HTTPS on PORT + 2.

Each port has its own credential from `secrets.sh`: the gossip key, the servers' certificate, and
the clients' certificate.
"""

import argparse
import asyncio
import logging
import signal
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from aiohttp import web

import kvstore as kv
from memberlist import Address, Keyring
from serfevents import Member
from shoal import DriverCoordinator
from shoal.disk import LogDirectory
from shoal.drivers import GossipDiscovery, RaftDriver, TcpTransport
from tests.nemesis.service.front import lock_routes, ready_route, report_failures, store_routes
from tests.nemesis.service.tls import context


async def serve(options: argparse.Namespace, stop: asyncio.Event) -> None:
    """Run until `stop` is set."""
    (host, port), secrets = options.address, options.secrets
    peers: dict[str, Address] = {}
    # The certificate is its own CA. With `keyring=` instead, the gossip key would open Raft's port.
    files = secrets / "server.crt", secrets / "server.crt", secrets / "server.key"
    transport = TcpTransport(peers, tls=files, listen=(host, port + 1))

    def on_members(members: tuple[Member, ...]) -> None:
        peers.update({m.name: (m.address[0], m.address[1] + 1) for m in members})

    keyring = Keyring([(secrets / "gossip").read_bytes()])
    gossip = GossipDiscovery((host, port), options.seeds, keyring=keyring, on_members=on_members)
    server = RaftDriver(
        kv.Replica(),
        options.name,
        LogDirectory(options.directory),
        send=transport.send,
        expect=3,
        announce=gossip.announce,
    )
    store = DriverCoordinator(server, grace=25)
    front = web.Application(middlewares=[report_failures])
    front.add_routes([*store_routes(server), *lock_routes(store), *ready_route(server)])
    # Without the cancellation, an overloaded server would work for clients that have left.
    site = web.AppRunner(front, access_log=None, shutdown_timeout=1, handler_cancellation=True)
    async with AsyncExitStack() as stack:  # The server stops first, while its peers can hear it.
        await stack.enter_async_context(transport.run(server))
        await stack.enter_async_context(gossip.run(server))
        await site.setup()
        stack.push_async_callback(site.cleanup)
        await stack.enter_async_context(server)
        await stack.enter_async_context(store)
        tls = context(secrets, "server", "client", listens=True)
        # With the default backlog, a crowd's TLS handshakes can keep everyone from being served.
        await web.TCPSite(site, host, port + 2, ssl_context=tls, backlog=8).start()
        await stop.wait()


def address(text: str) -> Address:
    """Parse IP:PORT."""
    host, _, port = text.rpartition(":")
    return host.strip("[]"), int(port)


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    found = argparse.ArgumentParser(description=__doc__)
    found.add_argument("name")
    found.add_argument("directory", type=Path)
    found.add_argument("address", type=address, help="IP:PORT")
    found.add_argument("seeds", type=address, nargs="*", help="the other servers' IP:PORT")
    found.add_argument("--secrets", type=Path, default=Path("secrets"))
    return found


async def main() -> None:
    """Serve until SIGTERM or Ctrl-C."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(stop.set))
    await serve(parser().parse_args(), stop)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    with suppress(KeyboardInterrupt):
        asyncio.run(main())
