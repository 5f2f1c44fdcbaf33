"""The clients of `tls_cluster`, as a program.

    tls_clients.py SYSTEM URL,URL,URL crowd SIZE
    tls_clients.py SYSTEM URL,URL,URL rate WORK CALLERS BYTES SECONDS

A crowd begins at a line on its standard input, and prints its state five times a second. At the
next line, it stops, and prints the number of keys with a wrong count.
"""

import asyncio
import gc
import json
import logging
import random
import sys
import time
from asyncio import sslproto
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import fmean

import kvstore as kv
import shoal
import shoal.sync
from raft.sessions import CommandFailed
from shoal.drivers.http import HttpClient

#: Seconds between two writes of a client in a crowd.
EVERY = 5
FILES = "server.crt", "client.crt", "client.key"
SECRET = Path("token")


class Shoal:
    """An `HttpClient`."""

    def __init__(self, urls, stack):
        self.client = HttpClient(urls, tls=FILES)
        stack.push_async_exit(self.client)

    async def count(self, key):
        await self.client.submit(kv.encode_command(kv.Increment(key)))

    async def counted(self, key):
        return int(await self.get(key) or 0)

    async def put(self, key, value):
        data = await self.client.submit(kv.encode_command(kv.Put(key, value)))
        assert isinstance(kv.decode_result(data), kv.PutOk)

    async def get(self, key):
        entry = kv.decode_result(await self.client.query(kv.encode_command(kv.Get(key)))).entry
        return entry and entry.value


class Connect:
    """A client of `shoal.connect`, which starts at its first call."""

    def __init__(self, urls, stack):
        url = "https://" + ",".join(each.removeprefix("https://") for each in urls.values())
        self.store, self.is_started = self.open(url, stack), False

    def open(self, url, stack):
        stack.push_async_callback((store := shoal.connect(url, tls=FILES)).stop)
        return store

    async def call(self, name, *arguments):
        try:
            if not self.is_started:
                await self.store.start()
                self.is_started = True
            return await getattr(self.store, name)(*arguments)
        except shoal.ShoalError as error:
            raise CommandFailed(str(error), "timeout", True) from None

    async def count(self, key):
        await self.call("increment", key)

    async def counted(self, key):
        return int(await self.get(key) or 0)

    async def put(self, key, value):
        await self.call("put", key, value)

    async def get(self, key):
        entry = await self.call("get", key)
        return entry and entry.value

    def lock(self, name):
        return self.store.lock(name)


class WithToken(Connect):
    """The same, under access control."""

    def open(self, url, stack):
        store = shoal.connect(url, tls=FILES, token=token(url))
        stack.push_async_callback(store.stop)
        return store


def token(url):
    """Return a token that may write only the keys of `rate`. The first call creates it."""
    if not SECRET.exists():
        with shoal.sync.connect(url, tls=FILES) as store:
            admin = store.create_token("admin", admin=True, first=True)
        with shoal.sync.connect(url, tls=FILES, token=admin) as store:
            SECRET.write_text(store.create_token("rates", write="rate/"))
    return SECRET.read_text()


class Blocking(Connect):
    """A client of `shoal.sync.connect`. `rate` gives each caller a thread."""

    def open(self, url, stack):
        return stack.enter_context(shoal.sync.connect(url, tls=FILES))

    async def call(self, name, *arguments):
        return getattr(self.store, name)(*arguments)

    @asynccontextmanager
    async def lock(self, name):
        with self.store.lock(name):
            yield


METHODS = (
    "etcdserverpb.KV/Put",
    "etcdserverpb.KV/Range",
    "etcdserverpb.Lease/LeaseGrant",
    "v3lockpb.Lock/Lock",
    "v3lockpb.Lock/Unlock",
)


class Etcd:
    """A gRPC channel of its own, to the first server that responds. A key's version counts."""

    def __init__(self, urls, stack):
        import grpc  # noqa: PLC0415

        from shoal.runtime.etcd_api import pb  # noqa: PLC0415

        self.pb, self.error = pb, grpc.RpcError
        addresses = [
            url.removeprefix("https://") for url in random.sample([*urls.values()], len(urls))
        ]
        authority, certificate, key = (Path(name).read_bytes() for name in FILES)
        secrets = grpc.ssl_channel_credentials(authority, key, certificate)
        options = [
            ("grpc.use_local_subchannel_pool", 1),
            ("grpc.ssl_target_name_override", "server"),
            ("grpc.enable_http_proxy", 0),
        ]
        self.channel = grpc.aio.secure_channel(f"ipv4:{','.join(addresses)}", secrets, options)
        self.methods = {
            path.split("/")[1]: self.channel.unary_unary(f"/{path}") for path in METHODS
        }
        self.lease = None
        stack.push_async_exit(self.channel)

    async def call(self, name, request):
        try:
            method, data = self.methods[name], request.SerializeToString()
            return await method(data, timeout=10, wait_for_ready=True)
        except self.error as error:
            raise CommandFailed(str(error), "timeout", True) from None

    async def entries(self, key):
        data = await self.call("Range", self.pb.RangeRequest(key=key.encode()))
        return self.pb.RangeResponse.FromString(data).kvs

    async def count(self, key):
        await self.put(key, b"1")

    async def counted(self, key):
        return sum(entry.version for entry in await self.entries(key))

    async def put(self, key, value):
        await self.call("Put", self.pb.PutRequest(key=key.encode(), value=value))

    async def get(self, key):
        return (await self.entries(key))[0].value

    async def grant(self, ttl):
        data = await self.call("LeaseGrant", self.pb.LeaseGrantRequest(TTL=ttl))
        return self.pb.LeaseGrantResponse.FromString(data).ID

    @asynccontextmanager
    async def lock(self, name):
        self.lease = self.lease or await self.grant(60)
        data = await self.call("Lock", self.pb.LockRequest(name=name.encode(), lease=self.lease))
        yield
        await self.call(
            "Unlock", self.pb.UnlockRequest(key=self.pb.LockResponse.FromString(data).key)
        )


def act_as_separate_hosts():
    gc.disable()  # Separate clients would not pause together,
    sslproto.SSLProtocol.max_size = 16384  # nor clear 256 KiB each on one core,
    asyncio.all_tasks = lambda: {asyncio.current_task()}  # nor look through each other's tasks.


async def crowd(connect, size):
    async def write(number, client):
        phase = number * 0.618034 % 1 * EVERY
        while True:
            possible[number] += 1
            try:
                await client.count(str(number))
            except CommandFailed as error:
                possible[number] -= not error.indeterminate
            else:
                acknowledged[number] += 1
                last[number] = time.monotonic()
            await asyncio.sleep((phase - time.monotonic()) % EVERY)

    async def is_wrong(number):
        async with gate:
            count = await reader.counted(str(number))
        return not acknowledged[number] <= count <= possible[number]

    act_as_separate_hosts()
    acknowledged, possible, last = ([0] * size for _ in range(3))
    clients = [connect() for _ in range(size)]
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.readline)
    tasks = [asyncio.create_task(write(*each)) for each in enumerate(clients)]
    stop = asyncio.create_task(asyncio.to_thread(sys.stdin.readline))
    while not stop.done():
        # 99 % of the clients have written since the third value.
        print(
            json.dumps([time.monotonic(), sum(acknowledged), sorted(last)[size // 100]]), flush=True
        )
        await asyncio.sleep(0.2)
    for task in tasks:
        task.cancel()
    await asyncio.sleep(3)  # for the servers' backlog
    reader, gate = connect(), asyncio.Semaphore(16)
    await reader.counted("none")  # It starts the client.
    print(json.dumps(sum(await asyncio.gather(*map(is_wrong, range(size))))), flush=True)


async def together(client, callers):
    """Return the results of the coroutines, which get a thread each if the client blocks."""
    if not isinstance(client, Blocking):
        return await asyncio.gather(*callers)
    with ThreadPoolExecutor(len(callers)) as threads:
        return list(threads.map(asyncio.run, callers))


async def hand_overs(connect, contenders, seconds):
    """Return how often a lock passes to another client in a second."""

    async def contend(client, end):
        while time.monotonic() < end:
            async with client.lock(name):
                holders.append(client)
                await asyncio.sleep(0)
                assert holders[-1] is client, "the lock has two holders"

    name, clients = f"rate/lock/{time.time_ns()}", [connect() for _ in range(contenders)]
    for client in clients:
        await client.put("rate/started", b"")
    for duration in 0.3, seconds:
        began, holders = time.monotonic(), []
        await together(clients[0], [contend(each, began + duration) for each in clients])
    return sum(old is not new for old, new in pairwise(holders)) / (time.monotonic() - began)


async def rate(connect, work, callers, size, seconds):
    if work == "lock":
        return await hand_overs(connect, callers, seconds)

    async def repeat(key, end):
        done = 0
        while time.monotonic() < end:
            if work == "count":
                await client.count(key)
            elif work == "put":
                await client.put(key, value[:-8] + (done + 1).to_bytes(8))
            else:
                assert await client.get(key) == value
            done += 1
        return done

    async def run(keys, seconds):
        began = time.monotonic()
        counts = await together(client, [repeat(key, began + seconds) for key in keys])
        return counts, time.monotonic() - began

    client, value = connect(), random.randbytes(size)
    keys = [f"rate/{work}/{callers}/{size}/{time.time_ns()}/{n}" for n in range(callers)]
    await client.put("rate/started", b"")
    if work == "get":
        await asyncio.gather(*(client.put(key, value) for key in keys))
    warming, _ = await run(keys, 0.3)
    counts, elapsed = await run(keys, seconds)
    for key, before, count in zip(keys, warming, counts, strict=True):
        if work == "count":
            assert await client.counted(key) == before + count, "a key has a wrong count"
        elif work == "put":
            assert await client.get(key) == value[:-8] + count.to_bytes(8)
    return sum(counts) / elapsed


SYSTEMS = {
    "Shoal": Shoal,
    "connect": Connect,
    "token": WithToken,
    "blocking": Blocking,
    "etcd": Etcd,
}


async def main(system, urls, mode, *arguments):
    logging.disable()
    kind = SYSTEMS[system]
    urls = dict(zip("abc", urls.split(","), strict=True))
    async with AsyncExitStack() as stack:
        if mode == "crowd":
            await crowd(lambda: kind(urls, stack), int(arguments[0]))
        else:
            work, *numbers = arguments
            clients = [partial(kind, {name: url}, stack) for name, url in urls.items()]
            print(
                fmean([await rate(each, work, *map(json.loads, numbers)) for each in clients]),
                flush=True,
            )


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
