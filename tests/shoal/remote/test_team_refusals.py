"""Each refusal of a team's call says what the team lacks."""

import re

import pytest

import kvstore as kv
import shoal
from shoal import txn
from shoal.drivers.http.wire.tokens import new_token
from tests.support.http_clients import on_loop
from tests.support.token_servers import Teams, secret

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

NAME = "billing/x"


async def enter(block):
    async with block:
        pass


READS = {
    "get": lambda store: store.get(NAME),
    "list": lambda store: store.list(NAME),
    "watch": lambda store: anext(aiter(store.watch(NAME))),
    "view": lambda store: enter(store.view(NAME)),
    "leader": lambda store: store.election(NAME).leader(),
    "size": lambda store: store.queue(NAME).size(),
}
ADDITIONS = {
    "put": lambda store: store.put(NAME, b""),
    "increment": lambda store: store.increment(NAME),
    "transact": lambda store: store.transact(txn.put(NAME, b""), txn.put(f"{NAME}2", b"")),
    "enqueue": lambda store: store.queue(NAME).put(b""),
    "register": lambda store: enter(store.register(NAME, b"")),
}
WRITES = ADDITIONS | {
    "delete": lambda store: store.delete(NAME),
    "lock": lambda store: enter(store.lock(NAME)),
    "lead": lambda store: enter(store.election(NAME).lead()),
    "semaphore": lambda store: enter(store.semaphore(NAME, 2)),
    "barrier": lambda store: store.barrier(NAME, 1).wait(),
    "take": lambda store: enter(store.queue(NAME).take()),
}


async def messages(store, calls, kind=shoal.StoreRefused):
    found = {}
    for name, call in calls.items():
        with pytest.raises(kind) as caught:
            await call(store)
        found[name] = str(caught.value)
    return found


@on_loop
@pytest.mark.parametrize(("calls", "level"), [(READS, "read"), (WRITES, "write")])
async def test_another_team_is_told_the_one_permission_that_it_lacks(calls, level):
    async with Teams() as servers:
        found = await messages(await servers.as_team("search"), calls)

    pattern = rf"key {level} on '{NAME}[^']*' is denied by the default, as no rule covers it"
    assert {name: text for name, text in found.items() if not re.fullmatch(pattern, text)} == {}


@on_loop
async def test_a_reader_is_told_that_it_may_not_write():
    async with Teams() as servers:
        found = await messages(await servers.as_team("reader"), WRITES)

    text = "access denied: the token 'reader' has no permission to write"
    assert found == dict.fromkeys(WRITES, text)


@on_loop
@pytest.mark.parametrize("ending", ["revoked", "expired"])
async def test_every_call_with_an_ended_token_says_so(ending):
    short = kv.SetToken(
        new_token("billing", secret("billing"), write="billing/"), kv.Milliseconds(1)
    )
    async with Teams() as servers:
        await (store := await servers.as_team("billing")).put(NAME, b"")
        await servers.submit(kv.DropToken("billing") if ending == "revoked" else short)
        while (await (await servers.peer("billing")).raw("lockout", b""))[0] == 200:
            pass

        found = await messages(store, READS | WRITES)

    text = "access denied: the token is unknown, revoked or expired"
    assert found == dict.fromkeys(READS | WRITES, text)


@on_loop
async def test_a_full_prefix_is_named_with_its_quota():
    async with Teams() as servers:
        await servers.submit(kv.SetQuota("billing/", 0))

        found = await messages(await servers.as_team("billing"), ADDITIONS, shoal.QuotaExceeded)

    assert [name for name, text in found.items() if not text.startswith("'billing/'")] == []
    assert [name for name, text in found.items() if "quota of 0" not in text] == []
