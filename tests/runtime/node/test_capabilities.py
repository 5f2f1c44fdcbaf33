"""Clients and servers state their capabilities, and send nothing that the other side lacks."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from enum import IntEnum

import msgpack
import pytest

import shoal
from kvstore import Malformed, NotFound, Put, TxnError, TxnFailed
from kvstore.codec import result_forms
from kvstore.codec.codec import decode_result, encode_command, encode_result
from kvstore.codec.wire import TEXT, Field, Form
from kvstore.commands import Txn
from raft.sessions import ClientSession, Register, encode_request
from shoal.node.admin.messages import LEADER, HoldVersions
from shoal.node.client.connection import ClientConnection
from shoal.node.server import server
from shoal.node.state import replica
from shoal.node.state.versions import VERSIONS
from shoal.node.wire import messages
from shoal.node.wire.capabilities import (
    OWN,
    UNSTATED,
    decode_capabilities,
    encode_capabilities,
    encode_greeting,
)
from shoal.node.wire.connection import FramedConnection
from shoal.node.wire.framing import WireError
from shoal.node.wire.messages import Hello, RequestKind, encode_hello
from shoal.node.wire.responses import Done, Refused
from shoal.node.wire.results import for_level, read_result
from tests.support.nodes import node, play, where

HELLO = Hello("client", "tester")
Later = IntEnum("Later", {"ECHO": max(RequestKind) + 1})


def store_of(server):
    return server.machine.servers[server.machine.store.raft.id].address


@asynccontextmanager
async def connection(address, greeting):
    channel = ClientConnection(greeting, address, lambda: None)
    channel.open()
    try:
        yield channel
    finally:
        channel.close()


def test_a_statement_may_have_unknown_keys_and_lack_known_ones():
    stated = decode_capabilities(msgpack.packb({"feature_level": 9, "colour": ["red"]}))

    assert stated == UNSTATED._replace(feature_level=9)


@pytest.mark.parametrize(
    "fields", [[], {"requests": 1}, {"cluster": b""}, {1: 2}, {"cluster": "x" * 5000}]
)
def test_a_malformed_statement_is_a_protocol_error(fields):
    with pytest.raises(WireError, match="capabilities"):
        decode_capabilities(msgpack.packb(fields))


def test_a_server_states_its_version_and_cluster_to_a_client_that_states_its_own(tmp_path):
    async def story():
        async with (
            node("n1", tmp_path) as one,
            connection(store_of(one), encode_greeting(HELLO)) as new,
            connection(store_of(one), encode_hello(HELLO)) as old,
        ):
            await one.put("a", b"1")
            for each in (new, old):
                assert await each.request(RequestKind.PING, b"") == Done(b"")
            cluster = one._core.machine.cluster
            assert new.server == OWN._replace(store_version=max(VERSIONS), cluster=cluster)
            assert old.server is None

    play(story)


def test_a_client_learns_of_an_activation_without_asking(tmp_path, monkeypatch):
    async def story():
        with monkeypatch.context() as patch:
            patch.delitem(VERSIONS, 3)
            async with node("n1", tmp_path) as one:
                await one._backend.administer(
                    lambda admin: admin.call(LEADER, HoldVersions(True), type(None))
                )
        async with node("n1", tmp_path) as one, shoal.connect(f"shoal://{where(one)}") as client:
            await one.put("a", b"1")
            assert not await client._backend.has_store_version(3)
            await one._backend.administer(
                lambda admin: admin.call(LEADER, HoldVersions(False), type(None))
            )
            async with asyncio.timeout(30):
                while not await client._backend.has_store_version(3):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            assert await one._backend.has_store_version(3)

    play(story)


def test_a_server_publishes_what_0_5_0_needs_to_use_version_3():
    assert replica.Replica().supported["store.complete"] == (1, 1)
    assert msgpack.unpackb(encode_capabilities(OWN))["has_batches"] is True


def test_a_new_kind_of_request_reaches_its_handler(tmp_path, monkeypatch):
    monkeypatch.setattr(messages, "_LAST_KIND", Later.ECHO)
    monkeypatch.setattr(server, "OWN", OWN._replace(requests=(*OWN.requests, int(Later.ECHO))))

    async def echo(data):
        return Done(data)

    async def story():
        async with node("n1", tmp_path) as one:
            await one.put("a", b"1")
            one._core.server.service.handlers[Later.ECHO] = echo
            async with connection(store_of(one), encode_greeting(HELLO)) as channel:
                assert await channel.request(Later.ECHO, b"hello") == Done(b"hello")

    play(story)


def test_a_new_kind_of_request_is_not_sent_to_a_server_that_states_nothing():
    kinds = []

    class Released(FramedConnection):
        def received(self, body):
            if body[0] <= Later.ECHO:  # not the handshake
                kinds.append(body[0])
                self.write(messages.encode_reply(int.from_bytes(body[1:9]), Done(b"")))

    async def story():
        async with (
            await asyncio.get_running_loop().create_server(Released, "127.0.0.1") as listener,
            connection(listener.sockets[0].getsockname(), encode_greeting(HELLO)) as channel,
        ):
            assert not channel.cancel(channel.submit(Later.ECHO, b"", pytest.fail))
            for _ in ("before the reply to the statement", "after it"):
                answer = await channel.request(Later.ECHO, b"")
                assert answer == Refused(
                    "the server's release lacks the request ECHO: upgrade the server"
                )
            await channel.request(RequestKind.READ, b"")
            assert (channel.server, kinds) == (UNSTATED, [RequestKind.PING, RequestKind.READ])

    play(story)


@pytest.fixture
def not_found_is_new(monkeypatch):
    form = Form(NotFound, [Field("key", TEXT)], since=OWN.feature_level)
    monkeypatch.setitem(result_forms.RESULTS, NotFound, (67, form))


@pytest.mark.usefixtures("not_found_is_new")
def test_an_older_client_gets_only_refusals_that_it_knows(tmp_path):
    substitute = Malformed("command", f"was refused: {NotFound('a')}")
    read = encode_command(Txn(then=(Put("a", keep_value=True),)))

    async def story():
        async with node("n1", tmp_path) as one:
            await one.put("b", b"1")
            for greeting, known in ((encode_hello, substitute), (encode_greeting, NotFound("a"))):
                async with connection(store_of(one), greeting(HELLO)) as channel:
                    opened = await channel.request(RequestKind.WRITE, encode_request(Register()))
                    _, request = ClientSession(opened.session).command(read)
                    answer = await channel.request(RequestKind.WRITE, request)
                    assert decode_result(answer.result) == TxnFailed(
                        (TxnError(("then", 0), known),)
                    )

    play(story)
    assert decode_result(for_level(encode_result(NotFound("a")), 3)) == substitute


@pytest.mark.parametrize("response", [b"", b"\x92\x01\x13", b"\x92\x01\x78", b"\xc1obj", b"\x00"])
def test_other_responses_reach_an_older_client_unchanged(response):
    assert for_level(response, 3) == response


@pytest.mark.parametrize(
    ("fields", "is_write", "error"),
    [
        ((1, 120, "key"), True, shoal.StoreRefused),
        ((1, 200), True, shoal.StoreRefused),
        ((1, 67, "key", "a new field"), True, shoal.StoreRefused),
        ((1, 63), False, shoal.StoreRefused),
        ((1, 63), True, shoal.OutcomeUnknown),
        ((2, 120), True, shoal.OutcomeUnknown),
    ],
)
def test_an_unknown_result_raises_an_error_that_says_whether_it_had_an_effect(
    fields, is_write, error
):
    with pytest.raises(error, match="upgrade the client"):
        read_result(msgpack.packb(fields), is_write=is_write)
