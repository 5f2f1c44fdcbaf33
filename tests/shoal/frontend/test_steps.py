"""The etcd and Consul servers delete many keys in steps, while their clients keep reading."""

import base64
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

import shoal.sync
from kvstore.state.state import State
from tests.support.in_process import in_process

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

KEYS = [f"old/{number:03}" for number in range(256)]


@pytest.fixture
def forced(monkeypatch):
    """Make steps small and slow; return the keys that each end of a deletion has removed."""
    monkeypatch.setattr(State, "slice_size", 2)
    monkeypatch.setattr("shoal.node.state.replicated_store.STEP_TIME_MIN", 0.02)
    counts, finish = [], State.finish

    def counted(self):
        before, is_busy = len(self.tree.records), self.backlog is not None
        finish(self)
        if is_busy:
            counts.append(before - len(self.tree.records))

    monkeypatch.setattr(State, "finish", counted)
    return counts


def call(url, body=None, method=None):
    data = None if body is None else json.dumps(body).encode()
    try:
        with urlopen(Request(url, data, method=method), timeout=60) as response:
            return response.read()
    except HTTPError as error:
        error.close()
        if error.code != 404:
            raise
        return b"[]"


@contextmanager
def repeating(*reads):
    """Repeat each read on its own thread during the block; yield the set of their results."""
    results, done = set(), threading.Event()

    def repeat(read):
        while not done.wait(0.05):
            results.add(read())
        results.add(read())

    results.update(read() for read in reads)
    with ThreadPoolExecutor(len(reads)) as pool:
        futures = [pool.submit(repeat, read) for read in reads]
        try:
            yield results
        finally:
            done.set()
    for future in futures:
        future.result()


def encoded(text):
    return base64.b64encode(text.encode()).decode()


@pytest.mark.parametrize("way", ["kv/deleterange", "kv/txn", "lease/revoke"])
def test_etcd(forced, way):
    old = {"key": encoded("old/"), "range_end": encoded("old0")}
    bodies = {"kv/deleterange": old, "kv/txn": {"success": [{"request_delete_range": old}]}}
    with in_process("etcd") as server, shoal.sync.connect(f"etcd://{server}") as store:

        def count(**options):
            return len(json.loads(call(f"{server.url}/v3/kv/range", old | options)).get("kvs", ()))

        call(f"{server.url}/v3/lease/grant", {"ID": 7, "TTL": 600})
        for part in (KEYS[:128], KEYS[128:]):
            puts = [{"request_put": {"key": encoded(key), "lease": 7}} for key in part]
            call(f"{server.url}/v3/kv/txn", {"success": puts})
        watch = store.watch_all("old/", after=store.put("other", b"").mod_revision)
        reads = count, lambda: count(serializable=True), lambda: call(f"{server.url}/metrics") and 0
        with repeating(*reads) as counts, ThreadPoolExecutor(1) as pool:
            events = pool.submit(lambda: [next(watch).key for _ in KEYS])
            call(f"{server.url}/v3/{way}", bodies.get(way, {"ID": 7}))
            assert events.result() == KEYS

    assert counts == {len(KEYS), 0}
    assert forced == [0]


def test_consul(forced):
    with in_process("consul") as server:

        def count(option):
            return len(json.loads(call(f"{server.url}/v1/kv/old/?keys&{option}")))

        for start in range(0, len(KEYS), 64):
            puts = [{"KV": {"Verb": "set", "Key": key}} for key in KEYS[start : start + 64]]
            call(f"{server.url}/v1/txn", puts, "PUT")
        with urlopen(f"{server.url}/v1/kv/old/?keys") as response:
            index = response.headers["X-Consul-Index"]
        reads = lambda: count(""), lambda: count("stale")
        with (
            repeating(*reads, lambda: call(f"{server.url}/v1/agent/metrics") and 0) as counts,
            ThreadPoolExecutor(1) as pool,
        ):
            blocked = pool.submit(count, f"index={index}&wait=50s")
            assert call(f"{server.url}/v1/kv/old/?recurse", method="DELETE").strip() == b"true"
            assert blocked.result(timeout=30) == 0

    assert counts == {len(KEYS), 0}
    assert forced == [0]
