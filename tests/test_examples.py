"""Each package's own example needs no other package, and prints what it claims."""

import re
import subprocess
import sys

import pytest

from tests.support.source import FIVE, ROOT

pytestmark = [pytest.mark.slow, pytest.mark.smoke]


def run(package, name):
    blocked = dict.fromkeys({*FIVE, "shoal"} - {package})
    program = f"import runpy, sys; sys.modules.update({blocked}); "
    program += "runpy.run_path(sys.argv.pop(), run_name='__main__')"
    command = [sys.executable, "-W", "error", "-c", program, ROOT / "examples" / name]
    return subprocess.check_output(command, text=True)


def test_every_member_detects_the_crash():
    output = run("memberlist", "failure_detection.py")

    assert re.findall("knows (.*)", output) == ["a b c d e", "a b c d"]
    assert sorted(re.findall(r"(\w) declares e dead", output)) == list("abcd")


def test_every_member_delivers_an_event_once():
    output = run("serfevents", "user_events.py")

    assert sorted(re.findall(r"n(\d): deploy", output)) == list("0123")


def test_the_estimates_are_close():
    pairs = re.findall(r"estimated (\d+) ms, true (\d+)", run("vivaldi", "latency_estimates.py"))

    assert [float(a) / float(b) for a, b in pairs] == pytest.approx([1, 1, 1], abs=0.1)


def test_the_total_survives_the_leader():
    assert re.findall("total (.*)", run("raft", "replicated_total.py")) == ["5", "12", "13"]


def test_the_lock_ends_with_its_session():
    first, second = re.findall("b takes the lock: (.*)", run("kvstore", "keys_and_locks.py"))

    assert "held by session 'a'" in first
    assert second == "done"
