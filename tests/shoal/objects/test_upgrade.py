"""Servers of version 0.1 in the same cluster never cause a silent divergence."""

import os
import subprocess
import sys
from contextlib import contextmanager

import pytest

import shoal
import shoal.sync
from kvstore import Put, encode_command
from raft.sessions import Command, Register, encode_request
from shoal.node.objects import handle, messages
from shoal.node.objects.definition import ServerDefinition
from shoal.node.objects.manifests import IN_USE
from shoal.node.objects.replica import ObjectReplica
from shoal.node.state.replica import Replica, request_entry
from tests.shoal.objects.shop import Shop, request
from tests.support.old_release import release  # noqa: F401 - a fixture

pytestmark = pytest.mark.real_time

#: Runs on version 0.1 until its standard input is closed.
PROGRAM = """
import sys
import shoal, shoal.sync
assert not hasattr(shoal, "writes")
with shoal.sync.Node("old", directory=sys.argv[1], bind="127.0.0.1:0", join=sys.argv[2:]) as node:
    node.put("ready", b"")
    print("%s:%d" % node.address, flush=True)
    sys.stdin.read()
"""


@contextmanager
def old_server(folder, directory, *join):
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, str(directory), *join],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(folder / "examples")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        yield process.stdout.readline().strip()


def new_server(name, path, *join):
    options = {"bind": "127.0.0.1:0", "join": join, "replicated": {"shop": Shop}}
    return shoal.sync.Node(name, directory=path / name, **options)


def wait_for_voters(node, count):
    with shoal.sync.timeout(60):
        while len(node.status().voters) != count:
            node.put("poll", b"")


@pytest.mark.slow
def test_calls_are_refused_until_the_last_old_voter_is_upgraded(
    release,  # noqa: F811
    tmp_path,
    monkeypatch,
):
    def check_refused():
        wait_for_voters(new, 2)
        with monkeypatch.context() as patch:
            patch.setattr(handle, "PAUSES", ())
            with pytest.raises(shoal.NotDeployed, match=r"version 0\.1"):
                new.replicated("shop", Shop).call(Shop.add, "pen")

    new = None
    try:
        with old_server(release, tmp_path / "old") as address:
            new = new_server("new", tmp_path, address)
            new.start()
            check_refused()
        with new_server("old", tmp_path, "{}:{}".format(*new.address)) as upgraded:
            monkeypatch.setattr(handle, "PAUSES", (0.1,) * 300)
            assert new.replicated("shop", Shop).call(Shop.add, "pen") == 1
            assert upgraded.replicated("shop", Shop).call(Shop.stock, "pen") == 1
    finally:
        if new is not None:
            new.stop()


def replay(replica):
    """Apply a log with one command of an object."""
    call = request(Shop.add, "pen")
    payloads = [
        encode_command(Put(IN_USE + "shop", b"")),
        messages.stamp(messages.decode(call), 1.0, 2),
    ]
    requests = [Register(), *(Command(1, n, 1, each) for n, each in enumerate(payloads, 1))]
    for index, each in enumerate(requests, 1):
        replica.apply(index, request_entry(encode_request(each), index))
    return replica


def test_the_store_and_the_sessions_do_not_depend_on_support_for_objects():
    assert replay(ObjectReplica()).digest == replay(Replica()).digest


@pytest.mark.parametrize(("writer", "expected"), [(ObjectReplica, b"\x01\x01"), (Replica, b"0.1")])
def test_a_snapshot_that_omits_an_object_is_detected(writer, expected):
    replica = ObjectReplica()
    replica.restore(replay(writer()).snapshot())
    replica.restore(replica.snapshot())
    replica.instance("shop").define(ServerDefinition(Shop))
    replica.instance("shop").load()
    query = request(Shop.stock, "pen")

    assert expected in replica.instance("shop").read(messages.decode(query))
