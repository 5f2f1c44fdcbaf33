"""The program of `docs/operations/rare-recoveries.md` that adds a token to a backup."""

import asyncio
from contextlib import chdir

import pytest

import kvstore as kv
from raft.statemachine import Extended, for_extension
from tests.support.driver_recipes import Rig, run_virtually
from tests.support.guide_service import block

pytestmark = [pytest.mark.slow, pytest.mark.real_time]
PROGRAM = block("operations/rare-recoveries.md", "switch_off")


def extended(replica=None):
    return Extended(replica or kv.Replica(), kv.Replica())


@pytest.mark.parametrize("make", [kv.Replica, extended])
def test_a_locked_store_is_restored_with_a_new_token(make, tmp_path):
    denying = kv.Config(acl=kv.AclMode.DENY, feature_level=5, value_size_max=99)
    own_put, own_get = (for_extension(kv.encode_command(it("own"))) for it in (kv.Put, kv.Get))
    revisions = []

    async def lock_out():
        async with Rig(make) as rig, rig.connect() as store:
            server = rig.servers["a"]
            revisions.append((await store.execute(kv.Put("flag", b"on"))).entry.mod_revision)
            await server.submit(own_put)
            root = kv.Token("root", management=True)
            for command in kv.SetToken(root, ttl=kv.seconds(10)), kv.Configure(denying):
                assert kv.decode_result(await server.submit(kv.encode_command(command)))
            await asyncio.sleep(15)
            assert not await store.execute(kv.SetToken(root), actor="root")
            (tmp_path / "backup").write_bytes(await server.backup())

    async def restore():
        backup = (tmp_path / "unlocked").read_bytes
        async with Rig(make, backup=backup) as rig, rig.connect("root") as store:
            assert (await store.get("flag")).value == b"on"
            assert (await store.read(kv.Get("flag"))).code == "denied"
            assert await store.execute(kv.SetToken(kv.Token("reader")), actor="root")
            async with store.lock("job") as hold:
                assert hold.fencing > revisions[0]
            await asyncio.sleep(30)  # The servers compare their digests.
            for server in rig.servers.values():
                assert not server.status().problems
                assert await server.read(lambda it: it.store.config) == denying
            assert bool(kv.decode_result(await server.query(own_get))) is (make is extended)

    run_virtually(lock_out)
    application = "extended(replica)" if make is extended else "replica"
    with chdir(tmp_path):
        exec(PROGRAM.replace("Driver(replica", f"Driver({application}"), {"extended": extended})
    run_virtually(restore)
