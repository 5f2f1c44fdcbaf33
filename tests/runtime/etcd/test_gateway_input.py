"""What the JSON gateway accepts: strict values, several messages, WebSockets, and origins."""

import asyncio
import json

import aiohttp
import pytest

import shoal.etcd
from kvstore.dialects.etcd.messages import EtcdError
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.web.json_requests import parse, split_objects

pytestmark = pytest.mark.real_time

WATCHES = [json.dumps({"create_request": {"key": key}}) for key in ("YQ==", "Yg==")]


@pytest.mark.parametrize(
    "fields",
    [
        {"success": [{"request_put": {"key": "YQ==", "value": "hello, world!"}}]},
        {"success": [{"requestPut": {"key": "foo"}}]},
        {"success": [{"request_put": {"key": 1234}}]},
        {"compare": [{"key": "YQ==", "result": "not_equal"}]},
        {"compare": [{"key": "YQ==", "target": 9}]},
        {"compare": ["YQ=="]},
        [],
    ],
)
def test_a_value_that_would_be_misread_is_refused(fields):
    with pytest.raises(EtcdError):
        parse(json.dumps(fields), pb.TxnRequest)


def test_enum_numbers_wrapped_base64_and_unknown_fields_are_accepted():
    text = json.dumps({"key": "YWJj\nZA==\n", "result": 3, "target": "MOD", "other": 1})

    assert (
        parse(text, pb.Compare) == pb.Compare(key=b"abcd", result=3, target=2).SerializeToString()
    )


def split(chunks, size_max=100):
    async def produce():
        for chunk in chunks:
            yield chunk

    async def collect():
        return [text async for text in split_objects(produce(), size_max)]

    return asyncio.run(collect())


def test_a_body_is_split_into_its_objects_wherever_the_chunks_end():
    objects = [{"a": {"b": '}"\\'}}, {"é": "{"}]
    body = "\r\n".join(json.dumps(each, ensure_ascii=False) for each in objects).encode("utf-8-sig")

    for at in range(len(body)):
        assert list(map(json.loads, split([body[:at], body[at:]]))) == objects
    with pytest.raises(EtcdError, match="too large"):
        split([b'{"a": "', b"x" * 100])


async def metrics(session):
    return await (await session.get("/metrics")).text()


def with_session(flags, use):
    async def run(url):
        async with asyncio.timeout(20), aiohttp.ClientSession(url) as session:
            await use(session)

    with shoal.etcd.server(**flags) as etcd:
        asyncio.run(run(etcd.url))


@pytest.mark.slow
def test_one_request_or_websocket_carries_several_watches():
    async def use(session):
        async with session.post("/v3/watch", data="\n".join(WATCHES)) as response:
            for _ in WATCHES:
                assert json.loads(await response.content.readline())["result"]["created"]
        async with session.ws_connect("/v3/watch") as socket:
            for watch in WATCHES:
                await socket.send_str(watch)
                assert (await socket.receive_json())["result"]["created"]
            await session.post("/v3/kv/put", json={"key": "Yg=="})
            assert (await socket.receive_json())["result"]["watch_id"] == "1"
            await socket.send_str("{]}")
            assert (await socket.receive_json())["error"]["code"] == 3
        async with session.ws_connect("/v3/watch") as socket:
            await socket.send_str(WATCHES[0])
            await socket.receive_json()
        while "watcher_total 0" not in await metrics(session):  # noqa: ASYNC110 - another thread
            await asyncio.sleep(0.01)

    with_session({}, use)


@pytest.mark.slow
def test_only_listed_hosts_and_origins_are_served():
    async def use(session):
        async def status(**headers):
            response = await session.post("/v3/maintenance/status", headers=headers)
            return response.status, response.headers.get("Access-Control-Allow-Origin")

        assert await status() == (200, None)
        assert await status(Origin="https://ui.example") == (200, "https://ui.example")
        assert await status(Origin="https://other.example") == (403, None)
        assert await status(Host="other.example:2379") == (421, None)

    with_session({"cors": "https://ui.example", "host_whitelist": "127.0.0.1"}, use)
