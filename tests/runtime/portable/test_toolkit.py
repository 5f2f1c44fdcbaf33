"""`examples/drivers/toolkit.py` in real processes."""

import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest

from tests.manual import ROOT
from tests.runtime.portable.helpers import ENVIRONMENT, TIMEOUT, Background, run
from tests.support.ports import free_place

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

EXAMPLE = str(ROOT / "examples" / "drivers" / "toolkit.py")


def test_the_note_and_the_lock_pass_to_the_next_leader(tmp_path):
    done = run([sys.executable, EXAMPLE], tmp_path, env=ENVIRONMENT | {"TMPDIR": str(tmp_path)})

    assert (done.returncode, done.stderr) == (0, "")
    before, killed, after = re.split(r"Killing the leader, (\S+)\.", done.stdout)
    names, clusters, nearest = zip(
        *re.findall(r"(\S+)  in cluster (\w+); nearest peer: (\S+)", before), strict=True
    )
    assert (len(set(names)), len(set(clusters))) == (3, 1)
    assert all(peer in set(names) - {name} for name, peer in zip(names, nearest, strict=True))
    assert all(f"{name}  event 'hello'" in before for name in names)
    assert "watch: 'lock' is free" in after
    assert f"took the lock, and found the note '{killed} was here'" in after
    assert not list(tmp_path.iterdir())


@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL"])
def test_a_signal_leaves_no_process_behind(tmp_path, name):
    with subprocess.Popen(
        [sys.executable, EXAMPLE],
        env=ENVIRONMENT | {"TMPDIR": str(tmp_path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as demo:
        for _ in range(3):
            assert b"started" in demo.stdout.readline()
        demo.send_signal(getattr(signal, name))
        _, errors = demo.communicate(timeout=TIMEOUT)  # until the servers close the pipes too

    assert demo.returncode
    if name != "SIGKILL":
        assert (errors, list(tmp_path.iterdir())) == (b"", [])


def is_free(address):
    host, _, port = address.rpartition(":")
    with socket.socket(type=socket.SOCK_DGRAM) as udp, suppress(OSError):
        udp.bind((host, int(port)))
        return True
    return False


def test_the_note_survives_a_kill_of_all_servers(tmp_path):
    seeds = [free_place() for _ in range(3)]

    def run_until(text):
        with ExitStack() as stack:
            servers = [
                stack.enter_context(Background(tmp_path, EXAMPLE, str(number), address, *seeds))
                for number, address in enumerate(seeds)
            ]
            servers[0].until(lambda: any(text in server.output() for server in servers))

    run_until("took the lock")
    if "WINEPREFIX" in ENVIRONMENT and not all(map(is_free, seeds)):
        pytest.skip("Wine has leaked the socket of a process that was killed while it received")
    run_until("was here")


@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
def test_a_stopped_holder_releases_its_lock(tmp_path):
    seeds = [free_place() for _ in range(3)]
    with ExitStack() as stack:
        servers = [
            stack.enter_context(Background(tmp_path, EXAMPLE, str(number), address, *seeds))
            for number, address in enumerate(seeds)
        ]
        servers[0].until(lambda: any("took the lock" in each.output() for each in servers))
        *others, holder = sorted(servers, key=lambda each: "took the lock" in each.output())

        holder._process.terminate()

        assert holder.wait() == 0
        assert "released the lock" in holder.output()
        others[0].until(lambda: any("was here" in each.output() for each in others))
        for server in sorted(others, key=lambda each: "was here" in each.output()):
            server._process.terminate()  # The new holder is last, and has no quorum.
            assert server.wait() == 0


@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
def test_the_last_server_takes_the_lock_after_the_others_retire(tmp_path):
    seeds = [free_place() for _ in range(3)]
    with ExitStack() as stack:
        servers = [
            stack.enter_context(Background(tmp_path, EXAMPLE, str(number), address, *seeds))
            for number, address in enumerate(seeds)
        ]
        servers[0].until(lambda: any("took the lock" in each.output() for each in servers))
        last, *others = sorted(servers, key=lambda each: "took the lock" in each.output())
        for server in others:
            server._process.send_signal(signal.SIGUSR1)
            assert server.wait() == 0
        last.until(lambda: "was here" in last.output())


@pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX signals")
def test_a_retired_server_runs_until_it_is_removed(tmp_path):
    seeds = [free_place() for _ in range(3)]
    with ExitStack() as stack:

        def start(at):
            return stack.enter_context(Background(tmp_path, EXAMPLE, str(at), seeds[at], *seeds))

        servers = [start(at) for at in range(3)]
        for server in servers:
            server.wait_for("event 'hello'")
        servers[0].kill()
        servers[1]._process.send_signal(signal.SIGUSR1)
        servers[1].wait_for("left the")
        with pytest.raises(subprocess.TimeoutExpired):
            servers[1]._process.wait(4)
        start(0)
        assert servers[1].wait() == 0
