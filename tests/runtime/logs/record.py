"""Records the log of each kind of server, with the store's digest after every entry.

Run this once for each release, with that release's code first on the path:

    PYTHONPATH=RELEASE python tests/runtime/logs/record.py tests/runtime/logs/VERSION [WORKLOAD...]

Never record a published release again: `test_replay.py` holds later code to these files.
"""

from __future__ import annotations

import asyncio
import base64
import json
import lzma
import sys
import tempfile
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import msgpack
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.security import make_digest_acl

import kvstore as kv
import shoal
import shoal.consul.testing
import shoal.sync
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.state.digests import PendingDigest
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.servers.common.hosting import Host
from shoal.runtime.servers.common.testing import RunningServer

#: Seconds for the shortest TTLs to run out, so that the log has expiries too.
EXPIRY = 4.0


def call(method, url, body=None, **headers):
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    try:
        with urlopen(Request(url, data, headers, method=method), timeout=60) as response:
            text = response.read()
    except HTTPError:  # a rejected command is in the log too
        return {}
    try:
        return json.loads(text)
    except ValueError:
        return text


@contextmanager
def in_process(kind, **flags):
    """Run a test server in this process, where `record` sees its entries."""
    with closing(Host()) as host:
        host.open(kind, 1, flags)
        yield RunningServer(host)


def node():
    with (
        tempfile.TemporaryDirectory() as directory,
        shoal.sync.Node("n1", directory=directory, bind="127.0.0.1:0") as store,
    ):
        for number in range(20):
            entry = store.put(f"keys/{number % 7}/é", b"%d" % number)
            store.increment("count", number - 3)
        store.put("keys/5/é", b"swapped", if_revision=entry.mod_revision)
        store.put("brief", b"", ttl=1)
        store.delete("keys/0/é")
        with store.lock("lock"), store.semaphore("semaphore", 2):
            queue = store.queue("jobs")
            queue.put(b"first")
            queue.put(b"second")
            with queue.take():
                pass
        for command in (
            kv.SessionOpen("s", ttl=kv.seconds(60), on_end="delete", bindings=("host",)),
            kv.Lock("held", "s"),
            kv.Put("owned", b"", owner="s", flags=7),
            kv.Create("ticket-", sequence="tickets"),
            kv.Txn((kv.Check("owned"),), (kv.Put("then", b""),), (kv.Put("otherwise", b""),)),
            kv.Txn(then=(kv.Put("undone", b""), kv.Put("owned", b"", cas=1))),
            kv.Touch(("brief",)),
            kv.SetQuota("limited/", max_keys=1),
            kv.Put("limited/a", b""),
            kv.Put("limited/b", b""),
            kv.DeleteRange("keys/3"),
            kv.Compact(entry.mod_revision),
            kv.Configure(kv.Config(value_size_max=1000)),
            kv.Put("large", bytes(1001)),
            kv.Invalidate(("host",)),
            kv.SessionOpen("kept", ttl=kv.seconds(60)),
        ):
            with suppress(shoal.ShoalError):
                store.execute(command)
        time.sleep(EXPIRY)


def queue():
    """`ClaimFirst`, which needs store version 3."""

    def claim(until, session="s", prefix="q/jobs/"):
        return kv.ClaimFirst(prefix, "q/claims/", session, b"ticket", "q/later/", until)

    with (
        tempfile.TemporaryDirectory() as directory,
        shoal.sync.Node("n1", directory=directory, bind="127.0.0.1:0") as store,
    ):
        jobs = store.queue("mail", retry=shoal.RetryPolicy(delay=0.1, max_attempts=2))
        jobs.put_many([b"first", b"second"], deduplication_keys=["a", None])
        for _ in range(4):
            with suppress(KeyError), jobs.take():
                raise KeyError
        keys = (
            f"later/{5:016}/0/c",
            "jobs/b",
            "jobs/a/nested",
            f"later/{9:016}/2/d",
            "jobs/a",
            "jobs/e",
        )
        for command in (
            kv.SessionOpen("s", ttl=kv.seconds(60)),
            claim(9),
            *(kv.Put(f"q/{key}", key.encode()) for key in (*keys, f"later/{1:016}/jobs/nested")),
            claim(9, session="missing"),
            claim(9, prefix="q/jobs"),
            *(claim(until) for until in (4, 5, 9, 9, 8, 9, 9)),
            kv.Delete("q/claims/b"),
            claim(0),
            kv.SessionClose("s"),
        ):
            with suppress(shoal.ShoalError):
                store.execute(command)


def batches():
    """Concurrent writes, which share entries from store version 3. Some are refused."""

    async def main(directory):
        async with shoal.Node("n1", directory=directory, bind="127.0.0.1:0", timeout=60) as store:
            await store.put("first", b"")
            for _ in range(3):
                await asyncio.gather(
                    *(store.put(f"keys/{number % 7}", b"%d" % number) for number in range(20)),
                    *(store.put("once", b"%d" % number, if_revision=0) for number in range(3)),
                    *(store.increment(key) for key in ("count", "count", "first")),
                    store.delete("keys/3"),
                    store.execute(kv.DeleteRange("keys/5")),
                    store.execute(kv.Lock("held", "missing")),
                    return_exceptions=True,
                )

    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(main(directory))


def etcd():
    def text(value):
        return base64.b64encode(value.encode()).decode()

    with in_process("etcd", bcrypt_cost="4") as server:

        def post(path, **body):
            return call("POST", f"{server.url}/v3/{path}", body)

        for lease, ttl in ((1, 1), (2, 600), (3, 600)):
            post("lease/grant", ID=lease, TTL=ttl)
            post("kv/put", key=text(f"leased/{lease}"), lease=lease)
        for number in range(20):
            post("kv/put", key=text(f"keys/{number % 7}"), value=text(str(number)))
        post("kv/put", key=text("keys/1"), ignore_value=True, lease=2)
        post("kv/put", key=text("keys/2"), lease=99)
        post("kv/deleterange", key=text("keys/3"), range_end=text("keys/5"))
        for version in (0, 1):
            post(
                "kv/txn",
                compare=[{"key": text("new"), "target": "VERSION", "version": version * 5}],
                success=[{"request_put": {"key": text("new")}}],
                failure=[{"request_delete_range": {"key": text("keys/6")}}],
            )
        post("lock/lock", name=text("lock"), lease=3)
        post("lease/revoke", ID=2)
        post("kv/compaction", revision=10)
        post("auth/user/add", name="root", password="secret")
        post("auth/role/add", name="root")
        post("auth/user/grant", user="root", role="root")
        time.sleep(EXPIRY)
        post("auth/enable")
        post("kv/put", key=text("denied"))


def zookeeper():
    with in_process("zookeeper") as server:
        client, other = KazooClient(str(server)), KazooClient(str(server))
        client.start(60)
        other.start(60)
        client.create("/tree/a/b", b"first", makepath=True)
        for number in range(10):
            client.create("/tree/item-", b"%d" % number, sequence=True, ephemeral=number % 2 == 0)
            other.set("/tree/a", b"%d" % number)
        other.create("/tree/owned", ephemeral=True)
        client.create("/private", acl=[make_digest_acl("user", "secret", all=True)])
        for version in (0, 0):
            transaction = client.transaction()
            transaction.check("/tree/a/b", version)
            transaction.set_data("/tree/a/b", b"second")
            transaction.create("/tree/made-", sequence=True)
            transaction.commit()
        for rejected, *arguments in ((other.set, "/private", b""), (other.delete, "/tree")):
            with suppress(KazooException):
                rejected(*arguments)
        client.delete("/tree/a/b")
        for each in (other, client):
            each.stop()
            each.close()


def consul():
    with shoal.consul.testing.server(acl_enabled=True, acl_tokens={"master": "root"}) as server:

        def send(path, body=None, method="PUT"):
            return call(method, f"{server.url}/v1/{path}", body, **{"X-Consul-Token": "root"})

        for number in range(20):
            send(f"kv/keys/{number % 7}?flags={number}", b"%d" % number)
        send("kv/keys/1?cas=1", b"rejected")
        send("kv/keys/2?recurse", method="DELETE")
        check = {"Name": "alive", "Status": "passing", "ServiceID": "web"}
        service = {"Service": "web", "Port": 80, "Tags": ["a"]}
        send(
            "catalog/register", {"Node": "n", "Address": "::1", "Service": service, "Check": check}
        )
        sessions = [send("session/create", {"Behavior": it})["ID"] for it in ("release", "delete")]
        for session in sessions:
            send(f"kv/locks/{session}?acquire={session}", b"")
        query = {"Name": "q", "Service": {"Service": "web"}}
        id_ = send("query", {**query, "Session": sessions[0]}, "POST")["ID"]
        send(f"query/{id_}", query)
        policy = send("acl/policy", {"Name": "p", "Rules": 'key_prefix "" { policy = "read" }'})
        send("acl/token", {"Policies": [{"ID": policy["ID"]}]})
        send("txn", [{"KV": {"Verb": "set", "Key": key, "Value": ""}} for key in "ab"])
        snapshot = send("snapshot", method="GET")
        for session in sessions:
            send(f"session/destroy/{session}")
        send("catalog/deregister", {"Node": "n"})
        for _ in range(2):
            send("snapshot", snapshot)
            send("kv/after", b"restored")


@dataclass
class Payment:
    amount: Decimal
    due: datetime
    tags: frozenset[int] = frozenset()


@dataclass
class Ledger:
    """The logs contain the fingerprints of these commands, so never edit them."""

    payments: dict[str, Payment] = field(default_factory=dict)
    times: list[float] = field(default_factory=list)

    @shoal.writes
    def pay(self, payment: Payment, prefix: str = "p") -> str:
        code = prefix + shoal.command_random().randbytes(4).hex()
        self.payments[code] = payment
        self.times.append(shoal.command_time())
        return code

    @shoal.writes
    def refund(self, code: str) -> Payment:
        self.times.append(0.5)
        return self.payments.pop(code)


def objects():
    async def main(directory):
        options = {"bind": "127.0.0.1:0", "replicated": {"ledger": Ledger}, "timeout": 60}
        async with shoal.Node("n1", directory=directory, **options) as server:
            ledger, due = server.replicated("ledger", Ledger), datetime(2030, 1, 1, tzinfo=UTC)
            payments = [Payment(Decimal(n) / 4, due, frozenset(range(n % 3))) for n in range(12)]
            code = await ledger.call(Ledger.pay, payments[0], prefix="é")
            await asyncio.gather(*(ledger.call(Ledger.pay, each) for each in payments))
            for _ in range(2):
                with suppress(KeyError):
                    await ledger.call(Ledger.refund, code)

    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(main(directory))


def ledger_replica():
    replica = ObjectReplica()
    replica.instance("ledger").define(ServerDefinition(Ledger))
    replica.instance("ledger").load()
    return replica


def ledger_digest(replica):
    """Return the object's state, its checksum, and the results that are kept for retries."""
    ledger = replica.instances["ledger"]
    results = [ledger.response(command) for command in sorted(replica.sessions.retained())]
    return [repr(ledger._value), ledger.definition.state.checksum(ledger._value), results]


def with_objects(rows):
    """Return each entry with the object's digest and a snapshot, from a replay of the log."""
    replica, replayed = ledger_replica(), []
    for index, entry, *_ in list(rows):
        replica.apply(index, entry)
        replayed.append((index, entry, ledger_digest(replica), replica.snapshot()))
    return replayed


def compared(replica):
    """Return the digest that servers compare, which later releases must compute identically."""
    pending = PendingDigest(replica.index, replica.store.view(), replica.digest_extra())
    while (digest := pending.step()) is None:
        pass
    return digest


def record(directory, *names):
    directory.mkdir(exist_ok=True)
    rows, apply = [], Replica.apply

    def recorded(replica, index, entry):
        replica.store.sliced = False  # the digest needs the whole effect of the entry
        result = apply(replica, index, entry)
        rows.append((index, entry, replica.store.digest(), compared(replica)))
        return result

    Replica.apply = recorded
    for workload in (node, queue, batches, etcd, zookeeper, consul, objects):
        if names and workload.__name__ not in names:
            continue
        rows.clear()
        workload()
        assert rows, f"{workload.__name__} applied no entry in this process"
        if workload is objects:
            rows[:] = with_objects(rows)
        (directory / f"{workload.__name__}.xz").write_bytes(lzma.compress(msgpack.packb(rows)))
        print(workload.__name__, len(rows), "entries of", Path(shoal.__file__).parent)


if __name__ == "__main__":
    record(Path(sys.argv[1]), *sys.argv[2:])
