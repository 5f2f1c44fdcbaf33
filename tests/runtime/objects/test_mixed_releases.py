"""One deploy upgrades Shoal from the last release and also edits the class."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random

import msgspec
import pytest

import shoal
import shoal.sync
from shoal.runtime.node.objects import handle
from tests.manual import ROOT
from tests.support.objects import hotel
from tests.support.objects.hotel import EDITS, Reference, Release, load
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.interop, pytest.mark.real_time]

SERVERS = ("n1", "n2", "n3")
PROGRAM = Path(hotel.__file__).with_name("hotel_server.py")


@pytest.mark.parametrize(
    ("edit", "leader", "is_clean"),
    [
        (None, "n1", False),
        ("field", "n3", True),
        ("guard", "n3", False),
        ("helper", "n3", False),
        ("helper", "n1", True),
        ("migration", "n3", False),
        ("migration", "n1", True),
    ],
)
def test_the_outcome_equals_the_reference(tmp_path, monkeypatch, edit, leader, is_clean):
    monkeypatch.setattr(handle, "PAUSES", (0.1, 0.2))
    last, old, rng = unpack(tmp_path / "release"), Release(), Random(1)
    new, reference = EDITS[edit](old) if edit else old, Reference(old)
    processes, addresses = {}, {}

    def start(name, code, release):
        join = [address for other, address in addresses.items() if other != name]
        words = [PROGRAM, name, tmp_path / name, msgspec.json.encode(release), *join]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        environment = os.environ | {"PYTHONPATH": str(code)}
        process = subprocess.Popen([sys.executable, *words], env=environment, **pipes)
        processes[name] = stack.enter_context(process)
        stack.callback(process.kill)
        addresses[name] = process.stdout.readline().strip()

    def state(name):
        print(file=processes[name].stdin, flush=True)
        return json.loads(processes[name].stdout.readline())

    def call():
        (method, arguments), cls = old.draw_call(rng), load(old)
        with suppress(shoal.NotDeployed):
            result = node.replicated("hotel", cls).call(getattr(cls, method), **arguments)
            reference.observe(method, arguments, result)
            return True
        return False

    def lead():
        with suppress(shoal.ShoalError):
            return node.status().leader == leader or node.transfer_leadership(leader)

    with ExitStack() as stack:
        for name in SERVERS:
            start(name, last, old)
        options = {"bind": "127.0.0.1:0", "join": list(addresses.values()), "timeout": 120}
        node = stack.enter_context(shoal.sync.Node("test", **options))
        addresses["test"] = "{}:{}".format(*node.address)
        wait_until(call)
        reference.target = new
        for name in SERVERS:
            wait_until(lead)
            assert all([call() for _ in range(3)]) or edit not in (None, "field")  # noqa: C419
            (processes[name].stdin.close if is_clean else processes[name].kill)()
            processes[name].wait(60)
            call()  # which the server misses
            start(name, ROOT, new)
            call()
            wait_until(lambda name=name: state(name))
        for _ in range(3):
            wait_until(call)
        reference.settle(new)
        expected = [[model.state] * len(SERVERS) for model in reference.models]
        wait_until(lambda: list(map(state, SERVERS)) in expected)
