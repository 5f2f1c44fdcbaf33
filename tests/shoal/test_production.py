"""Each supervisor file starts a working server, and systemd accepts the unit file."""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from shoal.command.serve import add_flags
from shoal.process.arguments import Parser

pytestmark = pytest.mark.real_time

FOLDER = Path(__file__).resolve().parents[2] / "examples" / "production"


def image_words() -> list[str]:
    """Return the command of the image."""
    text = (FOLDER / "Dockerfile").read_text()
    entry = re.search(r"^ENTRYPOINT (.*)$", text, re.MULTILINE)
    assert entry is not None
    words: list[str] = json.loads(entry[1])
    return words


def unit_words() -> list[str]:
    line = re.search(r"^ExecStart=(.*)$", (FOLDER / "shoal.service").read_text(), re.MULTILINE)
    assert line is not None
    return line[1].split()


def pod_words() -> list[str]:
    *_, pods = yaml.safe_load_all((FOLDER / "statefulset.yaml").read_text())
    (container,) = pods["spec"]["template"]["spec"]["containers"]
    args: list[str] = container["args"]
    return image_words() + args


@pytest.mark.parametrize("words", [unit_words, image_words, pod_words])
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
