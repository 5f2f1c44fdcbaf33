"""One of several servers that share a key-value store, and take turns to write a report."""

import argparse
import asyncio
import logging
import os
import signal
from pathlib import Path

import kvstore
import memberlist
import serfevents
import shoal
import shoal.metrics
from shoal.disk import LogDirectory
from shoal.drivers import GossipDiscovery, RaftDriver, TcpTransport

from admin import serve_admin
from routes import serve_clients

LOGGER = logging.getLogger("reports")


async def work(store: shoal.DriverCoordinator, stopping: asyncio.Event) -> None:
    while not stopping.is_set():
        try:
            async with store.lock("report", ttl=10) as hold:
                LOGGER.info("report %d begins", hold.fencing)
                await asyncio.sleep(2)  # your job; run blocking code with `asyncio.to_thread`
                write = shoal.txn.put("last-report", store.name.encode())
                if await store.transact(write, when=[shoal.txn.holding(hold)]):
                    LOGGER.info("report %d is saved", hold.fencing)
        except shoal.ShoalError as error:  # such as a lost lock, no majority, or the stop
            LOGGER.warning("no report: %r", error)
            await asyncio.sleep(1)
        except (Exception, SystemExit):  # Otherwise, the job would stop each server in turn.
            LOGGER.exception("the job has failed")
            await asyncio.sleep(1)
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            LOGGER.exception("the job has awaited a cancelled task")
            await asyncio.sleep(1)


async def main(args: argparse.Namespace, keyring: memberlist.Keyring) -> None:
    stopping = asyncio.Event()
    for number in signal.SIGTERM, signal.SIGINT:
        asyncio.get_running_loop().add_signal_handler(number, stopping.set)

    def on_members(members: tuple[serfevents.Member, ...]) -> None:
        addresses.update({m.name: (m.address[0], m.address[1] + 1) for m in members})

    addresses: dict[str, memberlist.Address] = {}
    host, port = args.address
    directory = args.directory or Path("data", args.name)
    gossip = GossipDiscovery(
        (host, port), args.peers, advertise=args.advertise, keyring=keyring, on_members=on_members
    )
    transport = TcpTransport(addresses, keyring=keyring, listen=(host, port + 1))
    server = RaftDriver(
        kvstore.Replica(),
        args.name,
        LogDirectory(directory),
        send=transport.send,
        announce=gossip.announce,
        expect=0 if args.join else 3,
        backup=args.restore and args.restore.read_bytes,
    )
    limits = shoal.StoreLimits(quota=64 << 20)
    async with (
        transport.run(server),
        gossip.run(server),
        server,
        serve_clients(server, host, port + 3),
        serve_admin(server, gossip, directory),
        await shoal.metrics.serve(server.metrics, host, port + 2, missing=server.why_not_ready),
        asyncio.TaskGroup() as tasks,
        shoal.DriverCoordinator(server, limits=limits, grace=25) as store,
    ):
        tasks.create_task(work(store, stopping))
        await stopping.wait()


def host_and_port(text: str) -> memberlist.Address:
    host, port = text.rsplit(":", 1)
    return host.strip("[]"), int(port)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name")
    parser.add_argument("address", type=host_and_port, help="the IP:PORT to listen on")
    parser.add_argument("peers", type=host_and_port, nargs="+", help="the servers' HOST:PORT")
    parser.add_argument("--advertise", type=host_and_port, help="the IP:PORT that the others use")
    parser.add_argument("--directory", type=Path, help="for the log; by default data/NAME")
    start = parser.add_mutually_exclusive_group()
    start.add_argument("--join", action="store_true", help="never form a new cluster")
    start.add_argument("--restore", type=Path, help="form the new cluster from this backup")
    args = parser.parse_args()
    try:
        keys = os.getenv("KEY") or Path(os.getenv("CREDENTIALS_DIRECTORY", ""), "key").read_text()
        keyring = memberlist.Keyring([bytes.fromhex(key) for key in keys.split(",")])
    except (OSError, ValueError) as error:
        parser.error(f"set KEY, or the file `key`, to the result of openssl rand -hex 32 ({error})")
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    asyncio.run(main(args, keyring))
