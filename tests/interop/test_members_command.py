"""`shoal members` queries a real Serf agent without joining its pool."""

from __future__ import annotations

import base64

import pytest

from shoal.command.main import main
from tests.interop.conftest import StartAgent

pytestmark = pytest.mark.interop

KEY = bytes(range(32))


def test_listing_a_serf_cluster_does_not_join_it(
    agent: StartAgent, capsys: pytest.CaptureFixture[str]
) -> None:
    them = agent("them", "-tag", "role=web", key=KEY)
    place = "{}:{}".format(*them.address)

    for _ in range(2):
        assert main(["members", "--at", place, "--key", base64.b64encode(KEY).decode()]) == 0
        (row,) = capsys.readouterr().out.splitlines()[2:]
        assert row.split() == ["them", place, "alive", "role=web"]

    assert main(["members", "--at", place]) == 1
    assert "is not a member, or its cluster requires an encryption key" in capsys.readouterr().err
