"""Floods a cluster with writes through its usual client, while a bystander holds a lock."""

import json
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count
from pathlib import Path
from urllib.request import Request, urlopen

import consul
import grpc
from kazoo.client import KazooClient

import shoal
import shoal.sync
from shoal.runtime.servers.common.testing import run_server
from shoal.runtime.servers.etcd.messages import pb

ROOT = Path(__file__).resolve().parents[2]
TTL = 4


def etcd_method(channel, name, kind="unary_unary"):
    path = f"/etcdserverpb.{name}"
    return getattr(channel, kind)(path, request_serializer=lambda it: it.SerializeToString())


@contextmanager
def shoal_client(address, *, holds):
    with shoal.sync.connect(f"shoal://{address}", timeout=60) as store, ExitStack() as stack:
        if holds:
            stack.enter_context(store.lock("lock", ttl=TTL))  # raises if it is lost
        yield store.put


@contextmanager
def etcd_client(address, *, holds):
    with grpc.insecure_channel(address) as channel, ThreadPoolExecutor(1) as pool:
        put, done = etcd_method(channel, "KV/Put"), threading.Event()

        def renewals():
            while not done.wait(TTL / 3):
                yield pb.LeaseKeepAliveRequest(ID=7)

        if holds:
            etcd_method(channel, "Lease/LeaseGrant")(pb.LeaseGrantRequest(ID=7, TTL=TTL))
            keep_alive = etcd_method(channel, "Lease/LeaseKeepAlive", "stream_stream")
            responses = pool.submit(list, keep_alive(renewals()))
        try:  # a put fails if its lease has expired
            yield lambda key, value: put(
                pb.PutRequest(key=key.encode(), value=value, lease=7 * holds)
            )
        finally:
            done.set()
        assert not holds or responses.result()


@contextmanager
def zookeeper_client(address, *, holds):
    with closing(client := KazooClient(address, timeout=TTL if holds else 40)):
        client.start()
        states = []
        client.add_listener(states.append)
        client.ensure_path("/flood")
        client.create("/small", ephemeral=True) if holds else None
        try:
            yield lambda key, value: client.set("/small" if holds else "/flood", value)
            assert not (holds and states)
        finally:
            client.stop()


@contextmanager
def consul_client(address, *, holds):
    host, port = address.split(":")
    local = threading.local()
    done, session = threading.Event(), None

    def client():
        if not hasattr(local, "client"):
            local.client = consul.Consul(host=host, port=int(port))
        return local.client

    def create():  # py-consul refuses a TTL below 10 s. Consul waits for twice the TTL.
        body = b'{"TTL": "%ds"}' % (TTL // 2)
        request = Request(f"http://{address}/v1/session/create", body, method="PUT")
        with urlopen(request) as response:
            return json.load(response)["ID"]

    def renew():
        while not done.wait(TTL / 3):
            client().session.renew(session)  # raises if the session has expired

    def put(key, value):
        assert client().kv.put(key, value, acquire=session)

    if not holds:
        yield put
        return
    session, abandoned = create(), create()
    with ThreadPoolExecutor(1) as pool:
        renewing = pool.submit(renew)
        try:
            yield put
        finally:
            done.set()
    renewing.result()
    assert client().session.info(abandoned)[1] is None, "the flood was shorter than the TTL"


CLIENTS = {
    "shoal": shoal_client,
    "etcd": etcd_client,
    "zookeeper": zookeeper_client,
    "consul": consul_client,
}


def flood(kind, address, callers, size):
    """Write from many threads, and print each write's start, end and success, until killed."""
    value, numbers = os.urandom(size), count()
    with CLIENTS[kind](address, holds=False) as put:

        def write():
            while True:
                began, is_done = time.monotonic(), False
                with suppress(Exception):  # a flooding client may time out
                    put(f"flood/{next(numbers) % 8}", b"%f" % began + value)
                    is_done = True
                os.write(1, b"%f %f %d\n" % (began, time.monotonic(), is_done))

        for _ in range(callers):
            threading.Thread(target=write, daemon=True).start()
        threading.Event().wait()


def measure(kind, seconds, callers=96, size=500_000):
    """Return the start and end of the bystander's writes, and the output of two `flood` calls."""
    options = {"session_ttl_min": 1} if kind == "consul" else {}
    with run_server(kind, 3, options) as cluster, ExitStack() as stack:
        first, second, _ = (each.address for each in cluster.servers)
        put = stack.enter_context(CLIENTS[kind](first, holds=True))
        command = [sys.executable, "-m", __spec__.name, kind, str(callers), str(size)]
        floods = [
            subprocess.Popen([*command, address], cwd=ROOT, stdout=subprocess.PIPE)
            for address in (first, second)
        ]
        for process in floods:
            stack.enter_context(process)
            stack.callback(process.kill)
        for process in floods:
            assert process.stdout.readline()
        small, end = [], time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            put("small", b"%f" % began)
            small.append((began, time.monotonic()))
            time.sleep(0.05)
        for process in floods:
            process.kill()
        return small, [[(*map(float, line.split()),) for line in it.stdout] for it in floods]


if __name__ == "__main__":
    flood(sys.argv[1], sys.argv[4], int(sys.argv[2]), int(sys.argv[3]))
