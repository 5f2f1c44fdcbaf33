"""Concurrent writes share a log entry, and each keeps its own result, refusal and cancellation."""

import asyncio
from random import Random

import pytest
from attrs import evolve

import kvstore as kv
import shoal
from raft import Entries
from raft.sessions import OUTSTANDING_MAX, Command, Register, encode_request
from raft.statemachine.replicated.control import Control
from raft.statemachine.replicated.state import request_entry
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.pending import plain
from shoal.runtime.node.client.store import ShoalBackend
from shoal.runtime.node.state import steps
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.batches import (
    BYTES_MAX,
    Batching,
    commands_in,
    decode_batch,
    encode_batch,
)
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Gone, Refused, Retry
from shoal.runtime.servers.consul.agent import batching as consul
from shoal.runtime.servers.consul.state.calls import Call, encode_call
from shoal.runtime.servers.consul.state.replica import CALL, ConsulReplica
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services import batching as etcd
from shoal.runtime.servers.etcd.state.replica import EtcdReplica

DEPOSED = Retry("leadership lost", "n1.1")


def replica_at(version):
    replica = Replica()
    replica.adopt(Control({"store": version}))
    replica.upgrade_store()
    return replica


class Server:
    """A local server without consensus. `fate` may replace the handling of a batch."""

    is_over = False
    store_version = 3

    def __init__(self, version=3, **options):
        self.replica = replica_at(version)
        self.entries = []
        self.fate = None
        options = {"rng": Random(1), "timeout": 30} | options
        self.client = StoreClient("n1", dict, ("n1.1", self), **options)
        self.client.tracker.local_leader = lambda: "n1.1"
        self.backend = ShoalBackend("n1", lambda: self.client)

    def defer(self, callback):
        asyncio.get_running_loop().call_soon(callback)

    def forget(self, _):
        pass

    def submit(self, kind, data, reply, source=None):
        self.defer(lambda: self._handle(data, reply))
        return 0

    def _handle(self, data, reply):
        if self.fate is not None and len(commands_in(data)) > 1:
            fate, self.fate = self.fate, None
            fate(data, reply)
        else:
            reply(self.apply(data))

    def apply(self, data):
        self.entries.append(data)
        return self.replica.apply(self.replica.index + 1, request_entry(data, 1))

    @property
    def sizes(self):
        return [len(commands_in(each)) for each in self.entries]

    async def start(self, commands):
        """Start the writes at once, after a first one that goes alone."""
        await self.backend.write(kv.Noop())
        self.entries.clear()
        self.first = asyncio.create_task(self.backend.write(kv.Noop()))
        return [asyncio.create_task(self.backend.write(each)) for each in commands]

    async def write(self, commands):
        return await asyncio.gather(*await self.start(commands), return_exceptions=True)

    async def hold(self, commands):
        """Start the writes, and return them with the batch's request and its reply function."""
        held = asyncio.Future()
        self.fate = lambda *arguments: held.set_result(arguments)
        return await self.start(commands), *await held


def run(story):
    return asyncio.run(asyncio.wait_for(story, 60))


def increments(count):
    return [kv.Increment(f"key/{number}") for number in range(count)]


def values(server):
    return {entry.key: entry.value for entry in server.replica.store.range("key/").entries}


def test_each_write_has_its_own_revision_result_and_refusal():
    server = Server()
    a, refused, b, same = run(
        server.write([kv.Put("a", b"1"), kv.Put("a", cas=1), kv.Put("b", b"2"), kv.Get("a")])
    )

    assert server.sizes == [1, 4]
    assert (a.entry.value, b.entry.value, same.entry) == (b"1", b"2", a.entry)
    assert refused == kv.CasMismatch("a", 1, a.entry)
    assert a.entry.mod_revision < b.entry.mod_revision


def test_a_lone_write_is_sent_before_the_loop_runs():
    async def story():
        await server.backend.write(kv.Noop())
        sent = []
        server.client._local.submit = lambda _, data, *__: sent.append(data)
        write = server.client.begin_write(b"lone", bytes, batching=Batching.ANYWHERE)
        write.cancel()
        return sent

    server = Server()
    assert list(map(commands_in, run(story()))) == [[b"lone"]]


def test_a_burst_after_a_burst_is_one_entry_and_lone_writes_stay_alone():
    async def story():
        await server.write(increments(3))
        await asyncio.gather(*map(server.backend.write, increments(4)))
        await server.backend.write(kv.Noop())
        await asyncio.gather(*map(server.backend.write, increments(4)))

    server = Server()
    run(story())
    assert server.sizes == [1, 3, 4, 1, 1, 3]


def test_writes_that_wait_for_the_first_session_share_an_entry():
    async def story():
        await asyncio.gather(*map(server.backend.write, increments(10)))

    server = Server()
    run(story())
    assert server.sizes == [0, 10]


@pytest.mark.parametrize(
    ("command", "sizes"),
    [
        (kv.Txn(then=(kv.Txn(then=(kv.Delete("a"),)),)), [5]),
        (kv.DeleteRange("a"), [3, 2]),
        (kv.SessionClose("s"), [3, 2]),
        (kv.Txn(otherwise=(kv.Txn(then=(kv.DeleteRange("a"),)),)), [3, 2]),
        (kv.SessionRenew(("s",)), [2, 1, 2]),
        (kv.Put("large", bytes(5000)), [2, 1, 2]),
    ],
    ids=lambda value: type(value).__name__,
)
def test_some_commands_end_a_batch_or_go_alone_and_the_order_is_kept(command, sizes):
    server, commands = Server(), increments(4)
    commands.insert(2, command)
    run(server.write(commands))

    assert server.sizes[1:] == sizes
    sent = [each for entry in server.entries[1:] for each in commands_in(entry)]
    assert sent == list(map(kv.encode_command, commands))


@pytest.mark.parametrize(("size", "entry_max"), [(0, 1 << 22), (3000, 1 << 22), (900, 5000)])
def test_an_entry_is_bounded(size, entry_max):
    server = Server(entry_size_max=entry_max)
    results = run(server.write([kv.Put(f"key/{n}", bytes(size)) for n in range(600)]))

    assert [each.key for each in results] == [f"key/{n}" for n in range(600)]
    assert 1 < max(server.sizes) <= 256
    assert max(map(len, server.entries)) <= min(entry_max, BYTES_MAX + 100)


def test_batches_hold_no_more_writes_than_the_sessions_did(monkeypatch):
    async def story():
        server = Server()
        await server.backend.write(kv.Noop())
        held = []
        server._handle = lambda *arguments: held.append(arguments)
        writes = [asyncio.create_task(server.backend.write(each)) for each in increments(600)]
        for _ in range(5):
            await asyncio.sleep(0)
        in_flight = sum(len(commands_in(data)) for data, _ in held)
        del server._handle
        for data, reply in held:
            reply(server.apply(data))
        await asyncio.gather(*writes)
        return in_flight

    monkeypatch.setattr("shoal.runtime.node.client.client.SESSIONS_MAX", 1)
    assert 2 < run(story()) <= 1 + OUTSTANDING_MAX


def test_large_results_end_an_entry_early_and_the_rest_is_sent_again():
    server = Server()
    for key in "abc":
        server.replica.store.apply(kv.Put(f"large/{key}", bytes(400_000)))
    reads = [kv.Get("large/a")] * 4 + [kv.Range("large/")]
    results = run(server.write([*reads, *increments(2)]))

    assert [len(each.entry.value) for each in results[:4]] == [400_000] * 4
    assert type(results[4]) is shoal.ResponseTooLarge
    assert server.sizes == [1, 7, 4, 2]
    assert values(server) == {"key/0": b"1", "key/1": b"1"}


@pytest.mark.parametrize("was_applied", [False, True])
def test_a_retry_applies_each_write_once_and_leaves_out_a_cancelled_one(was_applied):
    async def story():
        large = [kv.Put(f"large/{n}", b"%d" % n * 3000) for n in range(2)]
        writes, request, reply = await server.hold([*increments(3), *large])
        if was_applied:
            server.apply(request)
            assert server.replica.sessions.retained_bytes < 1000
        for cancelled in (writes.pop(3), writes.pop(1)):
            cancelled.cancel()
        reply(DEPOSED)
        return await asyncio.gather(*writes)

    server = Server()
    first, third, large = run(story())

    assert (first.key, third.key, large.entry.value) == ("key/0", "key/2", b"1" * 3000)
    assert values(server) == {f"key/{n}": b"1" for n in ((0, 1, 2) if was_applied else (0, 2))}


def test_a_batch_ends_when_all_its_writes_are_cancelled():
    async def story():
        writes, request, _ = await server.hold(increments(3))
        for write in writes:
            write.cancel()
        await asyncio.wait(writes)
        await server.backend.write(kv.Noop())
        return server.apply(request)

    server = Server()
    assert run(story()) == Refused("the serial is out of order")
    assert not server.client._calls


def test_a_callback_may_cancel_a_later_write_of_its_batch():
    async def story():
        await server.backend.write(kv.Noop())
        writes = [
            server.client.begin_write(kv.encode_command(each), bytes, batching=Batching.ANYWHERE)
            for each in increments(4)
        ]
        writes[1].add_done_callback(lambda _: writes[2].cancel())
        await writes[3]
        return [write.cancelled() for write in writes]

    server = Server()
    assert run(story()) == [False, False, True, False]
    assert not server.client._calls


def test_each_write_has_its_own_deadline():
    async def story():
        await server.backend.write(kv.Noop())
        held = asyncio.Future()
        server.fate = lambda _, reply: held.set_result(reply)
        _, brief, long = (
            server.client.begin_write(kv.encode_command(each), plain, t, batching=Batching.ANYWHERE)
            for each, t in zip(increments(3), (30, 0.01, 30), strict=True)
        )
        reply = await held
        with pytest.raises(shoal.OutcomeUnknown, match="did not respond"):
            await brief
        reply(DEPOSED)
        await long

    server = Server()
    run(story())
    assert list(values(server)) == ["key/0", "key/2"]


def test_a_write_that_is_withdrawn_from_an_unsent_batch_is_known_not_to_be_applied():
    async def story():
        server.client._local.is_sent = lambda _: False
        writes, _, _ = await server.hold(increments(3))
        list(server.client._calls)[-2].fail("too late")
        return await asyncio.gather(*writes, return_exceptions=True)

    server = Server()
    assert list(map(type, run(story()))) == [kv.PutOk, kv.PutOk, shoal.NoAnswer]
    assert list(values(server)) == ["key/0", "key/1"]


@pytest.mark.parametrize(
    ("responses", "outcome"), [([Gone()], kv.PutOk), ([DEPOSED, Gone()], shoal.OutcomeUnknown)]
)
def test_a_batch_moves_to_a_new_session_only_if_it_cannot_have_been_applied(responses, outcome):
    def fate(_, reply):
        reply(remaining.pop(0))
        server.fate = fate if remaining else None

    server, remaining = Server(), list(responses)
    server.fate = fate
    results = run(server.write(increments(3)))

    assert list(map(type, results)) == [outcome] * 3
    assert len(set(map(id, results))) == 3


def test_the_outcome_is_unknown_if_the_cached_response_was_dropped():
    def fate(request, reply):
        server.apply(request)
        reply(DEPOSED)

    server = Server()
    server.replica.rules = evolve(server.replica.rules, response_bytes=20)
    server.fate = fate

    assert list(map(type, run(server.write(increments(3))))) == [shoal.OutcomeUnknown] * 3
    assert set(values(server).values()) == {b"1"}


def test_the_writes_of_a_refused_batch_are_sent_singly():
    server = Server()
    server.fate = lambda _, reply: reply(Refused("one of them is not allowed"))
    run(server.write(increments(3)))

    assert server.sizes == [1, 1, 1, 1]
    assert set(values(server).values()) == {b"1"}


@pytest.mark.parametrize(("stated", "sizes"), [(2, [1, 1, 1, 1]), (3, [1, 3, 1, 1, 1])])
def test_store_version_2_executes_no_batch(stated, sizes):
    server = Server(version=2)
    server.store_version = stated
    run(server.write(increments(3)))

    assert server.sizes == sizes
    assert values(server) == {f"key/{n}": b"1" for n in range(3)}


def test_closing_the_client_ends_every_write():
    async def story():
        writes, _, _ = await server.hold(increments(2))
        writes += [asyncio.create_task(server.backend.write(each)) for each in increments(2)]
        await asyncio.sleep(0)
        server.client.end("closed")
        return await asyncio.gather(*writes, return_exceptions=True)

    server = Server()
    assert list(map(type, run(story()))) == [shoal.OutcomeUnknown] * 2 + [shoal.NoAnswer] * 2
    assert not server.client._calls


PUT = kv.encode_command(kv.Put("key/0"))


@pytest.mark.parametrize(
    "payload",
    [
        b"\0",
        encode_batch([]),
        encode_batch([PUT] * 257),
        encode_batch([PUT, "text"]),
        encode_batch([PUT])[:-1],
        encode_batch([PUT]) + b"\0",
        encode_batch([encode_batch([PUT])]),
        b"\0" + b"\x91" * 100_000,
    ],
    ids=range(8),
)
def test_a_malformed_batch_is_an_unknown_command(payload):
    server = Server()
    server.apply(encode_request(Register()))
    response = server.apply(encode_request(Command(1, 1, 1, payload))).result

    assert type(kv.decode_result((decode_batch(response) or [response])[0])) is kv.Unsupported
    assert not values(server)


def test_a_step_of_applying_counts_the_commands_of_batches_that_change_nothing():
    replica, batch = replica_at(3), encode_batch([kv.encode_command(kv.Noop())] * 256)
    requests = [Register(), *(Command(1, serial, serial, batch) for serial in range(1, 21))]
    entries = Entries(1, ((1, 1),), tuple(request_entry(encode_request(it), 1) for it in requests))
    applier = steps.StepwiseApplier(replica, kv.Watches(replica.store))

    assert [replica.store.applied_index // steps.ENTRIES_MAX for _ in applier.apply(entries)] == [
        1,
        2,
    ]


def test_a_value_that_looks_like_a_batch_is_a_value():
    server, value = Server(), encode_batch([PUT])
    results = run(server.write([kv.Put("a", value), kv.Put("b", value)]))

    assert [each.entry.value for each in results] == [value] * 2
    assert not values(server)


@pytest.mark.parametrize(
    ("kind", "allowed"),
    [
        (EtcdReplica, b"\xc1Put\0\0"),
        (ConsulReplica, CALL + encode_call(Call("keys.delete", ("a", None), "", 0.0))),
    ],
)
def test_a_compatible_server_checks_every_command_of_a_batch(kind, allowed):
    def refusal(*commands):
        request = encode_request(Command(1, 1, 1, encode_batch(commands)))
        return kind().refuse(RequestKind.WRITE, request)

    assert refusal(allowed, b"", allowed) is None
    assert type(refusal(allowed, PUT)) is Refused


RANGE = {"request_delete_range": {"key": b"a", "range_end": b"b"}}


@pytest.mark.parametrize(
    ("method", "message", "expected"),
    [
        ("Put", pb.PutRequest(), "ANYWHERE"),
        ("DeleteRange", pb.DeleteRangeRequest(key=b"a"), "ANYWHERE"),
        ("LargeDeleteRange", pb.DeleteRangeRequest(key=b"a", range_end=b"b"), "LAST"),
        ("Txn", pb.TxnRequest(success=[{"request_delete_range": {"key": b"a"}}]), "ANYWHERE"),
        ("Txn", pb.TxnRequest(success=[{"request_txn": {"failure": [RANGE]}}]), "LAST"),
        ("Txn", pb.PutRequest(key=b"\xff"), "NEVER"),
        ("LeaseRevoke", pb.LeaseRevokeRequest(), "LAST"),
        ("Import", pb.PutRequest(), "NEVER"),
    ],
)
def test_where_an_etcd_request_may_stand(method, message, expected):
    assert etcd.batching_of(method, message.SerializeToString()).name == expected


@pytest.mark.parametrize(
    ("name", "operations", "expected"),
    [
        ("keys.put", None, "ANYWHERE"),
        ("keys.delete_tree", None, "LAST"),
        ("sessions.destroy", None, "LAST"),
        ("transactions.run", [["KV", {"Verb": "cas"}]], "ANYWHERE"),
        ("transactions.run", [["KV", {"Verb": "delete-tree"}]], "LAST"),
        ("transactions.run", [["Node", {"Verb": "delete"}]], "LAST"),
        ("tokens.establish", None, "NEVER"),
    ],
)
def test_where_a_consul_write_may_stand(name, operations, expected):
    assert consul.batching_of(Call(name, (operations,), "", 0.0)).name == expected
