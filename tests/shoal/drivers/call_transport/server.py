"""A server on a transport of `examples/transports`, with a log of rows.

    python server.py MODULE NAME NAME=HOST:PORT...

It answers each line of JSON on its input with one on its output, and stops at the end of the input.
"""

import asyncio
import json
import logging
import sys
from importlib import import_module
from random import Random
from zlib import crc32

import msgpack

from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver, RequestError


class Rows:
    def __init__(self):
        self.rows = []

    def apply(self, index, command):
        self.rows.append(command)
        return b"%d" % (len(self.rows) - 1)

    def snapshot(self):
        return msgpack.packb(self.rows)

    def restore(self, data):
        self.rows = msgpack.unpackb(data)


async def respond(server, request):
    match request:
        case ["append", size, seeds]:
            rows = [Random(seed).randbytes(size) for seed in seeds]
            results = await asyncio.gather(*map(server.submit, rows), return_exceptions=True)
            pairs = zip(results, rows, strict=True)
            return [(int(at), crc32(row)) for at, row in pairs if not isinstance(at, RequestError)]
        case ["add", name]:
            await server.add_server(name)
            return True
        case ["rows"]:
            return await server.read(lambda application: list(map(crc32, application.rows)))
        case [field]:
            return getattr(server.status(), field)


async def main(module, name, *places):
    addresses = dict(place.split("=") for place in places)
    initial = list("abc") if name in "abc" else ()
    async with import_module(module).open_transport(name, addresses) as transport:
        server = RaftDriver(Rows(), name, LogDirectory(name), send=transport.send, initial=initial)
        async with transport.run(server), server:
            while line := await asyncio.to_thread(sys.stdin.readline):
                try:
                    result = await respond(server, json.loads(line))
                except RequestError:
                    result = None
                print(json.dumps(result), flush=True)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(main(*sys.argv[1:]))
