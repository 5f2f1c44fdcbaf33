"""The guide's extension that uses the store."""

import re

import pytest

import kvstore as kv
import shoal
from raft.statemachine import Extended, for_extension
from tests.manual import blocks, page
from tests.support.raft_drivers import Servers, virtual

GUIDE = "../kvstore/README.md"


@pytest.mark.slow
def test_the_example_prints_its_output(capsys):
    [script] = [each for each in blocks(GUIDE, "python") if "asyncio.run" in each]
    exec(script, {})

    assert [capsys.readouterr().out] == blocks(GUIDE, "text")


@pytest.mark.slow
@virtual
async def test_a_locks_token_is_the_lock_revision_of_its_name(cluster):
    def token(replica):
        return getattr(replica.store.get("desk"), "lock_revision", 0)

    async with Servers(kv.Replica) as servers:
        await servers.form()
        async with shoal.DriverCoordinator(servers["a"]) as store:
            async with store.lock("desk") as hold:
                assert await servers["b"].read(token) == hold.fencing > 0
            assert await servers["b"].read(token) == 0


def test_an_early_request_has_the_documented_result():
    expected = eval(re.search(r"its result equals `(.*?)`", page("reference/kvstore.md"))[1])
    both = Extended(kv.Replica(), kv.Replica(), from_version=2)

    assert both.apply(1, for_extension(b"x"), 1) == both.query(for_extension(b""), 1) == expected
