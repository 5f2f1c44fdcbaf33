"""Separate state machines work on separate threads."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType

import pytest

from memberlist.node import Node, NodeState
from memberlist.wire import codec
from tests.support.source import ROOT
from tests.support.workload import shared_state

pytestmark = pytest.mark.slow

#: Shared caches of pure functions. Nothing iterates over them, and a lost update costs only time.
CACHES = {"Form", "Memo"}


def run(task, **variables):
    command = [sys.executable, "-m", "tests.support.workload", task]
    return subprocess.check_output(command, cwd=ROOT, env=os.environ | variables, text=True)


def test_the_only_mutable_state_at_module_level_is_in_known_caches():
    assert set(run("state").splitlines()) == CACHES


@pytest.mark.parametrize(
    "source",
    [
        "import msgpack; pack = msgpack.Packer().pack",
        "import itertools; numbers = (itertools.count(),)",
        "import random; rng = random.Random(1)",
        "buffer = bytearray(8)",
        "seen = {'a': []}\ndef act(): seen['a'].append(1)",
        "count = 0\ndef act(): global count; count += 1",
        "def act(seen=[]): seen.append(1)",
        "class A: seen = set()\ndef act(): A.seen.add(1)",
    ],
)
def test_planted_state_is_found(source):
    module = ModuleType("raft.planted")
    exec(source, vars(module))

    assert shared_state([module], getattr(module, "act", lambda: None))


@pytest.mark.parametrize("is_pure_python", ["", "1"])
def test_threads_get_the_results_of_a_single_thread(is_pure_python):
    assert run("threads", MSGPACK_PUREPYTHON=is_pure_python) == "True\n"


def test_threads_decode_member_lists_while_the_shared_cache_grows():
    """This can fail only without the GIL."""

    def entries(thread):
        address, versions = ("10.0.0.1", 7946), bytes([1, 5, 2, 0, 0, 0])
        node = Node(
            name="NAME....",
            address=address,
            incarnation=1,
            meta=b"",
            state=NodeState.ALIVE,
            versions=versions,
        )
        entry = codec.encode_node_state(node).removeprefix(codec.NODE_STATE_PREFIX)
        return [entry.replace(b"NAME....", b"%d%07d" % (thread, each)) for each in range(20_000)]

    def decode(pieces):
        return all(codec.decode_canonical_node_states(pieces))

    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(decode, list(map(entries, range(8)))))
