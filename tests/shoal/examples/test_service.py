"""The operations of `examples/service`, on real sockets."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import aclosing, suppress

import pytest

import kvstore as kv
from examples.service.client import Client
from raft.sessions import CommandFailed
from raft.statemachine.replicated.backups import read_backup
from tests.manual import ROOT, blocks
from tests.support.releases import unpack
from tests.support.service import CLIENT, ENVIRONMENT, Servers, three_ports
from tests.support.tcp_transports import keyed, running, until
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]
GUIDE = "how-to/asyncio-service.md"


def test_the_commands_of_the_guide_run(tmp_path):
    [*_, script], ports = blocks(GUIDE, "bash"), {n: three_ports() for n in "123"}
    # First, because the pattern also matches a free port such as 17302.
    script = re.sub(r"7(\d)02", lambda found: str(ports[found[1]] + 2), script)
    script = script.replace("7${n}00", "${ports[$n]}")
    script = script.replace("7{1,2,3}00", f"{{{','.join(map(str, ports.values()))}}}")
    script = f"set -e; ports=(0 {' '.join(map(str, ports.values()))})\n{script}"
    (tmp_path / "examples").symlink_to(ROOT / "examples")

    with subprocess.Popen(
        ["bash", "-c", script],
        cwd=tmp_path,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as shell:
        try:
            assert shell.wait(90) == 0
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
        assert shell.stdout.read() == b"blue,green1\n"


def test_a_cluster_moves_retires_its_leader_and_is_restored(tmp_path):
    with Servers(tmp_path) as servers:
        for name in "abc":
            servers.start(name)
        servers.wait_for_voters(*"abc")
        servers.call("a", "keys/k", b"kept")
        with pytest.raises(OSError, match=r"(?i)closed|reset|alert|eof|pipe"):
            servers.call("a", "keys/k", role="server")
        for name, options, printed in ("a", [], 1), ("b", [], 2), ("c", ["--read"], 2):
            command = [*CLIENT, "n", f"https://127.0.0.1:{servers.ports[name] + 2}", *options]
            assert int(subprocess.check_output(command, cwd=tmp_path, env=ENVIRONMENT)) == printed
        servers.stop("b")
        servers.start("b")  # at another address
        servers.start("d", "--expect=0")
        servers.wait_for_voters(*"abcd")
        leader = servers.status("a")["leader"]
        servers.call(leader, "retire", b"")
        others = sorted(set("abcd") - {leader})
        servers.wait_for_voters(*others)
        (tmp_path / "backup").write_bytes(servers.call(others[0], "backup"))
        for name in "abcd":
            servers.stop(name)
        for name in "xyz":
            servers.start(name, "--restore=backup")
        servers.wait_for_voters(*"xyz")

        assert servers.call("z", "keys/k") == b"kept"


def test_the_programs_print_their_usage(tmp_path):
    server = [sys.executable, "-m", "examples.service.server"]
    for command in server, CLIENT, [ROOT / "examples/service/secrets.sh"]:
        output = subprocess.check_output([*command, "--help"], cwd=tmp_path, env=ENVIRONMENT)
        assert output.startswith(b"usage:")
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize("name", ["server", "client"])
def test_a_program_that_is_run_as_a_script_names_its_command(name):
    command, folder = [sys.executable, f"{name}.py"], ROOT / "examples/service"

    done = subprocess.run(
        command, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, check=False
    )

    assert done.returncode == 1
    assert done.stderr.startswith(f"Run `python -m examples.service.{name} ")


def test_ctrl_c_prints_no_traceback(tmp_path, capfd):
    with Servers(tmp_path) as servers, socket.create_server(("127.0.0.1", 0)) as silent:
        # The children of a background job would otherwise ignore the signal.
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        servers.callback(signal.signal, signal.SIGINT, previous)
        servers.start("a", "--expect=1")
        command = [*CLIENT, "n", f"https://127.0.0.1:{silent.getsockname()[1]}"]
        silent.settimeout(60)
        with subprocess.Popen(command, cwd=tmp_path, env=ENVIRONMENT) as client, silent.accept()[0]:
            client.send_signal(signal.SIGINT)
            assert client.wait(30) == 130
        servers.wait_for_voters("a")
        servers.processes["a"].send_signal(signal.SIGINT)
        assert servers.processes["a"].wait(30) == 0
    log = capfd.readouterr().err
    assert "a: stopped" in log
    assert "Traceback" not in log


def test_only_the_servers_certificate_opens_the_port_of_raft(tmp_path):
    async def is_admitted(**security):
        async with running("x", addresses, **security) as peer:
            peer.send("a", b"")
            link = peer._links["a"]
            await until(lambda: link.is_ready or link.is_closed)
            return link.is_ready

    def files(role):
        return secrets / "server.crt", secrets / f"{role}.crt", secrets / f"{role}.key"

    with Servers(tmp_path) as servers:
        servers.start("a", "--expect=1")
        servers.wait_for_voters("a")
        addresses = {"a": ("127.0.0.1", servers.ports["a"] + 1), "x": ("127.0.0.1", 0)}
        secrets = tmp_path / "secrets"

        assert asyncio.run(is_admitted(tls=files("server")))
        assert not asyncio.run(is_admitted(tls=files("client")))
        assert not asyncio.run(is_admitted(**keyed((secrets / "gossip").read_bytes())))


def test_the_service_limits_its_store(tmp_path):
    def limits():
        (replica := kv.Replica()).restore_chunks(
            read_backup(iter([servers.call("a", "backup")]))[1]
        )
        return replica.store.config.history_bytes, replica.store.quota()

    with Servers(tmp_path) as servers:
        servers.start("a", "--expect=1")
        servers.wait_for_voters("a")
        wait_until(lambda: limits() == (16 << 20, (None, 256 << 20)), timeout=30)


def test_a_rolling_upgrade_and_its_rollback_lose_no_command(tmp_path):
    old, values, unknown = unpack(tmp_path / "release"), [], []
    (old / "examples").symlink_to(ROOT / "examples")  # today's program on the last release

    def deploy(name, code):
        servers.start(name, code=code, port=servers.stop(name))
        servers.wait_for_voters(*"abc")
        wanted = len(values) + 300
        wait_until(lambda: len(values) >= wanted)
        words = ["examples.service.client", "counter", urls[name]]
        environment = ENVIRONMENT | {"PYTHONPATH": str(old)}
        command = [sys.executable, "-m", *words]
        values.append(int(subprocess.check_output(command, cwd=tmp_path, env=environment)))

    def upgrade():
        for name, code in ("a", ROOT), ("b", ROOT), ("a", old), ("c", ROOT), ("a", ROOT):
            deploy(name, code)

    async def increment(client, until):
        while not until.done():
            try:
                values.append(int((await client.submit(kv.Increment("counter"))).entry.value))
            except CommandFailed as error:
                unknown.append(error.indeterminate)
            await asyncio.sleep(0.05)

    async def main():
        async with aclosing(Client(tmp_path / "secrets", urls)) as client:
            task = asyncio.create_task(asyncio.to_thread(upgrade))
            await asyncio.gather(task, *(increment(client, task) for _ in range(16)))

    with Servers(tmp_path) as servers:
        for name in "abc":
            servers.start(name, code=old)
        servers.wait_for_voters(*"abc")
        urls = {name: f"https://127.0.0.1:{port + 2}" for name, port in servers.ports.items()}
        asyncio.run(main())

        [final] = {int(servers.call(name, "keys/counter")) for name in "abc"}
        print(f"{len(values)} commands were acknowledged, and {len(unknown)} failed")
        assert len(values) == len(set(values))
        assert max(values) <= final <= len(values) + sum(unknown)
