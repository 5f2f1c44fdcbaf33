"""Run `check_determinism` on the catalogue: python -m tests.raft.catalogue.determinism [NAME...]

It must name the cause of each bug in `processes`, and pass every correct application.
"""

import sys
import time
from functools import partial

import kvstore as kv
from examples.drivers.raft_service import Values
from examples.packages.counter import Tally
from examples.sharding.sharded_store import Range
from raft.statemachine import for_extension
from shoal.testing import check_determinism
from shoal.testing.determinism.factors import CAUSES, PROCESS
from tests.raft.catalogue.applications import Bank, Carts, Leases, Prices, Queue, Seats
from tests.raft.catalogue.processes import COMMANDS, EXPECTED, Notes, store_with


def cases():
    for kind, factors in (
        EXPECTED | dict.fromkeys([Seats, Queue, Carts, Prices, Leases, Tally], ())
    ).items():
        yield kind.__name__, kind, COMMANDS, COMMANDS, factors
    yield "Bank", partial(Bank, ":memory:"), COMMANDS, [b""], ()
    yield "Values", Values, [b"set a 1", b"set a 2"], [b"get a"], ()
    yield "Range", Range, [b'["put", "x", "1"]', b'["split", "m", ["n1"]]'], [b"x"], ()
    writes = (
        kv.Put("a", b"1", ttl=kv.seconds(3)),
        kv.SessionOpen("s", ttl=kv.seconds(10)),
        kv.Lock("b", "s"),
        kv.Delete("a"),
    )
    commands = [*map(kv.encode_command, writes), *map(for_extension, COMMANDS)]
    queries = [kv.encode_command(kv.Get("a")), for_extension(b"1")]
    yield "Replica", kv.Replica, commands, queries, ()
    yield "Extended", partial(store_with, Notes), commands, queries, ()


def main(names):
    wrong = []
    for name, factory, commands, queries, expected in cases():
        if names and name not in names:
            continue
        start = time.monotonic()
        message = ""
        try:
            check_determinism(factory, commands, queries=queries)
        except AssertionError as error:
            message = str(error)
        found = tuple(
            key for key, text in (CAUSES | {"process": PROCESS}).items() if text in message
        )
        print(f"{name:24}{time.monotonic() - start:5.1f} s", *found, flush=True)
        if found != expected:
            wrong.append(f"{name}: expected {expected}. {message}")
    return "\n".join(wrong) or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
