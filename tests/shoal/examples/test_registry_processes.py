"""`examples/registry` in real processes: the README's command, and the guide's."""

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from examples.registry import messages
from examples.registry.udp import PURPOSE
from memberlist import Keyring
from shoal.disk import LogDirectory
from tests.manual import ROOT, blocks
from tests.support.ports import free_place
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

GUIDE = "how-to/discover-services.md"
MAIN = ["-m", "examples.registry"]
TIMEOUT = 120
KEY = "5e" * 32


@pytest.fixture
def start(tmp_path):
    """Start Python with some arguments. Unless it has `output`, read it with `communicate`."""
    environment = os.environ | {"PYTHONPATH": str(ROOT), "TMPDIR": str(tmp_path)}
    with ExitStack() as stack:

        def start(*args, output=None, key=""):
            process = subprocess.Popen(
                [sys.executable, *args],
                cwd=tmp_path,
                env=environment | {"KEY": key},
                text=True,
                stdout=stack.enter_context(output.open("a")) if output else subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start


def finish(process):
    """Wait until the process and all its children, which share its stderr, have exited."""
    output, errors = process.communicate(timeout=TIMEOUT)
    return process.returncode, output, errors


def test_the_demonstration_prints_what_the_readme_shows(start, tmp_path):
    def without_ranking(text):
        return re.sub(r"web\d:80 \([\d.]+ ms\)", "INSTANCE", text)

    status, output, errors = finish(start(*MAIN))

    assert (status, errors, list(tmp_path.iterdir())) == (0, "", [])
    assert f"```text\n{without_ranking(output)}```" in without_ranking(
        (ROOT / "README.md").read_text()
    )


def test_a_wrong_result_fails_the_demonstration(start, tmp_path):
    code = (
        "from examples.registry import cli, demo, messages\n"
        "demo.Lookup = lambda service, index: messages.Lookup('other')\n"
        "cli.main()"
    )

    status, _, errors = finish(start("-c", code))

    assert (status, list(tmp_path.iterdir())) == (1, [])
    assert errors.startswith("FAILED: expected the instances")


@pytest.mark.parametrize(
    ("name", "created"), [("SIGINT", "tmp*"), ("SIGTERM", "*/3"), ("SIGKILL", "*/3")]
)
def test_a_signal_leaves_no_process_behind(start, tmp_path, name, created):
    demo, number = start(*MAIN), getattr(signal, name)
    wait_until(lambda: list(tmp_path.glob(created)))
    demo.send_signal(number)

    status, _, errors = finish(demo)

    assert status in (128 + number, -signal.SIGKILL)
    if name != "SIGKILL":
        assert (errors, list(tmp_path.iterdir())) == ("", [])


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("agent TAKEN web=a:1", "cannot listen on"),
        ("agent 127.0.0.1:0 web", "SERVICE=HOST:PORT"),
        ("agent 127.0.0.1:0 web=a:1 web=a:2", "one SERVICE=HOST:PORT for each service"),
        ("agent 127.0.0.1:0 web=80", "address"),
        ("server localhost:1 data", "expected an IPv4 address"),
        ("server FREE used", "used is in use"),
        ("server 127.0.0.1:0 data", "is not one of the --servers"),
        ("server FREE data --servers FREE", "must be three different addresses"),
        ("agent FREE --servers TAKEN,TAKEN,FREE", "must be three different addresses"),
        ("server FREE data --registry a,b", "a registry's name must consist of"),
        (f"server FREE data --registry {'a' * 65}", "at most 64 characters"),
        ("agent 192.0.2.1:7011", "beyond loopback: set KEY"),
        ("lookup web --servers 192.0.2.1:7001", "beyond loopback: set KEY"),
        ("lookup a/b", "service"),
        ("lookup web", "no server answers"),
    ],
)
def test_a_mistake_is_explained(start, tmp_path, command, message):
    with socket.socket(type=socket.SOCK_DGRAM) as silent, closing(LogDirectory(tmp_path / "used")):
        silent.bind(("127.0.0.1", 0))
        taken = "{}:{}".format(*silent.getsockname())
        if "--servers" not in command:
            command += f" --servers TAKEN,FREE,{free_place()}"
        words = command.replace("TAKEN", taken).replace("FREE", free_place()).split()
        status, _, errors = finish(start(*MAIN, *words))

    assert status in (1, 2)
    assert message in errors.partition("error: ")[2]
    assert "Traceback" not in errors
    assert not (tmp_path / "data").exists()


def test_a_key_hides_each_datagram_and_excludes_a_sender_without_it(start):
    keyring = Keyring([bytes.fromhex(KEY)])
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(TIMEOUT)
        servers = "{}:{}".format(*server.getsockname())
        client = start(*MAIN, "lookup", "payroll", "--servers", servers, key=KEY)
        data, source = server.recvfrom(65536)
        request = messages.decode(keyring.open(data, PURPOSE))
        forged, real = (messages.Listing([], 0, index, id=request.id) for index in (1, 2))
        server.sendto(messages.encode(forged), source)
        assert server.recv(65536) != data  # It retries, with another nonce.
        assert client.poll() is None
        server.sendto(keyring.seal(messages.encode(real), PURPOSE, bytes(12)), source)

    assert finish(client)[::2] == (0, "")
    assert b"payroll" not in data
    assert request.service == "payroll"


def test_running_the_folder_names_the_right_command(start):
    assert "python -m examples.registry" in finish(start(ROOT / "examples" / "registry"))[2]


def test_the_guides_commands_and_health_check(start, tmp_path):
    places = {f"127.0.0.1:{port}": free_place() for port in (7001, 7002, 7003, 7011, 7012, 7013)}
    log, watched = tmp_path / "log", tmp_path / "watched"

    def moved(text):
        return re.sub(r"127\.0\.0\.1:70\d\d", lambda found: places[found[0]], text)

    def run(line, output=log):
        seeds = ",".join(list(places.values())[: 3 if "lookup" in line else 1])
        return start(*moved(line).split()[1:], "--servers", seeds, output=output, key=KEY)

    def await_listing(*addresses):
        def last():
            return re.findall(r"\S+:\d+", watched.read_text().strip().rpartition("\n")[2])

        wait_until(lambda: last() == list(addresses))

    members, (deploy, watch) = (block.splitlines() for block in blocks(GUIDE, "sh"))
    *servers, first, _ = map(run, members)
    wait_until(lambda: log.read_text().count("registered") >= 3)
    assert finish(run(deploy)) == (0, None, "")
    wait_until(lambda: log.read_text().count("deploy v2") == 5)
    run(watch, watched)
    await_listing("web2:80", "web1:80")
    first.send_signal(signal.SIGINT)
    assert finish(first) == (0, None, "")
    await_listing("web2:80")

    for server in servers:
        server.terminate()
        assert finish(server) == (0, None, "")
    for line in members[:3]:
        run(line)
    with socket.create_server(("127.0.0.1", 0)) as service:
        port = str(service.getsockname()[1])
        checked = start("-c", moved(blocks(GUIDE, "python")[0].replace("8000", port)), key=KEY)
        await_listing("web2:80", f"127.0.0.1:{port}")
    await_listing("web2:80")
    checked.terminate()
    assert finish(checked)[::2] == (0, "")
