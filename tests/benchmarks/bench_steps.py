"""Measure the longest step of a server that deletes, expires and restores many keys.

One server runs without I/O, in virtual time. A step is a timer and the outputs that follow it. All
figures are CPU time, including garbage collection.
"""

from time import process_time

from attrs import evolve

from kvstore import Configure, DeleteRange, Put, SessionClose, SessionOpen, Txn, seconds
from kvstore.durations import Milliseconds
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.state.steps import contents, releasing
from tests.benchmarks.tables import rounded
from tests.support.single_server import Alone


def measure(job, steps):
    times, began = [], process_time()
    for _ in steps:
        times.append(process_time() - began)
        began = process_time()
    return job, rounded(sum(times)), rounded(max(times))


def running(server, is_done):
    while not is_done():
        server.machine.handle_timeout(server.now)
        server.drain()
        server.outputs.clear()
        server.now = max(server.now, server.machine.next_timeout() or server.now + 0.01)
        yield


def applying(server, command):
    assert server.machine.propose(command, server.now)
    index = server.machine.raft.last_index
    server.drain()
    yield
    yield from running(server, lambda: server.machine.machine.applied_index >= index)


def writing(server, keys, **options):
    for start in range(0, keys, 125):
        puts = (Put(f"old/{number:07}", b"x", **options) for number in range(start, start + 125))
        yield from applying(server, Txn(then=tuple(puts)))


def restoring(replica, data):
    garbage = contents(replica.store)
    yield from replica.prepare_restore(data)
    replica.restore(data)
    yield from releasing(garbage)
    yield


def table(is_quick):
    yield "Job", "Seconds", "Longest step, seconds"
    keys = 1000 if is_quick else 500_000
    server = Alone(compact_every=10**9).led()
    replica = server.machine.replica
    list(running(server, lambda: server.now > 5))
    list(applying(server, Configure(evolve(replica.store.config, session_keys_max=keys))))

    def write(**options):
        list(writing(server, keys, **options))
        assert replica.store.count("old/") == keys

    write(ttl=Milliseconds(60_000))
    data, copy = replica.snapshot(), Replica()
    yield measure("expire the keys", running(server, lambda: not replica.store.count("old/")))
    yield measure("restore their snapshot", restoring(copy, data))
    assert copy.store.count("old/") == keys
    del copy

    write()
    yield measure("delete them by their prefix", applying(server, DeleteRange("old/")))
    assert not replica.store.count("old/")

    list(applying(server, SessionOpen("session", ttl=seconds(3600))))
    write(owner="session")
    yield measure("end the session that owns them", applying(server, SessionClose("session")))
    assert not replica.store.count("old/")
