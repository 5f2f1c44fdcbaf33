"""Sells seats, with one Raft group for each concert, which any host creates on demand.

It shows two things that `GroupsDriver` leaves to you:

- A catalogue. Hosts that create one group on different hosts would start two unrelated groups. So
  they first agree on its hosts, with a compare-and-set in the group "catalogue".
- Request IDs. A request whose reply is lost may have been executed. The application remembers each
  ID with its result, so a client can repeat the request on any host.

The five hosts run in one process. A real service replaces `send` and `call` with its transport.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import kvstore as kv
from raft.statemachine import MemoryStorage
from shoal.drivers import GroupsDriver, RequestError

CATALOGUE, CATALOGUE_HOSTS = "catalogue", ["a", "b", "c"]
#: A client must stop repeating a request before its concert has had this many others.
RESULTS_MAX = 10_000


class Concert:
    """The replicated state of one concert."""

    def __init__(self) -> None:
        self.sold = 0
        self.results: dict[str, str] = {}  # by request ID, oldest first

    def apply(self, _index: int, command: bytes) -> bytes:
        """Sell the next seats. A command is a request ID, a space and the number of seats."""
        request, _, count = command.decode(errors="replace").rpartition(" ")
        if request in self.results:  # First: the state may have changed since the first attempt.
            return self.results[request].encode()
        if not request or count not in ("1", "2", "3", "4"):
            return b"bad command"
        first, self.sold = self.sold + 1, self.sold + int(count)
        self.results[request] = f"seats {first} to {self.sold}"
        if len(self.results) > RESULTS_MAX:
            del self.results[next(iter(self.results))]
        return self.results[request].encode()

    def snapshot(self) -> bytes:
        """Return the state. It includes the results, or a restored replica would sell again."""
        return json.dumps([self.sold, self.results]).encode()

    def restore(self, data: bytes) -> None:
        """Replace the state."""
        self.sold, self.results = json.loads(data)


def make(group: str) -> Concert | kv.Replica:
    """Return a group's empty application."""
    return kv.Replica() if group == CATALOGUE else Concert()


class FrontEnd:
    """Takes the clients' requests on one host.

    Args:
        hosts: The names of all hosts.
        preferred: The hosts on which this front end would place a new concert.
        call: Called as `call(host, method, *arguments)` to run a method of that host's driver.
    """

    def __init__(
        self, hosts: list[str], preferred: list[str], call: Callable[..., Awaitable[Any]]
    ) -> None:
        self.hosts, self.preferred, self.call = hosts, preferred, call
        self.opened: set[str] = set()

    async def ask(self, hosts: list[str], method: str, *arguments: object) -> Any:
        """Return the first answer of one of `hosts`. The request must be safe to repeat."""
        errors = {}
        for host in hosts:
            try:
                return await asyncio.wait_for(self.call(host, method, *arguments), 3)
            except (RequestError, OSError) as error:  # `TimeoutError` is an `OSError`.
                errors[host] = error
        raise ConnectionError(f"no host has answered, so repeat the request: {errors}")

    async def open(self, group: str) -> None:
        """Create a group unless it exists. Any front end may race with this call, or resume it."""
        while group not in self.opened:
            found = await self.ask(self.hosts, "query", CATALOGUE, kv.encode_command(kv.Get(group)))
            match kv.decode_result(found):
                case kv.GetOk(entry=None):
                    await self.record(group, ["creating", self.preferred], cas=0)
                case kv.GetOk(entry=kv.Entry() as entry):
                    step, first_hosts = json.loads(entry.value)
                    if step == "creating":
                        await self.ask(first_hosts, "create", group, first_hosts)
                        await self.record(group, ["open", first_hosts], cas=entry.mod_revision)
                    else:  # On hosts that have lost their disks, `create` would start a new group.
                        self.opened.add(group)
                case refusal:
                    raise ValueError(f"the catalogue has refused {group!r}: {refusal}")

    async def record(self, group: str, value: object, *, cas: int) -> None:
        """Write a group's entry, unless another front end has changed it since revision `cas`."""
        put = kv.Put(group, json.dumps(value).encode(), cas=cas)
        await self.ask(self.hosts, "submit", CATALOGUE, kv.encode_command(put))

    async def buy(self, concert: str, request: str, seats: int) -> str:
        """Sell seats once for each `request`. After `ConnectionError`, repeat it with that ID."""
        await self.open(group := f"concert/{concert}")
        result: bytes = await self.ask(self.hosts, "submit", group, f"{request} {seats}".encode())
        return result.decode()


async def main() -> None:
    """Let two front ends race for a new concert, and repeat a request."""

    def send(host: str, frame: bytes) -> None:
        asyncio.get_running_loop().call_soon(drivers[host].receive, frame)

    async def call(host: str, method: str, *arguments: object) -> Any:
        return await getattr(drivers[host], method)(*arguments)

    hosts = ["a", "b", "c", "d", "e"]
    drivers = {name: GroupsDriver(make, name, MemoryStorage(), send=send) for name in hosts}
    async with AsyncExitStack() as stack:
        for driver in drivers.values():
            await stack.enter_async_context(driver)
        await drivers["a"].create(CATALOGUE, CATALOGUE_HOSTS)
        east, west = FrontEnd(hosts, hosts[:3], call), FrontEnd(hosts, hosts[2:], call)
        sales = await asyncio.gather(east.buy("gala", "ann-1", 2), west.buy("gala", "bob-1", 2))
        print("two front ends sell", " and ".join(sorted(sales)))
        is_same = await west.buy("gala", "ann-1", 2) == sales[0]
        print("a repeated request gets", "the same seats" if is_same else "other seats")
        print("the next request gets", await east.buy("gala", "ann-2", 2))


if __name__ == "__main__":
    asyncio.run(main())
