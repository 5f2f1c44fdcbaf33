"""Restores a real etcd under a running client."""

import asyncio
import shutil
import subprocess
from contextlib import suppress

import shoal
import shoal.etcd.testing
from shoal.base.net.addresses import format_address
from shoal.runtime.servers.etcd.snapshots.loading import read_database
from shoal.runtime.servers.etcd.snapshots.saving import write_database
from tests.interop.conftest import required
from tests.interop.servers import ETCD, Etcd, EtcdError, free_address


def run_etcd(directory, monkeypatch):
    monkeypatch.setattr(
        "shoal.runtime.remote.etcd.store.CHECK_INTERVAL", 600
    )  # gRPC alone reconnects
    required(ETCD, "etcd", "etcd-server")
    required(shutil.which("etcdctl"), "etcdctl", "etcd-client")
    server = Etcd(directory, "--bcrypt-cost=4")
    yield server
    server.kill()


def control(server, *words):
    command = ["etcdctl", f"--endpoints={format_address(server.address)}", *words]
    subprocess.run(command, check=True, capture_output=True, timeout=60)


def start(server, command=None):
    def answers():  # the default check needs a user once authentication is enabled
        with suppress(OSError, EtcdError):
            return "leader" in server.call("maintenance/status")
        return False

    server.answers = answers
    server.begin(command or server.process.args, server.log)


def restore(server, backup, *flags):
    names = "--data-dir", "--initial-advertise-peer-urls", "--initial-cluster"
    shared = [word for word in server.process.args if word.startswith(names)]
    shutil.rmtree(backup.parent / "data")
    control(server, "snapshot", "restore", str(backup), *shared, *flags)


def restore_with_a_bump(server, backup):
    """Do what `--bump-revision --mark-compacted` does, which etcd 3.4 lacks."""
    state = read_database(backup.read_bytes())
    state.etcd.store.skip_to(state.etcd.revision + 10**9)
    with backup.open("wb") as file:
        list(write_database(state, file))
    restore(server, backup, "--skip-hash-check", "--initial-cluster-token=new")


def restore_and_overtake(server, backup):
    """Restore etcd, and pass its old revision before the client can connect."""
    restore(server, backup, "--initial-cluster-token=new")
    address, command = server.address, server.process.args
    server.address = free_address()
    old, new = format_address(address), format_address(server.address)
    start(server, [word.replace(old, new) for word in command])
    for _ in range(30):
        control(server, "put", "other", "value")
    server.kill()
    server.address, server.process.args = address, command


def interrupt_a_job(server, backup, finished, change, *, effects=1, history=0, login=""):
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

            for _ in range(history):
                await client.put("app/earlier", b"")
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
