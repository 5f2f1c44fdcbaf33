"""The etcd client follows a host name to a new address, and survives a fork."""

import shutil
import subprocess
import sys

import pytest

from shoal.base.net.addresses import format_address
from tests.interop.conftest import required
from tests.interop.servers import ETCD
from tests.support.source import ROOT

pytestmark = pytest.mark.interop


def run(*command, **options):
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=False, **options
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


MOVE = """
import subprocess, sys
from contextlib import contextmanager, suppress
from pathlib import Path
import shoal, shoal.sync

etcd, directory = sys.argv[1], Path(sys.argv[2])
(directory / "resolv.conf").write_text("nameserver 127.0.0.1\\n")
(directory / "hosts").touch()
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
for name in "hosts", "resolv.conf":
    subprocess.run(["mount", "--bind", directory / name, f"/etc/{name}"], check=True)

@contextmanager
def serving(ip):
    (directory / "hosts").write_text(f"127.0.0.1 localhost\\n{ip} store.test\\n")
    flags = [f"--{each}-client-urls=http://{ip}:2379" for each in ("listen", "advertise")]
    with subprocess.Popen([etcd, f"--data-dir={directory}/data", *flags]) as server:
        try:
            with shoal.sync.connect("etcd://store.test", timeout=30):
                yield
        finally:
            server.kill()

store = shoal.sync.connect("etcd://store.test", timeout=5)
with serving("127.0.0.2"):
    store.start()
    store.put("key", b"1")
with suppress(shoal.NoAnswer):
    store.get("key")
with serving("127.0.0.3"):
    print(store.get("key").value)
store.stop()
"""


def test_a_running_client_follows_a_name_to_its_new_address(tmp_path):
    etcd = required(ETCD, "etcd", "etcd-server")
    required(shutil.which("ip"), "ip", "iproute2")
    if subprocess.run(["unshare", "-rmn", "true"], check=False).returncode:
        pytest.skip("user namespaces are not available")

    assert run("unshare", "-rmn", sys.executable, "-c", MOVE, etcd, tmp_path) == "b'1'\n"


FORK = """
import asyncio, multiprocessing, sys
from contextlib import AsyncExitStack
import shoal

url, state = sys.argv[1:]

async def work():
    try:
        async with shoal.connect(url) as store:
            await store.increment("children")
    except shoal.Refused as error:
        assert "'spawn'" in str(error)
        sys.exit(3)

def start():
    fork = multiprocessing.get_context("fork")
    children = [fork.Process(target=lambda: asyncio.run(work()), daemon=True) for _ in range(4)]
    for child in children:
        child.start()
    return children

async def main():
    async with shoal.connect(url) as store, AsyncExitStack() as stack:
        if state != "idle":
            await stack.enter_async_context(store.lock("parent", ttl=30))
            changes = await stack.enter_async_context(store.watch("key"))
            for _ in range(2):  # the second change arrives on the watch stream
                await store.put("key", b"1")
                await anext(changes)
        await store.get("key")
        children = [] if state == "closed" else start()
        async with asyncio.timeout(60):
            while any(child.is_alive() for child in children):
                await store.get("key")
                await asyncio.sleep(0.02)
    return children

children = asyncio.run(main()) or start()
for child in children:
    child.join(60)
print(*{child.exitcode for child in children})
"""


def fork(etcd, state, setup=""):
    url = f"etcd://{format_address(etcd.address)}"
    return int(run(sys.executable, "-c", setup + FORK, url, state))


def test_a_forked_child_connects_and_its_parent_keeps_working(etcd):
    version = tuple(map(int, pytest.importorskip("grpc").__version__.split(".")[:2]))

    assert fork(etcd, "busy") == (0 if version >= (1, 81) else 3)


@pytest.mark.parametrize(("state", "code"), [("busy", 3), ("idle", 0), ("closed", 0)])
def test_an_old_grpcio_refuses_only_after_inheriting_a_busy_channel(etcd, state, code):
    assert fork(etcd, state, "import grpc; grpc.__version__ = '1.80.0'") == code


@pytest.mark.parametrize("state", ["idle", "closed"])
def test_a_child_is_refused_if_grpcs_fork_support_is_disabled(etcd, state):
    assert fork(etcd, state, "import os; os.environ['GRPC_ENABLE_FORK_SUPPORT'] = 'false'") == 3
