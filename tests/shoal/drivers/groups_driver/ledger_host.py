"""A host of ledgers over UDP, which also runs on the last release, for `test_upgrade`.

python ledger_host.py NAME NAME=PORT...

It reads one call of the driver from each line, as JSON, and prints the result.
"""

import asyncio
import json
import sys
from collections import Counter

from attrs import asdict

import shoal
from shoal.disk import LogDirectory
from shoal.drivers import GroupsDriver, RequestError


class Ledger:
    def __init__(self):
        self.rows = []

    def apply(self, index, command):
        if command.decode() not in self.rows:  # so that it can be repeated
            self.rows.append(command.decode())
        return b"ok"

    def snapshot(self):
        return json.dumps(self.rows).encode()

    state_digest = snapshot

    def restore(self, data):
        self.rows = json.loads(data)


async def main(name, ports):
    def send(to, data):
        sent["probes" if b"#heartbeat" in data else "heartbeats"] += b"heartbeat" in data
        endpoint.sendto(data, ("127.0.0.1", ports[to]))

    class Protocol(asyncio.DatagramProtocol):
        def datagram_received(self, data, _):
            host.receive(data)

    async def call(method, *arguments):
        match method, arguments:
            case "status", _:
                return asdict(host.status()) | sent | {"code": shoal.__path__[0]}
            case "submit", (group, row):
                return (await host.submit(group, row.encode())).decode()
            case "rows", (group,):
                return await host.read(group, lambda ledger: list(ledger.rows))
        return await getattr(host, method)(*arguments) or "ok"

    sent = Counter(probes=0, heartbeats=0)
    host = GroupsDriver(lambda _: Ledger(), name, LogDirectory(f"data-{name}"), send=send)
    loop, address = asyncio.get_running_loop(), ("127.0.0.1", ports[name])
    endpoint, _ = await loop.create_datagram_endpoint(Protocol, address)
    async with host:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                result = await call(*json.loads(line))
            except RequestError as error:
                print(error, file=sys.stderr)
                result = None
            print(json.dumps(result), flush=True)
    endpoint.close()


if __name__ == "__main__":
    places = (each.split("=") for each in sys.argv[2:])
    asyncio.run(main(sys.argv[1], {name: int(port) for name, port in places}))
