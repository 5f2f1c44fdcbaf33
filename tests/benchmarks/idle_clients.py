"""The clients of `bench_idle_crowd`, as a program.

    idle_clients.py SYSTEM URL,URL,URL TTL STALE_AFTER

Each line of the standard input is a JSON list with the name of a method of `Crowd` and its
arguments. The program prints each result as a line of JSON.
"""

import asyncio
import json
import logging
import random
import ssl
import sys
import time
from contextlib import AsyncExitStack, suppress
from functools import cache

import shoal
from raft.sessions import CommandFailed
from shoal.coordination.backends.lease import Lease
from tests.benchmarks.tls_clients import FILES, Connect, Etcd, act_as_separate_hosts

#: The key that changes. Every client follows its directory.
KEY = "settings/0"


@cache
def context():
    """One for each client would only slow the start."""
    own = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    own.check_hostname = False
    own.load_verify_locations(FILES[0])
    own.load_cert_chain(*FILES[1:])
    return own


class IdleShoal(Connect):
    """A client with a registration and a view."""

    errors = shoal.ShoalError, CommandFailed

    def open(self, url, stack):
        return shoal.connect(url, tls=context())

    async def members(self):
        return {it.key: it.mod_revision for it in await self.call("list", "members/")}

    async def follow(self, name, ttl, stale_after, on_value):
        if not self.is_started:
            await self.store.start()
            self.is_started = True
        async with (
            self.store.register(f"members/{name}", b"here", ttl=ttl) as self.member,
            self.store.view("settings/", stale_after=stale_after) as self.view,
        ):
            while True:
                revision = self.view.revision
                on_value(self.view[KEY])
                await self.view.changed(after=revision)

    def is_well(self, since):
        return self.view.is_current and self.member.is_registered


class IdleEtcd(Etcd):
    """A client with a leased key and a watch. It renews as often as etcd's Go client does."""

    def __init__(self, urls, stack):
        super().__init__(urls, stack)
        self.errors = self.error, CommandFailed, asyncio.InvalidStateError

    async def directory(self, name):
        request = self.pb.RangeRequest(key=name + b"/", range_end=name + b"0")
        return self.pb.RangeResponse.FromString(await self.call("Range", request))

    async def members(self):
        return {it.key.decode(): it.mod_revision for it in (await self.directory(b"members")).kvs}

    async def follow(self, name, ttl, stale_after, on_value):
        pb = self.pb
        lease, self.renewed_at = await self.grant(ttl), time.monotonic()
        key = f"members/{name}".encode()
        await self.call("Put", pb.PutRequest(key=key, value=b"here", lease=lease))
        found = await self.directory(b"settings")
        on_value(found.kvs[0].value)
        await asyncio.gather(self.watch(found.header.revision, on_value), self.renew(lease, ttl))

    def stream(self, path):
        return self.channel.stream_stream(f"/etcdserverpb.{path}")(wait_for_ready=True)

    async def watch(self, after, on_value):
        pb, keys = self.pb, {"key": b"settings/", "range_end": b"settings0"}
        while True:
            with suppress(*self.errors):
                create = pb.WatchCreateRequest(**keys, start_revision=after + 1)
                stream = self.stream("Watch/Watch")
                await stream.write(pb.WatchRequest(create_request=create).SerializeToString())
                while data := await stream.read():
                    for event in pb.WatchResponse.FromString(data).events:
                        on_value(event.kv.value)
                        after = event.kv.mod_revision
            await asyncio.sleep(0.1)

    async def renew(self, lease, ttl):
        request = self.pb.LeaseKeepAliveRequest(ID=lease).SerializeToString()
        await asyncio.sleep(random.uniform(0, ttl / 3))
        while True:
            with suppress(*self.errors):
                stream = self.stream("Lease/LeaseKeepAlive")
                ended = asyncio.ensure_future(stream.code())
                while not ended.done():
                    await stream.write(request)
                    if await stream.read():
                        self.renewed_at = time.monotonic()
                    await asyncio.wait([ended], timeout=ttl / 3)
            await asyncio.sleep(0.1)

    def is_well(self, since):
        return self.renewed_at > since


class Crowd:
    """The clients of one process, and one more that writes and lists."""

    def __init__(self, connect, ttl, stale_after):
        self.connect, self.options, self.writer = connect, (ttl, stale_after), connect()
        self.seen, self.tasks = {}, []  # For each client: when it first saw each value.

    async def start(self, names, at_once):
        gate = asyncio.Semaphore(at_once)
        self.tasks += [asyncio.create_task(self.run(name, gate)) for name in names]

    async def run(self, name, gate):
        def on_value(value):
            if not seen:
                gate.release()
            seen.setdefault(value.decode(), time.monotonic())

        await gate.acquire()
        seen = self.seen[client := self.connect()] = {}
        while True:
            with suppress(*client.errors):
                await client.follow(name, *self.options, on_value)
            await asyncio.sleep(1)

    async def times(self, value):
        """Return when the clients that have this value got it."""
        for task in self.tasks:
            assert not task.done(), task.result()
        return [seen[value] for seen in self.seen.values() if value in seen]

    async def well(self, value, since):
        return sum(value in seen and client.is_well(since) for client, seen in self.seen.items())

    async def put(self, key, value):
        """Return when the write began, or None if it has failed."""
        began = time.monotonic()
        with suppress(CommandFailed):
            await self.writer.put(key, value.encode())
            return began

    async def members(self):
        return await self.writer.members()


def left_at_renewal(lease, renewals):
    """Shoal aligns renewals with the clock, which separate hosts would not share."""
    interval, shift = lease.ttl / renewals, hash(lease.id) % 9973 / 100
    return lease.ttl - interval + min((lease._expiry + shift) % interval, interval / 2)


async def main(system, urls, ttl, stale_after):
    logging.disable()
    act_as_separate_hosts()
    assert Lease._left_at_renewal
    Lease._left_at_renewal = left_at_renewal
    kind = {"connect": IdleShoal, "etcd": IdleEtcd}[system]
    urls, stack = dict(zip("abc", urls.split(","), strict=True)), AsyncExitStack()
    crowd = Crowd(lambda: kind(urls, stack), int(ttl), float(stale_after))
    commands = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(commands)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    while line := await commands.readline():
        name, *arguments = json.loads(line)
        print(json.dumps(await getattr(crowd, name)(*arguments)), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
