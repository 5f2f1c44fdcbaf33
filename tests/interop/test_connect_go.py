"""`shoal.connect` contends with Go's `concurrency` package for locks and elections."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

import shoal.sync
from kvstore import Count
from shoal.base.net.addresses import format_address
from tests.interop.agents import until
from tests.interop.conftest import required
from tests.support.etcd_backends import running

pytestmark = pytest.mark.interop

GOPATH = Path("/usr/share/gocode")

ROUNDS = 10


@pytest.fixture(scope="module")
def contender(tmp_path_factory):
    go = required(shutil.which("go"), "go", "golang-go")
    package = GOPATH / "src/go.etcd.io/etcd/clientv3/concurrency"
    required(str(package) if package.is_dir() else None, "clientv3", "golang-etcd-server-dev")
    program = tmp_path_factory.mktemp("go") / "contender"
    source = Path(__file__).with_name("etcd_contender.go")
    settings = {"GO111MODULE": "off", "GOPATH": str(GOPATH), "CGO_ENABLED": "0"}
    subprocess.run([go, "build", "-o", program, source], env=os.environ | settings, check=True)
    return program


@pytest.mark.parametrize("recipe", ["lock", "elect"])
def test_ownership_alternates_with_the_go_client(etcd, contender, recipe):
    address, name = format_address(etcd.address), f"go-{recipe}"
    log = f"log-{name}"
    with shoal.sync.connect(f"etcd://{address}") as store, shoal.sync.timeout(60):
        ours = store.lock(name, ttl=60) if recipe == "lock" else store.election(name, ttl=60).lead()
        store.put(log, b"")
        ours.acquire()
        with running([contender, address, recipe, name, str(ROUNDS)]) as theirs:
            for _ in range(ROUNDS):
                before = store.get(log).value
                until(lambda: store.read(Count(f"{name}/")).count == 2)  # Go is waiting
                store.put(log, before + b"p")
                ours.release()
                ours.acquire()
            ours.release()
            assert theirs.wait(30) == 0
        assert store.get(log).value == b"pg" * ROUNDS
