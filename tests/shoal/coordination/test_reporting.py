"""What operators see of locks and elections: logs, metrics and `shoal kv holders`."""

import logging
import subprocess
import sys

import pytest

import shoal.sync
from shoal.base.net.addresses import format_address

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with shoal.sync.Node("n1", directory=tmp_path_factory.mktemp("n1"), bind="127.0.0.1:0") as node:
        yield node


def test_leadership_and_losses_are_logged_and_counted(node, caplog):
    caplog.set_level(logging.INFO, "shoal.node")
    with node.election("boss", ttl=60).lead():
        pass
    for lock, prefix in (
        (node.election("boss").lead(), "\0shoal/election/"),
        (node.lock("a"), "\0shoal/lock/"),
    ):
        lock.acquire()
        node.delete_all(prefix)
        assert lock.wait_lost(60)
        with pytest.raises(shoal.LockLost):
            lock.release()

    lines = [(it.levelname, it.message) for it in caplog.records if "'" in it.message]
    assert [(level, text[4:].partition(" '")[0]) for level, text in lines] == [
        ("INFO", "became the leader of the election"),
        ("INFO", "gave up the leadership of the election"),
        ("INFO", "became the leader of the election"),
        ("WARNING", "lost the leadership of the election"),
        ("WARNING", "lost the lock"),
    ]
    assert isinstance(node, shoal.sync.Coordinator)
    for kind in ("lock", "election"):
        assert f'shoal_holds_lost_total{{kind="{kind}"}} 1\n' in node.metrics()


def test_the_margin_does_not_lower_the_longest_ttl(node):
    with node.election("daily", ttl=86_400).lead(timeout=60) as hold:
        assert hold.is_held


def test_the_command_lists_holders(node):
    def holders(name):
        command = ["kv", "holders", name, "--at", format_address(node.address)]
        done = subprocess.run(
            [sys.executable, "-m", "shoal", *command], capture_output=True, text=True, check=False
        )
        return done.returncode, [line.split() for line in done.stdout.splitlines()[2:]]

    with node.lock("job", ttl=60), node.election("job", ttl=60).lead(b"10.0.0.1"):
        code, rows = holders("job")

    assert code == 0
    assert [(kind, state, session[:3], value) for kind, state, session, value in rows] == [
        ("lock", "holder", "n1-", "n1"),
        ("election", "leader", "n1-", "10.0.0.1"),
    ]
    assert holders("job") == (1, [])
