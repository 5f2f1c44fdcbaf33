"""A call that waits for a long time logs the reason."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

import shoal
from tests.support.nodes import node, play, where

pytestmark = pytest.mark.real_time


@pytest.mark.slow
def test_a_call_reports_that_no_server_is_known(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("shoal.runtime.node.client.client.TOLD_AFTER", 0.05)

    async def story() -> None:
        async with node("web", timeout=0.5) as one:
            with pytest.raises(shoal.NoAnswer):
                await one.get("config")

    with caplog.at_level("WARNING", logger="shoal"):
        play(story)
    assert caplog.messages == ["web: a call is waiting for the store: no server is known"]


@pytest.mark.slow
def test_waiting_for_a_lock_or_for_members_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def story() -> None:
        one = node("n1", tmp_path)
        async with one, node("web", join=[where(one)]) as web, one.lock("job"):
            for waiting in (hold(web), web.wait_for(3)):
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.5):
                        await waiting

    async def hold(web: shoal.Node) -> None:
        async with web.lock("job"):
            raise AssertionError("it is held")

    with caplog.at_level("INFO", logger="shoal"):
        play(story)
    waits = [line for line in caplog.messages if "wait" in line]
    assert waits == [
        "web: waiting for the lock 'job'",
        "web: waiting for 3 members; current members: n1, web",
    ]
