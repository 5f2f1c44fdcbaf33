"""`--initial-cluster-token` keeps out the servers of other clusters, but no member."""

from contextlib import closing
from urllib.request import urlopen

import pytest

from shoal.runtime.servers.etcd.cluster_token import NAME
from tests.runtime.etcd.processes import Cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time, pytest.mark.interop]

EXISTING = "--initial-cluster-state=existing"
REFUSAL = "which has another --initial-cluster-token"


def token(name):
    return f"--initial-cluster-token={name}"


class Servers(Cluster):
    def __init__(self, directory):
        super().__init__(directory, 0)

    def start(self, *flags):
        self.add()
        self.processes.append(self.launch(len(self.processes), *flags))
        return len(self.processes) - 1

    def restart(self, number, *flags):
        self.stop(number)
        self.processes[number] = self.launch(number, *flags)

    def stop(self, number):
        self.processes[number].kill()
        self.processes[number].wait()

    def log(self, number):
        return (self.directory / f"n{number}.log").read_text()

    def saved(self, number):
        return wait_until(
            (self.directory / f"n{number}" / NAME).read_text, ignore=OSError, timeout=30
        )

    def assert_serves(self, number):
        assert "secret" in self.ctl("get", "key", at=number)

    def assert_refused(self, number, by=0):
        refusal = f"'n{number}' at 127.0.0.1:{self.peers[number]}, {REFUSAL}"
        wait_until(lambda: refusal in self.log(by), lambda: self.log(number), timeout=30)
        with pytest.raises(TimeoutError):
            urlopen(f"http://127.0.0.1:{self.clients[number]}/version", timeout=2)
        assert f"n{number}" not in self.ctl("member", "list", at=by)


@pytest.fixture
def servers(tmp_path):
    with closing(Servers(tmp_path)) as started:
        started.start(token("production"))
        started.ctl("put", "key", "secret")
        started.saved(0)
        yield started


@pytest.mark.parametrize(
    "flags", [[token("staging")], [], [token("staging"), EXISTING]], ids=["new", "none", "existing"]
)
def test_a_server_with_another_token_joins_only_once_that_is_corrected(servers, flags):
    servers.assert_refused(servers.start(*flags))
    wait_until(lambda: REFUSAL in servers.log(1), lambda: servers.log(1), timeout=10)

    servers.restart(1, token("production"))
    servers.assert_serves(1)


def test_a_server_that_joins_an_existing_cluster_takes_its_token(servers):
    servers.assert_serves(servers.start(EXISTING))
    servers.add()
    servers.ctl("member", "add", "n2", f"--peer-urls=http://127.0.0.1:{servers.peers[2]}", at=0)
    servers.processes.append(servers.launch(2, EXISTING, token("other")))
    servers.assert_serves(2)

    assert servers.saved(0) == servers.saved(1) == servers.saved(2)
    servers.assert_refused(servers.start(token("other")), by=1)


def test_the_flag_is_ignored_after_the_bootstrap(servers):
    servers.restart(0, token("staging"))
    servers.assert_serves(0)

    servers.assert_refused(servers.start(token("staging")))


def test_members_that_were_bootstrapped_with_different_flags_stay_together(servers):
    """Servers of 1.7 saved no token."""
    servers.assert_serves(servers.start(token("production")))
    wait_until(lambda: "n1" in servers.ctl("member", "list", at=0))
    servers.saved(1)
    servers.stop(1)
    (servers.directory / "n1" / NAME).unlink()
    servers.restart(1, token("other"))
    servers.assert_serves(1)

    assert servers.saved(0) != servers.saved(1)
    servers.assert_serves(servers.start(token("other")))


def test_founders_with_another_token_form_their_own_cluster(servers):
    servers.add()
    servers.add()
    servers.processes += [servers.launch(number, token("staging")) for number in (1, 2)]

    assert servers.ctl("get", "key", at=1) == ""
    servers.ctl("put", "key", "test", at=2)
    servers.assert_serves(0)
    assert REFUSAL in servers.log(1) + servers.log(2)
