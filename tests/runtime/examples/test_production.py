"""Each supervisor file starts a working server, and systemd accepts the unit file."""

from __future__ import annotations

import argparse
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
import yaml

from shoal.base.process.arguments import Parser
from shoal.command.main import main
from shoal.runtime.command.serve import add_flags
from shoal.runtime.node.server.metrics import estimate_memory
from tests.manual import blocks
from tests.support.ports import free_place
from tests.support.processes import stop
from tests.support.production import FOLDER, image_words
from tests.support.serve import Process

pytestmark = pytest.mark.real_time


def unit_words() -> list[str]:
    line = re.search(r"^ExecStart=(.*)$", (FOLDER / "shoal.service").read_text(), re.MULTILINE)
    assert line is not None
    return line[1].split()


def pod_words() -> list[str]:
    *_, pods = yaml.safe_load_all((FOLDER / "statefulset.yaml").read_text())
    (container,) = pods["spec"]["template"]["spec"]["containers"]
    args: list[str] = container["args"]
    return image_words() + args


def compose_words() -> list[str]:
    services = yaml.safe_load((FOLDER / "compose.yaml").read_text())["services"]
    return image_words() + services["n1"]["command"]


@pytest.mark.parametrize(
    ("file", "words", "limit"),
    [
        ("shoal.service", unit_words, r"(?m)^MemoryMax=(\d+)G$"),
        ("compose.yaml", compose_words, r"mem_limit: (\d+)g"),
        ("statefulset.yaml", pod_words, r"limits: {memory: (\d+)Gi}"),
    ],
)
def test_the_memory_limit_fits_a_full_quota_of_small_entries(file, words, limit):
    parser = Parser()
    add_flags(parser)
    quota = parser.parse_args(words()[2:]).quota

    gibibytes = int(re.search(limit, (FOLDER / file).read_text())[1])

    assert estimate_memory(quota // 20, quota) < gibibytes << 30


@pytest.mark.parametrize("words", [unit_words, image_words, compose_words, pod_words])
def test_each_file_starts_a_server_with_flags_that_it_has(words: object) -> None:
    assert callable(words)
    _, command, *flags = words()
    parser = Parser()
    add_flags(parser)

    options: argparse.Namespace = parser.parse_args(flags)

    assert command == "serve"
    assert options.bind == "0.0.0.0"
    assert options.store_port == 8300


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is missing")
def test_systemd_takes_the_unit(tmp_path: Path) -> None:
    unit = (FOLDER / "shoal.service").read_text()
    environment = tmp_path / "shoal.env"
    environment.touch()
    changed = unit.replace("/etc/shoal.env", str(environment))
    (tmp_path / "shoal.service").write_text(changed.replace("/opt/shoal/bin/shoal", "/bin/true"))

    said = subprocess.run(
        ["systemd-analyze", "verify", tmp_path / "shoal.service"],
        check=False,
        capture_output=True,
        text=True,
    )

    assert (said.returncode, said.stdout + said.stderr) == (0, "")


class Pods:
    """Runs the StatefulSet's command once for each pod, as `kubectl` would."""

    def __init__(self, folder, stack):
        self._folder, self._stack = folder, stack
        self._running, self._starting = {}, []
        self.directory = ""  # below the volume
        self.addresses = [free_place() for _ in range(5)]

    def kubectl(self, *words):
        match words:
            case ("scale", "statefulset", "shoal", replicas):
                self._scale(int(replicas.removeprefix("--replicas=")))
            case ("rollout", "status", "statefulset", "shoal"):
                while self._starting:
                    self._starting.pop().wait_for("the store is ready")
            case ("exec", "shoal-0", "--", "shoal", *command):
                assert main([*command, "--at", self.addresses[0]]) == 0
            case ("delete", "statefulset", "shoal", _):
                self._scale(0)
            case ("exec", "-i", "shoal-restore", "--", "shoal", *command, "<", file):
                command = [word.replace("/data", str(self._folder / "0")) for word in command]
                with (self._folder / file).open("rb") as given:
                    command = [sys.executable, "-m", "shoal", *command]
                    subprocess.run(command, stdin=given, check=True)
            case _:
                assert re.search(r"restore.yaml|shoal-restore", words[-1]), words

    def _scale(self, replicas):
        for number in range(len(self._running), replicas):
            data = self._folder / str(number) / self.directory
            own = {"$(POD)": f"shoal-{number}", "/data": str(data)}
            own |= {"0.0.0.0": self.addresses[number], "shoal": self.addresses[0]}
            own |= {"8300": "0", "0.0.0.0:9102": free_place()}
            self._running[number] = Process(*(own.get(word, word) for word in pod_words()[1:]))
            self._starting.append(self._running[number])
            self._stack.callback(stop, self._running[number])
        while len(self._running) > replicas:
            assert self._running.popitem()[1].end(signal.SIGTERM)[0] == 0


@pytest.mark.slow
def test_the_documented_scaling_ends_with_three_voters(tmp_path, capsys):
    (steps,) = [text for text in blocks("runtime/deploy.md", "sh") if "kubectl scale" in text]
    with ExitStack() as stack:
        pods = Pods(tmp_path, stack)
        pods.kubectl("scale", "statefulset", "shoal", "--replicas=3")
        pods.kubectl("rollout", "status", "statefulset", "shoal")

        for line in filter(None, steps.splitlines()):
            pods.kubectl(*line.split()[1:])

    table = capsys.readouterr().out
    assert re.findall(r"^(shoal-\d) .* (?:leader|follower) ", table, re.MULTILINE) == [
        f"shoal-{number}" for number in range(3)
    ]
    assert "of 3 voters" in table


@pytest.mark.slow
def test_the_documented_restore_returns_to_the_backup_and_keeps_the_old_data(tmp_path, capsys):
    (steps,) = [text for text in blocks("runtime/deploy.md", "sh") if "restore.yaml" in text]
    with ExitStack() as stack:
        pods = Pods(tmp_path, stack)

        def start():
            pods.kubectl("scale", "statefulset", "shoal", "--replicas=3")
            pods.kubectl("rollout", "status", "statefulset", "shoal")

        run = partial(pods.kubectl, "exec", "shoal-0", "--", "shoal")
        start()
        run("kv", "put", "colour", "saved")
        run("store", "backup", str(tmp_path / "shoal.backup"))
        run("kv", "put", "colour", "later")

        for line in steps.splitlines():
            pods.kubectl(*line.split()[1:])
        pods.directory = "restored"
        start()
        capsys.readouterr()
        run("kv", "get", "colour")

    assert capsys.readouterr().out.strip() == "saved"
    assert main(["store", "show", str(tmp_path / "0")]) == 0
