"""Agents rejoin a mixed pool from a snapshot written by either Serf or Shoal."""

from __future__ import annotations

import pytest

from tests.interop.agents import TIMEOUT, text, until
from tests.interop.mixed import KINDS, lines, output, recorder
from tests.interop.pools import Pool
from tests.interop.rpc_client import RpcClient
from tests.support.ports import free_address

pytestmark = pytest.mark.interop


@pytest.mark.parametrize("first", KINDS)
@pytest.mark.parametrize("then", KINDS)
def test_a_crashed_agent_recovers_from_its_snapshot(empty: Pool, first: str, then: str) -> None:
    """Whoever wrote the file: ours recovers from theirs, and theirs from ours."""
    empty.fill()
    address, file = free_address(), empty.directory / "snapshot"
    script, out = recorder(empty.directory, "crasher")
    options = (f"-snapshot={file}", f"-event-handler=user={script}", "-replay")
    seed = f"-join={text(empty['us-1'].address)}"
    empty.start("crasher", *options, seed, kind=KINDS[first], address=address)
    empty.agree()
    client = RpcClient(empty["them-1"].rpc)

    def received(*expected: str) -> bool:
        assert [line.split()[1] for line in lines(out)] == [*expected]
        return True

    client.fire("before")
    until(lambda: received("before"))
    # Theirs keeps what it has to write until there is more to be written.
    ping = ("query", "-node=crasher", "-timeout=500ms", "ping")
    until(lambda: empty["us-1"].cli(*ping) and "event-clock: 1\n" in file.read_text())
    empty["crasher"].kill()
    empty.agree("crasher", status="failed")
    client.fire("meanwhile")

    empty.start("crasher", *options, kind=KINDS[then], address=address)

    empty.agree()
    # An event by gossip may overtake one that comes with the state of another member.
    until(lambda: received("before", "meanwhile"))
    client.fire("after")
    client.close()
    until(lambda: received("before", "meanwhile", "after"))


@pytest.mark.parametrize("first", KINDS)
@pytest.mark.parametrize("then", KINDS)
def test_a_member_that_left_does_not_rejoin_automatically(
    empty: Pool, first: str, then: str
) -> None:
    one = empty.start("them-1")
    address, file = free_address(), empty.directory / "snapshot"
    flags = (f"-snapshot={file}",)
    seed = f"-join={text(one.address)}"
    leaver = empty.start("leaver", *flags, seed, kind=KINDS[first], address=address)
    empty.agree()
    output(leaver.cli("leave"))
    leaver.process.wait(TIMEOUT)

    again = empty.start("leaver", *flags, kind=KINDS[then], address=address)
    stayed = set(again.members())
    again.kill()
    back = empty.start("leaver", *flags, "-rejoin", kind=KINDS[then], address=address)

    assert stayed == {"leaver"}
    until(lambda: back.status("them-1") == "alive")
