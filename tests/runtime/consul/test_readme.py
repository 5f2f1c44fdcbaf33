"""The manual's Consul examples work as shown."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.manual import page

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

MANUAL = page("servers/consul.md")


def block(language: str) -> str:
    """Return the first block of code in a language."""
    found = re.search(rf"```{language}\n(.*?)```", MANUAL, re.DOTALL)
    assert found is not None
    return found[1]


def test_the_three_commands_in_the_manual_start_a_cluster(tmp_path: Path) -> None:
    lines = elsewhere(block("sh")).replace("/tmp/", f"{tmp_path}/")
    lines = lines.replace("shoal consul", f"exec {sys.executable} -m shoal consul")
    with ExitStack() as stack:
        for line in lines.splitlines():
            agent = subprocess.Popen(
                ["sh", "-c", line.removesuffix("&")],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            stack.callback(agent.wait)
            stack.callback(agent.kill)
        deadline = time.monotonic() + 300
        while len(ask(elsewhere("http://127.0.0.3:8500/v1/catalog/nodes"))) != 3:
            assert time.monotonic() < deadline
            time.sleep(0.1)

        (question,) = re.findall(r"`(dig .*?)`", MANUAL)
        (ui,) = re.findall(r"<(http://.*?/ui/)>", MANUAL)
        with urlopen(elsewhere(ui), timeout=60) as answer:
            assert b"<title>" in answer.read()
        if shutil.which("dig") is None:
            pytest.skip("`dig` is not installed (Debian: dnsutils)")
        command = [*elsewhere(question).split(), "+short"]
        answered = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        assert sorted(answered.split()) == [elsewhere(f"127.0.0.{number}") for number in (1, 2, 3)]


def elsewhere(text: str) -> str:
    """Return the manual's words for a part of the loopback that no other process of tests has.

    Others may have a Consul on this machine.
    """
    high, low = divmod(os.getpid() % 50_000, 250)
    return text.replace("127.0.0.", f"127.{high + 30}.{low}.")


def ask(url: str) -> Any:
    """Return what JSON a server answers with, [] while there is none, or it waits for a leader."""
    try:
        with urlopen(url, timeout=60) as answer:
            return json.load(answer)
    except OSError:
        return []
