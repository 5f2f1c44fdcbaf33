"""`execute` refuses a command that would lock the store's administrators out."""

import pytest

import kvstore as kv
import shoal
from tests.support.driver_recipes import Rig, errors, run_virtually
from tests.support.http_clients import on_loop
from tests.support.store_clients import Servers

pytestmark = pytest.mark.real_time
DENY, ALLOW = (kv.Configure(kv.Config(acl=mode)) for mode in (kv.AclMode.DENY, kv.AclMode.ALLOW))


def manager(accessor):
    return kv.SetToken(kv.Token(accessor, management=True))


async def deny_needs_a_token(store):
    with pytest.raises(shoal.StoreRefused, match="first create one"):
        await store.execute(DENY)
    await store.put("open", b"")

    assert await store.execute(manager("root"))
    assert await store.execute(DENY)
    assert (await store.read(kv.Get("open"))).code == "denied"


async def the_last_administrator_stays(store):
    for command in manager("root"), manager("next"), DENY:
        assert await store.execute(command)

    assert await store.execute(kv.DropToken("root"), actor="root")
    for command in kv.DropToken("next"), kv.SetToken(kv.Token("next")):
        with pytest.raises(shoal.StoreRefused, match="first create another"):
            await store.execute(command, actor="next")
    assert await store.execute(manager("root"), actor="next")


async def concurrent_removals_leave_one(store):
    for command in manager("a"), manager("b"), DENY:
        assert await store.execute(command)

    found = await errors(*(store.execute(kv.DropToken(it), actor=it) for it in "ab"))

    assert set(found) == {kv.Ok, shoal.StoreRefused}


async def a_large_policy_is_checked(store):
    rules = tuple(kv.Rule("key", f"{number:100}") for number in range(1000))
    admin = kv.SetPolicy(kv.Policy("admin", rules + kv.parse_rules('acl = "write"')))
    for command in admin, kv.SetToken(kv.Token("root", policies=("admin",))), DENY:
        assert await store.execute(command)

    assert await store.execute(admin, actor="root")
    with pytest.raises(shoal.StoreRefused, match="first create another"):
        await store.execute(kv.SetPolicy(kv.Policy("admin", rules)), actor="root")


async def an_anonymous_configuration_needs_opens(store):
    assert await store.execute(ALLOW)

    assert (await store.execute(kv.Configure(kv.Config()))).code == "denied"
    assert await store.execute(kv.Configure(kv.Config(), opens=True))


SCENARIOS = [
    deny_needs_a_token,
    the_last_administrator_stays,
    concurrent_removals_leave_one,
    a_large_policy_is_checked,
    an_anonymous_configuration_needs_opens,
]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_on_a_driver(scenario):
    async def main():
        async with Rig() as rig, shoal.DriverCoordinator(rig.servers["a"]) as store:
            await scenario(store)

    run_virtually(main)


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS)
@on_loop
async def test_over_https(scenario):
    async with Servers(require_token=False) as servers:
        await scenario(await servers.store())
