"""`Member.states`, in asyncio and in blocking code."""

import asyncio
import logging

import pytest

import memberlist
import shoal
from tests.support.ports import free_place

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

LOCAL = {"bind": "127.0.0.1:0", "profile": "local"}
KEY = bytes(range(16))
WAIT = 60


def test_members_see_changes_deletions_and_restarts():
    async def main():
        async with asyncio.timeout(WAIT), shoal.Member("a", key=KEY, **LOCAL) as a:
            events, plain = a.state_events(), a.events()
            usual = {"bind": free_place(), "key": KEY, "join": [a.address], "profile": "local"}
            async with shoal.Member("b", **usual) as b:
                await b.set_state("large", bytes(100_000))
                await b.set_state("small", b"1")
                seen = await a.states.wait_for(lambda states: "small" in states.get("b", ()))
                revision = a.states.revision
                await b.delete_state("large")
                assert await a.states.changed(after=revision) > revision
                assert dict(a.states) == {"b": {"small": b"1"}}
                assert seen["b"]["large"] == bytes(100_000)
                await b.close()

            # The new process never uses its state.
            async with shoal.Member("b", **usual):
                await a.states.wait_for(lambda states: not states)
        assert memberlist.MemberRestarted("b") in [event async for event in events]
        assert {type(event) async for event in plain} == {shoal.MembersChanged}

    asyncio.run(main())


def test_a_blocking_member_keeps_its_state_when_it_is_started_again():
    with shoal.sync.Member("a", **LOCAL) as a:
        b = shoal.sync.Member("b", join=[a.address], **LOCAL)
        states = b.states
        with b:
            b.set_state("k", b"v")
            assert states["b"] == {"k": b"v"}
            with pytest.raises(TimeoutError):
                states.wait_for(lambda _: False, timeout=0.05)
            with pytest.raises(TimeoutError):
                states.changed(after=states.revision, timeout=0)
        assert list(states.items()) == [("b", {"k": b"v"})]

        with b:
            b.set_state("other", b"w")
            expected = {"b": {"k": b"v", "other": b"w"}}
            assert a.states.wait_for(lambda states: states == expected, timeout=WAIT) == expected


def test_a_waiter_is_told_when_the_member_stops():
    async def main():
        async with shoal.Member("a", **LOCAL) as a:
            waiter = asyncio.create_task(a.states.wait_for(lambda _: False))
            await asyncio.sleep(0)
        with pytest.raises(shoal.NotRunning):
            await waiter

    asyncio.run(main())


def test_limits_are_refused_locally_and_logged_for_peers(tmp_path, caplog):
    small = memberlist.Config.local(state_size_max=100)

    async def main():
        async with (
            asyncio.timeout(WAIT),
            shoal.Node("a", directory=tmp_path, bind="127.0.0.1:0", profile=small) as a,
            shoal.Member("b", join=[a.address], **LOCAL) as b,
        ):
            with pytest.raises(shoal.Refused, match="state_size_max"):
                await a.set_state("k", bytes(100))
            await b.set_state("k", bytes(100))
            while "the state of b is not updated" not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            assert not a.states

    with caplog.at_level(logging.WARNING):
        asyncio.run(main())
