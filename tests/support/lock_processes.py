"""A server and a contender for one lock. Both run on this release and on the last one."""

import asyncio
import json
import os
import random
import sys
import time
from contextlib import suppress

import kvstore as kv
import shoal
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver, TcpTransport
from shoal.drivers.http import serve_clients

HOST, TTL = "127.0.0.1", 2


async def server(name, ports):
    ports = json.loads(ports)
    peers = {each: (HOST, port) for each, (port, _) in ports.items()}
    transport = TcpTransport(peers, plaintext=True, listen=peers[name])
    log = LogDirectory(name)
    driver = RaftDriver(kv.Replica(), name, log, send=transport.send, initial=[*peers])
    async with (
        transport.run(driver),
        driver,
        shoal.DriverCoordinator(driver),
        serve_clients(driver, HOST, ports[name][1], plaintext=True),
    ):
        await driver.ready()
        print("ready", flush=True)
        await asyncio.Event().wait()


async def contender(url, seed):
    """Append a line to the file `blocks` at the start and at the end of each block."""
    rng, file = random.Random(seed), os.open("blocks", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def note(*fields):
        os.write(file, json.dumps([os.getpid(), time.monotonic(), *fields]).encode() + b"\n")

    async with shoal.connect(url) as store:
        while True:
            is_shared = rng.random() < 0.25
            with suppress(shoal.LockLost, TimeoutError):
                async with store.lock("job", ttl=TTL, shared=is_shared) as hold:
                    if token := hold.fencing:
                        note(token, is_shared)
                        try:
                            await asyncio.sleep(rng.uniform(0.02, 0.3))
                        finally:
                            note()


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
