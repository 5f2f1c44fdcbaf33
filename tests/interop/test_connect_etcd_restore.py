"""A worker holds a job while a real etcd is restored or restarted."""

import asyncio
import shutil
import subprocess
from contextlib import suppress
from math import inf

import pytest

import shoal
from shoal.net.addresses import format_address
from tests.interop.conftest import required
from tests.interop.servers import ETCD, Etcd, EtcdError

pytestmark = pytest.mark.interop


@pytest.fixture(params=["as etcd stops", "while etcd is down", "afterwards"])
def finished(request, monkeypatch):
    if request.param == "as etcd stops":  # too soon after the last check for another
        monkeypatch.setattr("shoal.remote.etcd.store.RESTORE_TIME_MIN", inf)
    return request.param


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.remote.etcd.store.CHECK_INTERVAL", 600)  # gRPC alone reconnects
    required(ETCD, "etcd", "etcd-server")
    required(shutil.which("etcdctl"), "etcdctl", "etcd-client")
    server = Etcd(tmp_path, "--bcrypt-cost=4")
    yield server
    server.kill()


def control(server, *words):
    command = ["etcdctl", f"--endpoints={format_address(server.address)}", *words]
    subprocess.run(command, check=True, capture_output=True, timeout=60)


def start(server):
    def answers():  # the default check needs a user once authentication is enabled
        with suppress(OSError, EtcdError):
            return "leader" in server.call("maintenance/status")
        return False

    server.answers = answers
    server.begin(server.process.args, server.log)


def restore(server, backup, *flags):
    names = "--data-dir", "--initial-advertise-peer-urls", "--initial-cluster"
    shared = [word for word in server.process.args if word.startswith(names)]
    shutil.rmtree(backup.parent / "data")
    control(server, "snapshot", "restore", str(backup), *shared, *flags)


def interrupt_a_job(server, backup, finished, change, *, effects=1, login=""):
    """Call `change` while etcd is down; return whether the job remains, and the error's type."""

    async def story():
        async with shoal.connect(f"etcd://{login}{format_address(server.address)}") as client:
            queue, taken, finish = (
                client.queue("app/jobs", ttl=600),
                asyncio.Event(),
                asyncio.Event(),
            )

            async def work():
                async with queue.take():
                    taken.set()
                    await finish.wait()

            await queue.put(b"job")
            worker = asyncio.create_task(work())
            await taken.wait()
            root = ["--user=root:r"] if login else []
            control(server, *root, "snapshot", "save", str(backup))
            for _ in range(effects):
                await client.put("app/effect", b"")
            server.kill()
            if finished != "afterwards":
                finish.set()
            await asyncio.to_thread(change)
            await asyncio.to_thread(start, server)
            finish.set()
            (error,) = await asyncio.gather(worker, return_exceptions=True)

            async with client.lock("app/lock", timeout=30):
                values = [entry.value for entry in await client.list("app/jobs/")]
            return b"job" in values, type(error)

    return asyncio.run(story())


@pytest.mark.parametrize("sign", ["a lower revision", "another cluster ID"])
@pytest.mark.parametrize("permitted", [None, "", "app/"])
def test_a_job_that_was_taken_before_a_restore_stays(server, tmp_path, finished, sign, permitted):
    backup, login = tmp_path / "backup", "" if permitted is None else "app:a@"
    if login:
        for line in (
            "user add root:r",
            "user add app:a",
            "role add app",
            "user grant-role app app",
        ):
            control(server, *line.split())
        control(server, "role", "grant-permission", "app", "--prefix", "readwrite", permitted)
        control(server, "auth", "enable")
    is_lower = sign == "a lower revision"
    flags = [] if is_lower else ["--initial-cluster-token=new"]

    outcome = interrupt_a_job(
        server,
        backup,
        finished,
        lambda: restore(server, backup, *flags),
        effects=int(is_lower),
        login=login,
    )

    assert outcome == (True, shoal.LockLost)


def test_a_job_that_was_taken_before_a_restart_is_finished(server, tmp_path, finished):
    outcome = interrupt_a_job(server, tmp_path / "backup", finished, lambda: None)

    assert outcome == (False, type(None))


def test_finishing_a_short_job_takes_one_request(server, monkeypatch):
    monkeypatch.setattr("shoal.remote.etcd.store.RESTORE_TIME_MIN", 60)

    async def story():
        async with shoal.connect(f"etcd://{format_address(server.address)}") as client:
            queue, endpoints = client.queue("jobs", ttl=600), client._backend._endpoints
            await queue.put(b"job")
            async with queue.take():
                before = endpoints.responses
            return endpoints.responses - before

    assert asyncio.run(story()) == 1
