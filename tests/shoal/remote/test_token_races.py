"""Administrators that work at once, are paused or lose a reply."""

import asyncio

import pytest

import kvstore as kv
import shoal
from shoal.coordination.errors import NoAnswer
from shoal.drivers.http.wire.tokens import BARRED, new_token
from shoal.remote import token_admin
from tests.support.http_clients import on_loop
from tests.support.store_clients import until
from tests.support.token_servers import Teams, secret

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture(autouse=True)
def _endless_patience(monkeypatch):
    patience(monkeypatch, 9999)


def patience(monkeypatch, seconds):
    for name in "REVOKE_PATIENCE", "SET_PATIENCE":
        monkeypatch.setattr(token_admin, name, seconds)


def declare(store, name="billing", hush=None, ttl=None, *, first=False, **rights):
    """Do what `shoal token set` does."""
    token = new_token(name, hush or "", **rights or {"write": "audit/"})
    return store._backend.token_admin().set(token, hush, first=first, ttl=ttl)


def intercept(store, kind, replacement):
    """Let `replacement(send)` stand for a client's next write of this kind."""
    backend = store._backend

    async def write(command, real=backend.write, **options):
        if not isinstance(command, kind):
            return await real(command, **options)
        del backend.write
        return await replacement(lambda: real(command, **options))

    backend.write = write


async def paused(store, work, kind=kv.SetToken):
    """Run `work` until it is about to write, and return a function that lets it finish."""
    has_paused, may_continue = asyncio.Event(), asyncio.Event()

    async def pause(send):
        has_paused.set()
        await may_continue.wait()
        return await send()

    def finish():
        may_continue.set()
        return task

    intercept(store, kind, pause)
    task = asyncio.create_task(work)
    await has_paused.wait()
    return finish


def waits(store):
    """Return a list that grows when the client waits for another."""
    backend, calls = store._backend, []
    real = backend.wait_for_change
    backend.wait_for_change = lambda *arguments: calls.append(1) or real(*arguments)
    return calls


async def lose_reply(send):
    await send()
    raise shoal.OutcomeUnknown


async def lose_request(_):
    raise shoal.OutcomeUnknown


async def two(servers, name="admin"):
    return await servers.as_team(name), await servers.as_team(name)


def remains(servers):
    """Return the announcements, and the tokens that bar a secret."""

    def find(store):
        return [*store.range("\0").keys, *(it for it in store.acl.tokens if it.startswith(BARRED))]

    return servers.inspect(find)


async def works(servers, hush):
    try:
        await servers.store(token=hush)
    except shoal.StoreRefused:
        return False
    return True


@on_loop
@pytest.mark.parametrize("hush", [None, secret("billing")])
async def test_a_paused_change_cannot_undo_a_revocation(monkeypatch, hush):
    patience(monkeypatch, 0.01)
    async with Teams() as servers:
        one, other = await two(servers)
        finish = await paused(one, declare(one, hush=hush))

        assert await other.revoke_token("billing")

        with pytest.raises(shoal.StoreRefused, match="barred") as caught:
            await finish()
        assert not await works(servers, secret("billing"))
        assert [*await other.tokens()] == ["admin", "reader", "search"]
        (bar,) = await remains(servers)
        assert f"`shoal token revoke {bar}`" in str(caught.value)
        assert await other.revoke_token(bar)
        await declare(one, hush=secret("billing"))
        assert await works(servers, secret("billing"))


@on_loop
async def test_a_revocation_acts_at_once_and_outlasts_a_change_that_is_under_way():
    async with Teams() as servers:
        one, other = await two(servers)
        finish, waiting = await paused(one, declare(one)), waits(other)
        revoking = asyncio.create_task(other.revoke_token("billing"))
        await until(lambda: waiting)
        assert not await works(servers, secret("billing"))

        await finish()

        assert await revoking
        assert not await works(servers, secret("billing"))
        assert await remains(servers) == []


@on_loop
async def test_a_write_just_before_the_bar_is_dropped_again(monkeypatch):
    patience(monkeypatch, 0.01)
    async with Teams() as servers:
        one, other = await two(servers)
        finish_change = await paused(one, declare(one))
        finish_revocation = await paused(other, other.revoke_token("billing"))
        await finish_change()

        assert await finish_revocation()
        assert not await works(servers, secret("billing"))


@on_loop
async def test_a_repeated_revocation_finishes_an_interrupted_one(monkeypatch):
    patience(monkeypatch, 0.01)
    async with Teams() as servers:
        one, other = await two(servers)
        finish = await paused(one, declare(one))
        await servers.submit(kv.DropToken("billing"))

        assert not await other.revoke_token("billing")

        with pytest.raises(shoal.StoreRefused, match="barred"):
            await finish()


@on_loop
@pytest.mark.parametrize("is_created_again", [False, True])
async def test_a_change_that_has_not_announced_itself_notices_the_revocation(is_created_again):
    async with Teams() as servers:
        one, other = await two(servers)
        finish = await paused(one, declare(one, hush=secret("billing")), kv.Txn)
        assert await other.revoke_token("billing")
        if is_created_again:
            await other.create_token("billing")

        with pytest.raises(shoal.StoreRefused, match="just been revoked"):
            await finish()
        assert await remains(servers) == []


@on_loop
async def test_a_revocation_spares_the_next_token_of_that_name():
    async def drop_and_create(send):
        result = await send()
        created.append(await other.create_token("billing"))
        return result

    async with Teams() as servers:
        (one, other), created = await two(servers), []
        intercept(one, kv.DropToken, drop_and_create)

        assert await one.revoke_token("billing")
        assert await works(servers, *created)


@on_loop
async def test_no_lock_quota_or_other_tokens_change_delays_a_revocation():
    async with Teams() as servers:
        one, other = await two(servers)
        finish = await paused(one, declare(one, "search"))
        await other.put("full", b"")
        for prefix in "", "\0":
            assert await servers.submit(kv.SetQuota(prefix, max_keys=1))

        assert await other.revoke_token("billing")

        with pytest.raises(shoal.QuotaExceeded):  # It could not announce itself.
            await declare(other, "reader")
        await finish()


@on_loop
@pytest.mark.parametrize("teams", [{}, {"admin": {"admin": True}}])
async def test_of_simultaneous_creations_one_succeeds(monkeypatch, teams):
    patience(monkeypatch, 9999 if teams else 0.3)
    async with Teams(teams=teams) as servers:
        stores = await two(servers, "admin" if teams else None)
        calls = (it.create_token("new", admin=True, first=True) for it in stores * 2)

        results = await asyncio.gather(*calls, return_exceptions=True)

        (created,) = (it for it in results if not isinstance(it, shoal.StoreRefused))
        assert await works(servers, created)
        assert not teams or await remains(servers) == []


@on_loop
async def test_a_paused_creation_cannot_replace_the_secret_of_a_later_one(monkeypatch):
    patience(monkeypatch, 0.01)
    async with Teams() as servers:
        one, other = await two(servers)
        finish = await paused(one, one.create_token("new"))

        created = await other.create_token("new")

        with pytest.raises(shoal.StoreRefused, match="barred"):
            await finish()
        assert await works(servers, created)


@on_loop
async def test_a_change_that_overtakes_a_paused_one_knows_it(monkeypatch):
    patience(monkeypatch, 0.05)
    async with Teams() as servers:
        slow, other = await servers.as_team("admin"), await servers.as_team("admin")
        finish, admin = await paused(slow, declare(slow)), other._backend.token_admin()

        for prefix, is_warned in ("one/", True), ("two/", False):
            await admin.set(new_token("billing", "", write=prefix), None, first=False)
            assert admin.has_overtaken is is_warned
        await finish()


@on_loop
async def test_a_change_keeps_the_expiry_that_an_earlier_one_sets():
    async with Teams() as servers:
        one, other = await two(servers)
        finish, waiting = await paused(one, declare(one, ttl=kv.seconds(99))), waits(other)
        later = asyncio.create_task(declare(other, read="a/"))
        await until(lambda: waiting)

        await asyncio.gather(finish(), later)

        token = (await one.tokens())["billing"]
        assert (token.rules[0].label, token.expires is None) == ("a/", False)


@on_loop
@pytest.mark.parametrize("name", ["billing", "new"])
async def test_a_failed_declaration_can_be_repeated_and_delays_only_one_change(monkeypatch, name):
    patience(monkeypatch, 0.01)
    async with Teams() as servers:
        store = await servers.as_team("admin")
        intercept(store, kv.SetToken, lose_request)
        with pytest.raises(shoal.OutcomeUnknown):
            await declare(store, name, secret(name), kv.seconds(99))
        await declare(store, name, secret(name))
        patience(monkeypatch, 9999)

        await declare(store, name, read="a/")

        assert await works(servers, secret(name))
        assert await store.revoke_token(name)
        assert [it.startswith(BARRED) for it in await remains(servers)] == [True]


@on_loop
@pytest.mark.parametrize("teams", [{}, {"admin": {"admin": True}}])
async def test_a_lost_reply_loses_no_secret(monkeypatch, teams):
    patience(monkeypatch, 0.01)
    async with Teams(teams=teams) as servers:
        store = await servers.as_team("admin" if teams else None)
        intercept(store, kv.SetToken, lose_request)
        with pytest.raises(shoal.OutcomeUnknown):
            await store.create_token("new", admin=True, first=True)
        intercept(store, kv.SetToken, lose_reply)

        assert await works(servers, await store.create_token("other", admin=True, first=True))


@on_loop
async def test_a_lost_reply_is_settled_by_the_list():
    async with Teams() as servers:
        store = await servers.as_team("admin")
        intercept(store, kv.SetToken, lose_reply)
        await declare(store, "reader", ttl=kv.seconds(99))
        intercept(store, kv.SetToken, lose_request)
        with pytest.raises(shoal.OutcomeUnknown):
            await declare(store, "search", ttl=kv.seconds(99), write="search/")
        intercept(store, kv.DropToken, lose_request)
        with pytest.raises(shoal.OutcomeUnknown):
            await store.revoke_token("billing")
        intercept(store, kv.DropToken, lose_reply)
        assert await store.revoke_token("billing")
        intercept(store, kv.Delete, lose_request)
        assert await works(servers, await store.create_token("new"))


@on_loop
async def test_a_first_token_that_is_replaced_at_once_is_not_returned():
    async def replace(send):
        result = await send()
        await servers.grant("admin", admin=True)
        return result

    async with Teams(teams={}) as servers:
        intercept(store := await servers.store(), kv.SetToken, replace)

        with pytest.raises(shoal.StoreRefused, match="exists"):
            await store.create_token("admin", admin=True, first=True)


@on_loop
async def test_an_acknowledged_first_token_is_returned_even_if_it_cannot_be_verified():
    async def ask(hush, *rest):
        if hush:
            raise NoAnswer("the server has stopped", sent=False)
        return await real(hush, *rest)

    async with Teams(teams={}) as servers:
        store = await servers.store()
        real, store._backend._tokens = store._backend._tokens, ask

        assert await works(servers, await store.create_token("admin", admin=True, first=True))


@on_loop
async def test_a_token_that_may_only_administer_tokens_still_creates_and_revokes():
    async with Teams() as servers:
        rules = kv.parse_rules('acl = "write"')
        await servers.submit(kv.SetToken(kv.Token("issuer", secret("issuer"), rules=rules)))
        store = await servers.as_team("issuer")

        assert await works(servers, await store.create_token("new"))
        with pytest.raises(shoal.StoreRefused, match="denied"):
            await declare(store, "new")
        assert await store.revoke_token("new")
