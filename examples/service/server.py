"""One server: gossip on PORT, Raft on PORT + 1, and HTTPS on PORT + 2."""

import argparse
import asyncio
import logging
import signal
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from aiohttp import web
from attrs import evolve

import kvstore as kv
from shoal import DriverCoordinator
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver, RequestError

from .front import lock_routes, operator_routes, report_failures, store_routes
from .gossip import Gossip
from .tls import context
from .transport import Address, Transport


async def serve(options: argparse.Namespace, stop: asyncio.Event) -> None:
    """Run until `stop` is set."""
    (host, port), secrets = options.address, options.secrets
    peers = [context(secrets, "server", "server", listens=listens) for listens in (True, False)]
    transport = Transport((host, port + 1), *peers)
    gossip = Gossip(transport, on_conflict=stop.set)
    server = RaftDriver(
        kv.Replica(),
        options.name,
        LogDirectory(options.directory),
        send=transport.send,
        expect=options.expect,
        announce=gossip.announce,
        backup=options.restore and options.restore.read_bytes,
    )
    transport.on_message = server.receive
    store = DriverCoordinator(server)
    front = web.Application(middlewares=[report_failures])
    front.add_routes([*store_routes(server), *lock_routes(store)])
    front.add_routes(operator_routes(server, gossip.leave))
    # Without the cancellation, an overloaded server would work for clients that have left.
    site = web.AppRunner(front, access_log=None, shutdown_timeout=1, handler_cancellation=True)
    async with AsyncExitStack() as stack:  # The server stops first, while its peers can hear it.
        await stack.enter_async_context(transport)
        await gossip.start(server, (host, port), options.seeds, (secrets / "gossip").read_bytes())
        stack.push_async_callback(gossip.driver.close)
        await site.setup()
        stack.push_async_callback(site.cleanup)
        await stack.enter_async_context(server)
        await stack.enter_async_context(store)
        stack.callback(asyncio.create_task(set_limits(server)).cancel)
        tls = context(secrets, "server", "client", listens=True)
        await web.TCPSite(site, host, port + 2, ssl_context=tls).start()
        await stop.wait()


async def set_limits(server: RaftDriver[kv.Replica]) -> None:
    """Limit the bytes of the history and of the keys, once the cluster has formed."""
    while True:
        with suppress(RequestError):
            await server.ready()
            config = await server.read(lambda replica: replica.store.config)
            config = evolve(config, history_bytes=16 << 20, soft_quotas=True)
            for command in kv.Configure(config), kv.SetQuota("", max_bytes=256 << 20):
                if not (
                    result := kv.decode_result(await server.submit(kv.encode_command(command)))
                ):
                    logging.getLogger("service").error("cannot limit the store: %s", result)
            return
        await asyncio.sleep(1)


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
    found.add_argument("--expect", type=int, default=3, help="servers that form the cluster")
    found.add_argument("--restore", type=Path, help="a backup from which the cluster starts")
    return found


async def main() -> None:
    """Serve until SIGTERM or Ctrl-C."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    signal.signal(signal.SIGTERM, lambda *_: loop.call_soon_threadsafe(stop.set))
    await serve(parser().parse_args(), stop)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    asyncio.run(main())
