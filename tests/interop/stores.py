"""Three-server clusters of each backend of `shoal.connect`, as processes on loopback."""

import asyncio
import itertools
import sys
from contextlib import asynccontextmanager

import shoal
from kvstore import Compact
from shoal.etcd_api import pb
from shoal.net.addresses import format_address
from shoal.remote.etcd.endpoints import Method
from tests.interop.agents import Started
from tests.shoal.ports import free_place

SHOAL = [sys.executable, "-m", "shoal"]

NAMES = ("s1", "s2", "s3")


class Server(Started):
    def __init__(self, command, log):
        self.command = command
        self.begin(command, log, stays=False)

    def restart(self):
        self.begin(self.command, self.log, stays=False)


class Rig:
    """What the conformance suite needs of a backend."""

    url: str
    servers: dict[str, Server]

    def connect(self, **options):
        return shoal.connect(self.url, **options)

    async def ready(self):
        """Wait until each server takes part."""
        async with asyncio.timeout(120):
            while True:
                try:
                    if await self.is_complete():
                        return
                except shoal.ShoalError:
                    pass
                await asyncio.sleep(0.1)

    def close(self):
        for server in self.servers.values():
            server.kill()

    @asynccontextmanager
    async def leader_killed(self, store):
        server = self.servers[await self.leader(store)]
        server.kill()
        try:
            yield
        finally:
            server.restart()
        await self.ready()

    @asynccontextmanager
    async def endpoint_partitioned(self, store):
        """Stop a process: its connections stay open, and neither peers nor clients hear of it."""
        server = self.servers[await self.endpoint(store)]
        server.pause()
        try:
            yield
        finally:
            server.resume()
        await self.ready()


class EtcdRig(Rig):
    def __init__(self, directory, program, relays=None):
        self.addresses = {name: free_place() for name in NAMES}
        listen = peers = {name: f"http://{free_place()}" for name in NAMES}
        if relays is not None:
            listen, peers = (
                {name: f"http://{format_address(address)}" for name, address in each.items()}
                for each in (relays.listen, relays.advertised)
            )
        cluster = ",".join(f"{name}={url}" for name, url in peers.items())
        self.url = f"etcd://{','.join(self.addresses.values())}"
        self.servers = {}
        for name, address in self.addresses.items():
            flags = {
                "name": name,
                "data-dir": directory / name,
                "listen-client-urls": f"http://{address}",
                "advertise-client-urls": f"http://{address}",
                "listen-peer-urls": listen[name],
                "initial-advertise-peer-urls": peers[name],
                "initial-cluster": cluster,
            }
            command = [*program, *(f"--{flag}={value}" for flag, value in flags.items())]
            self.servers[name] = Server(command, directory / f"{name}.log")

    async def is_complete(self):
        for address in self.addresses.values():
            async with shoal.connect(f"etcd://{address}"):
                pass
        return True

    async def compact(self, store, revision):
        method = Method("/etcdserverpb.KV/Compact", pb.CompactionResponse)
        await store._backend._call(method, pb.CompactionRequest(revision=revision))

    async def leader(self, _):
        method = Method("/etcdserverpb.Maintenance/Status", pb.StatusResponse)
        for name in itertools.cycle(NAMES):
            async with shoal.connect(f"etcd://{self.addresses[name]}") as store:
                status = await store._backend._call(method, b"")
            if status.leader == status.header.member_id:
                return name
        raise AssertionError

    async def endpoint(self, store):
        while (link := store._backend._endpoints.link) is None:
            await store.get("any")
        return next(it for it in NAMES if self.addresses[it] == format_address(link.address))


class ShoalRig(Rig):
    def __init__(self, directory):
        self.addresses = [free_place() for _ in NAMES]
        self.url = f"shoal://{','.join(self.addresses)}"
        self.servers = {}
        for name, address in zip(NAMES, self.addresses, strict=True):
            command = [*SHOAL, "serve", "--name", name, "--directory", str(directory / name)]
            command += ["--bind", address, "--expect", "3"]
            command += [word for each in self.addresses for word in ("--join", each)]
            self.servers[name] = Server(command, directory / f"{name}.log")

    async def status(self, store):
        return await store._backend.run(store._backend.status(10.0))

    async def is_complete(self):
        for address in self.addresses:
            async with shoal.connect(f"shoal://{address}") as store:
                status = await self.status(store)
        return status.has_quorum and len(status.voters) == 3

    async def compact(self, store, revision):
        await store.execute(Compact(revision))

    async def leader(self, store):
        while (leader := (await self.status(store)).leader) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        return leader

    endpoint = leader


class NodeRig(ShoalRig):
    _numbers = itertools.count()

    def connect(self, **options):
        name = f"client{next(self._numbers)}"
        return shoal.Node(name, bind="127.0.0.1:0", join=self.addresses, **options)
