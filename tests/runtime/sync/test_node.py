"""The blocking `Node` API, tested on a real server."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import shoal
from shoal.sync import Node, timeout
from tests.support.nodes import CONSENSUS, LIMITS, QUICK, TIMEOUT

pytestmark = pytest.mark.real_time


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with (
        timeout(TIMEOUT),
        Node(
            "n1",
            directory=tmp_path,
            bind="127.0.0.1:0",
            profile=QUICK,
            limits=LIMITS,
            consensus=CONSENSUS,
        ) as one,
    ):
        yield one


@pytest.mark.slow
def test_blocking_put_get_and_watch_work(node: Node) -> None:
    entry = node.put("config/a", b"1")
    changes = node.watch_all("config/")
    assert next(changes).entry == entry

    node.delete("config/a")

    assert next(changes).kind == "delete"
    assert node.get("config/a") is None


@pytest.mark.slow
def test_a_watch_times_out_and_can_be_resumed(node: Node) -> None:
    changes = node.watch("quiet")
    with timeout(0.2), pytest.raises(TimeoutError):
        next(changes)

    node.put("quiet", b"no more")

    assert next(changes).key == "quiet"


@pytest.mark.slow
def test_exiting_a_block_raises_if_its_lock_was_lost(node: Node) -> None:
    with (  # noqa: PT012
        pytest.raises(shoal.LockLost, match="another client has revoked it"),
        node.lock("job", ttl=3.0) as lock,
    ):
        assert lock.is_held
        node.lock("job").revoke()
        while lock.is_held:
            time.sleep(0.01)

    with node.lock("job") as later:
        assert later.fencing > lock.fencing
