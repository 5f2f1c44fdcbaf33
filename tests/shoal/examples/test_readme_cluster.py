"""The README's cluster runs in three processes, and survives the death of its leader."""

import re
from contextlib import ExitStack

import pytest

from tests.manual import blocks
from tests.runtime.portable.helpers import ENVIRONMENT, Background
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def lines(process):
    """Return each count that a process has printed, with the leader."""
    found = re.findall(r"counts (\d+) with leader (\w)\n", process.output())
    return [(int(count), leader) for count, leader in found]


def test_the_count_continues_when_the_leader_is_killed_and_restarted(tmp_path, monkeypatch):
    def start(name):
        started.append(stack.enter_context(Background(tmp_path, "-u", "cluster.py", name)))
        return started[-1]

    def counts():
        return [count for process in started for count, _ in lines(process)]

    def wait_for_a_new_count(process, dead=None):
        before = max(counts(), default=0)
        return process.until(
            lambda: [it for it in lines(process) if it[0] > before + 2 and it[1] != dead]
        )[-1]

    (program,) = (each for each in blocks("../README.md", "python") if "TcpTransport" in each)
    program = program.replace("sleep(1)", "sleep(0.1)")
    (tmp_path / "cluster.py").write_text(re.sub(r"700\d", lambda _: str(free_port()), program))
    monkeypatch.setitem(ENVIRONMENT, "KEY", "5e" * 32)
    started = []
    with ExitStack() as stack:
        servers = {name: start(name) for name in "abc"}
        *_, (_, leader) = map(wait_for_a_new_count, servers.values())

        servers.pop(leader).kill()
        for survivor in servers.values():
            wait_for_a_new_count(survivor, dead=leader)
        wait_for_a_new_count(start(leader))

        for process in started:  # Only the logs on disk remember the count now.
            process.kill()
        for process in [start(name) for name in "abc"]:
            wait_for_a_new_count(process)

    assert len(counts()) == len(set(counts()))
