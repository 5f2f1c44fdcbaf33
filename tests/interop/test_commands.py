"""The commands for locks and queues, with each backend of `shoal.connect`."""

import signal
from contextlib import closing

import pytest

import shoal.sync
from shoal.base.net.addresses import format_address
from shoal.command.main import main
from shoal.server.testing import temporary_server
from tests.interop.postgresql import Postgres
from tests.support.processes import stop
from tests.support.serve import Process

pytestmark = [pytest.mark.interop, pytest.mark.real_time]


@pytest.fixture(scope="module", params=["https", "shoal", "etcd", "postgresql"])
def at(request, tmp_path_factory):
    """The flags that select a running store."""
    if request.param == "https":
        with temporary_server() as server:
            files = zip(("ca", "cert", "key"), server.tls, strict=True)
            yield [f"--at={server.url}", *(f"--tls-{name}-file={file}" for name, file in files)]
    elif request.param == "shoal":
        directory = tmp_path_factory.mktemp("node")
        with shoal.sync.Node("n1", directory=directory, bind="127.0.0.1:0") as node:
            yield [f"--at=shoal://{format_address(node.address)}"]
    elif request.param == "etcd":
        yield [f"--at=etcd://{format_address(request.getfixturevalue('etcd').address)}"]
    else:
        with closing(Postgres()) as server:
            yield [f"--at={server.url('commands')}"]


@pytest.fixture
def start(at):
    """Start `shoal kv lock NAME`, and stop it after the test."""
    started = []

    def start(name):
        started.append(Process("kv", "lock", name, "--ttl", "600", *at))
        return started[-1]

    yield start
    for each in started:
        each.send(signal.SIGCONT)
        stop(each)


@pytest.mark.parametrize("is_frozen", [False, True], ids=["running", "frozen"])
def test_revoke_passes_the_lock_to_the_waiter(is_frozen, at, start, capsys):
    name = f"job-{is_frozen}"
    first = start(name)
    old = int(first.wait_for(r"fencing token (\d+)")[1])
    assert main(["kv", "lock", name, "--timeout", "0", *at, "true"]) == 75
    second = start(name)
    second.wait_for("waiting for the lock")
    assert main(["kv", "holders", name, *at]) == 0
    assert "  holder  " in capsys.readouterr().out
    if is_frozen:
        first.send(signal.SIGSTOP)

    assert main(["kv", "revoke", name, "--ttl", "2", *at]) == 0

    assert capsys.readouterr().out.startswith(f"revoked '{name}' from ")
    assert int(second.wait_for(r"fencing token (\d+)")[1]) > old
    first.send(signal.SIGCONT)
    first.wait_for(f"^shoal kv: lock '{name}'")
    assert first.wait() == (1, "")
    assert second.end(signal.SIGTERM) == (128 + signal.SIGTERM, "")
    assert main(["kv", "revoke", name, *at]) == 1
    assert main(["kv", "holders", name, *at]) == 1


def test_only_shoals_servers_list_all_locks(at, start, capsys):
    start("listed").wait_for("locked")

    code, output = main(["kv", "holders", *at]), capsys.readouterr()

    if at[0].startswith(("--at=https", "--at=shoal")):
        assert (code, "\nlisted " in output.out) == (0, True)
    else:
        assert (code, "pass a lock's name" in output.err) == (1, True)


def test_a_job_is_added_once(at, capsys):
    for _ in range(2):
        assert main(["queue", "put", "mail", "welcome", "--deduplication-key", "7", *at]) == 0
    first, second = capsys.readouterr().out.split()
    assert first == second
    assert main(["queue", "show", "mail", "--json", *at]) == 0
    assert '"ready": 1,' in capsys.readouterr().out
