"""A host's process, which runs clients with a `Node` or against servers, or runs a server."""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import runpy
import signal
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from random import Random

from tests.nemesis import disk, load, reads
from tests.nemesis.history import Notes
from tests.nemesis.stores import Store


def main() -> None:
    """Run until SIGTERM. A server whose disk failed exits, so that its supervisor restarts it."""
    parser = argparse.ArgumentParser()
    add = parser.add_argument
    add("kind", choices=("node", "etcd", "zookeeper", "service", "command", "server"))
    add("name")
    add("folder", type=Path)
    add("--seed", default="")
    add("--bind", default="")
    add("--join", default="", help="other servers, or those that clients use")
    add("--directory", type=Path)
    add("--expect", type=int)
    options, command = parser.parse_known_args()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    if options.directory is not None:  # before anything has got hold of the functions of `os`
        disk.record(options.folder / f"{options.name}.journal")
    if options.kind == "command":
        from shoal.command.main import main as run  # noqa: PLC0415

        sys.exit(run(command))
    if options.kind == "server":
        load.limit_capacity(options.folder)
        reads.install(options.folder, options.name)
        sys.argv[1:] = command
        runpy.run_module("tests.nemesis.service.server", run_name="__main__")
        return
    asyncio.run(live(options))


async def live(options: argparse.Namespace) -> None:
    """Run clients."""
    from tests.nemesis.clients import Clients  # noqa: PLC0415

    life = f"{options.name}.{os.getpid()}"
    notes = Notes(options.folder / f"{life}.notes", life)
    async with OPENED[options.kind](options) as store:
        clients = Clients(store, life, notes, Random(f"{options.seed} {options.name}"))
        task = asyncio.create_task(clients.run(options.folder))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        try:
            await task
        except asyncio.CancelledError:
            return
        except ExceptionGroup as errors:
            sys.exit(f"{options.name} ended: {errors.exceptions[0]!r}")


@asynccontextmanager
async def open_node(options: argparse.Namespace) -> AsyncIterator[Store]:
    """Run a node in this process."""
    # It gets hold of functions of `os` that `disk.record` replaces first.
    import shoal  # noqa: PLC0415
    from tests.nemesis.node_store import NodeStore  # noqa: PLC0415

    node = shoal.Node(
        options.name,
        directory=options.directory,
        bind=options.bind,
        join=options.join.split(","),
        expect=options.expect,
        timeout=5.0,
        plaintext=True,
    )
    async with node:
        yield NodeStore(node)


@asynccontextmanager
async def open_etcd(options: argparse.Namespace) -> AsyncIterator[Store]:
    """Connect to etcd servers."""
    from tests.nemesis.etcd_store import EtcdStore  # noqa: PLC0415

    yield EtcdStore(options.join.split(","))


@asynccontextmanager
async def open_zookeeper(options: argparse.Namespace) -> AsyncIterator[Store]:
    """Connect to ZooKeeper servers."""
    from tests.nemesis.zookeeper_order import write_in_order  # noqa: PLC0415
    from tests.nemesis.zookeeper_store import ZookeeperStore  # noqa: PLC0415

    store = ZookeeperStore(options.join.split(","))
    await store.start()
    if options.name.startswith("c"):  # a host that is never paused together with a server
        addresses = options.join.split(",")
        for first in range(len(addresses)):
            name = f"order.{os.getpid()}.{first}"
            notes = Notes(options.folder / f"{name}.notes", name)
            arguments = addresses[first:] + addresses[:first], f"/{name}", notes
            threading.Thread(target=write_in_order, args=arguments, daemon=True).start()
    yield store


@asynccontextmanager
async def open_service(options: argparse.Namespace) -> AsyncIterator[Store]:
    """Connect to the servers of `service/`."""
    from tests.nemesis.service_store import ServiceStore  # noqa: PLC0415

    async with aclosing(ServiceStore(options.folder, options.join)) as store:
        yield store


OPENED = {
    "node": open_node,
    "etcd": open_etcd,
    "zookeeper": open_zookeeper,
    "service": open_service,
}

if __name__ == "__main__":
    main()
