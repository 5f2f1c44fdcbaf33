"""A linearizable key-value store whose ranges split as they grow and move as hosts come and go.

    python sharded_store.py a 127.0.0.1:8001 127.0.0.1:7001 --create a b c &
    python sharded_store.py b 127.0.0.1:8002 127.0.0.1:7002 --join 127.0.0.1:7001 &
    python sharded_store.py c 127.0.0.1:8003 127.0.0.1:7003 --join 127.0.0.1:7001 &
    python -c 'from sharded_store import *; print(ask("127.0.0.1:8002", "put", "colour", "blue"))'

Each range of keys is a Raft group on a `GroupsDriver`, and replicates a `kvstore.Store`. Gossip
(`shoal.Member`) finds the hosts and publishes which one leads which range. A hash ring of the live
hosts decides where each range belongs. Needs aiohttp.

Nothing is authenticated or encrypted, so use a private network.
"""

import asyncio
import json
import time
from argparse import ArgumentParser, Namespace, RawTextHelpFormatter
from contextlib import AsyncExitStack, closing, suppress
from http.client import HTTPConnection
from typing import Any

import msgpack
from aiohttp import ClientSession, TCPConnector, web

import shoal
from kvstore import DeleteRange, Put, SnapshotReader, SnapshotWriter, Store
from shoal.disk import LogDirectory
from shoal.drivers import CallTransport, GroupsDriver, GroupStatus, RequestError

REPLICAS = 3
KEY_BYTES_MAX = 200  # A group's name is "/" followed by its lowest key.


class Range:
    """The replicated state of the keys from `low` up to, but excluding, `high`."""

    supported_versions = (1, 1)

    def __init__(self, low: str = "", high: str | None = None) -> None:
        self.low, self.high, self.store = low, high, Store()
        # The arguments that create the group for the upper half, kept until that group exists.
        self.handover: list[Any] | None = None

    def covers(self, key: str) -> bool:
        """Return whether `key` belongs here. A request may have been routed before a split."""
        return self.low <= key and (self.high is None or key < self.high)

    def apply(self, _index: int, command: bytes, version: int = 1) -> bytes:
        """Execute a command on every replica."""
        match json.loads(command):
            case ["put", key, value] if self.covers(key):
                self.store.apply(Put(key, value.encode()))
                return b'["ok", null]'
            case ["split", key, hosts] if self.covers(key) and key > self.low and not self.handover:
                upper = Range(key, self.high)
                for entry in self.store.range(start=key).entries:
                    upper.store.apply(Put(entry.key, entry.value))
                self.store.apply(DeleteRange(start=key))
                self.high, self.handover = key, [f"/{key}", hosts, upper.snapshot(), version]
            case ["handed over", group] if self.handover and self.handover[0] == group:
                self.handover = None
        return b'["retry", null]'

    def query(self, key: bytes) -> bytes:
        """Read a key."""
        entry = self.store.get(key.decode())
        status = "ok" if self.covers(key.decode()) else "retry"
        return json.dumps([status, None if entry is None else entry.value.decode()]).encode()

    def snapshot(self) -> bytes:
        """Return the whole state. Equal states must give equal bytes, for `create`."""
        with SnapshotWriter(self.store.view()) as pieces:
            return bytes(msgpack.packb([self.low, self.high, self.handover, b"".join(pieces)]))

    def restore(self, data: bytes) -> None:
        """Replace the whole state."""
        self.low, self.high, self.handover, keys = msgpack.unpackb(data)
        reader = SnapshotReader(Store.importer)
        reader.feed(keys)
        self.store = reader.finish()


class Host:
    """Routes the clients' requests, and splits and moves the ranges."""

    def __init__(self, member: shoal.Member, client: ClientSession, split_at: int) -> None:
        self.member, self.ring, self.client, self.split_at = member, member.ring(), client, split_at
        self.transport, log = CallTransport(self.call), LogDirectory(f"data-{member.name}")
        self.driver = GroupsDriver(lambda _: Range(), member.name, log, send=self.transport.send)
        self._peers: tuple[shoal.Peer, ...] = ()
        self._addresses: dict[str, str] = {}

    def addresses(self) -> dict[str, str]:
        """Return the addresses of the live hosts."""
        if (peers := self.member.members) is not self._peers:  # A member has changed.
            self._peers, self._addresses = peers, {peer.name: peer.tags["store"] for peer in peers}
        return self._addresses

    async def call(self, name: str, body: bytes) -> None:
        """Carry a body to a peer. Other requests must not share the client, or they delay Raft."""
        if (address := self.addresses().get(name)) is None:
            raise ConnectionError("gossip does not list the host")
        async with self.client.post(f"http://{address}/raft", data=body) as response:
            response.raise_for_status()

    async def serve(self, request: web.BaseRequest) -> web.Response:
        """Serve a peer or a client."""
        if request.path == "/raft":
            self.transport.receive(await request.read())
            return web.Response()
        try:
            return web.json_response(await self.answer(await request.json()))
        except RequestError as error:  # After "unknown", a write may still take effect.
            return web.json_response(["unknown" if error.indeterminate else "retry", None])
        except ValueError:
            return web.json_response(["invalid", None])

    def leaders(self) -> dict[str, str]:
        """Return the host that leads each range, according to gossip. It may be outdated."""
        live, states = self.addresses(), self.member.states.items()
        claims = [(int(term), group, host) for host, led in states for group, term in led.items()]
        return {group: host for _, group, host in sorted(claims) if host in live}

    async def answer(self, request: object) -> Any:
        """Return a status and a value."""
        match request:
            case ["ranges"]:
                groups = self.driver.status().groups
                return ["ok", {group: status.hosts for group, status in groups.items()}]
            case ["get", str(key)] | ["put", str(key), str(_)] if is_valid(key, request[-1]):
                pass
            case _:
                return ["invalid", None]
        leaders = self.leaders()
        group = max((group for group in leaders if group <= f"/{key}"), default="")
        if group and leaders[group] != self.member.name:
            return ["redirect", self.addresses()[leaders[group]]]
        if request[0] == "get":
            return json.loads(await self.driver.query(group, key.encode()))
        return await self.submit(group, *request)

    async def submit(self, group: str, *command: object) -> Any:
        """Replicate a command, and return its result."""
        return json.loads(await self.driver.submit(group, json.dumps(command).encode()))

    async def supervise(self, tasks: asyncio.TaskGroup) -> None:
        """Publish the ranges that this host leads, and start each range's next step."""
        name, steps = self.member.name, dict[str, asyncio.Task[None]]()
        while True:
            groups = self.driver.status().groups
            steps = {group: task for group, task in steps.items() if not task.done()}
            for group in groups.keys() - steps.keys():
                steps[group] = tasks.create_task(self.step(group, groups[group]))
            led = {
                group: b"%d" % each.term for group, each in groups.items() if each.leader == name
            }
            for group in self.member.states.get(name, {}).keys() - led.keys():
                await self.member.delete_state(group)
            for group, term in led.items() - self.member.states.get(name, {}).items():
                await self.member.set_state(group, term)
            await asyncio.sleep(0.2)

    async def step(self, group: str, status: GroupStatus) -> None:
        """Split, repair or move a range. Each step can be repeated after a failure or a crash."""
        driver, hosts = self.driver, status.hosts
        with suppress(RequestError):
            if handover := await driver.read(group, lambda state: state.handover, stale=True):
                upper, first_hosts, data, version = handover
                if driver.name in first_hosts:
                    await driver.create(upper, first_hosts, state=data, version=version)
                    await self.submit(group, "handed over", upper)
            elif status.leader == driver.name:
                wanted = {peer.name for peer in self.ring.owners(group, REPLICAS)}
                # Dead hosts come first: moving a live replica away could cost the majority.
                sources = sorted(set(hosts) - wanted, key=lambda host: host in self.addresses())
                targets = sorted(wanted - set(hosts))
                if status.missing:
                    await driver.remove_replica(group, min(status.missing))
                elif targets and sources:
                    await driver.move(group, sources[0], targets[0])
                elif targets:
                    await driver.add_replica(group, targets[0])
                elif key := await driver.read(group, self.split_key, stale=True):
                    await self.submit(group, "split", key, hosts)

    def split_key(self, state: Range) -> str | None:
        """Return the middle key of a range that is too large."""
        size = state.store.usage()[0]
        return state.store.range("").entries[size // 2].key if size > self.split_at else None


def is_valid(key: str, value: str) -> bool:
    """Return whether every replica can store a key and a value."""
    return key.isprintable() and 0 < len(key.encode()) <= KEY_BYTES_MAX and value.isprintable()


def ask(address: str, *request: str, retry_for: float = 30) -> Any:
    """Send `"get", KEY`, `"put", KEY, VALUE` or `"ranges"` to any host, with safe retries."""
    target, deadline = address, time.monotonic() + retry_for
    while time.monotonic() < deadline:
        status, value = "retry", ""
        with suppress(ConnectionRefusedError), closing(HTTPConnection(target, timeout=15)) as http:
            http.request("POST", "/", json.dumps(request))
            status, value = json.load(http.getresponse())
        if status not in ("redirect", "retry"):
            return status, value
        target = value if status == "redirect" else address
        time.sleep(0 if status == "redirect" else 0.1)
    return "retry", None


async def main(options: Namespace) -> None:
    """Run one host."""
    tags, (ip, _, port) = {"store": options.address}, options.address.rpartition(":")
    member = shoal.Member(
        options.name, bind=options.gossip, join=options.join, tags=tags, plaintext=True
    )
    client = ClientSession(connector=TCPConnector(limit=0))
    async with client, member, AsyncExitStack() as stack:
        host = Host(member, client, options.split_at)
        runner = web.ServerRunner(web.Server(host.serve), shutdown_timeout=1)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        async with host.transport.run(host.driver), host.driver, asyncio.TaskGroup() as tasks:
            await web.TCPSite(runner, ip, int(port)).start()
            tasks.create_task(host.supervise(tasks))
            if options.create:
                with suppress(RequestError):  # The driver logs the cause, and `step` repairs it.
                    await host.driver.create("/", options.create)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the host's name; its data is in ./data-NAME")
    parser.add_argument("address", help="HOST:PORT for clients and Raft")
    parser.add_argument("gossip", help="HOST:PORT for gossip")
    parser.add_argument("--join", nargs="+", default=[], help="gossip addresses of other hosts")
    parser.add_argument("--create", nargs=REPLICAS, help="the first hosts, including this one")
    parser.add_argument("--split-at", type=int, default=1000, help="the most keys in a range")
    with suppress(KeyboardInterrupt):
        asyncio.run(main(parser.parse_args()))
