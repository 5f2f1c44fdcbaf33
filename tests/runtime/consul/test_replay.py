"""Replays HTTP requests recorded from Consul 1.10 against `shoal consul`."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from shoal.consul.testing import running
from tests.conftest import REQUIRE_PEERS
from tests.runtime.consul.recorded import RECORDS, recording
from tests.support.consul.replay import cluster, environment

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

#: Exchanges that may differ, and why: by area, scenario and number.
TOLERATED = {
    ("agent", "self, members, host, metrics, monitor", 10): "a stream has a Content-Type here",
    ("acl", "the three ways to give a token", 14): "the message has a log index, which is higher",
    ("agent", "checks: HTTP", 12): "the check with the warning may be the last that changed",
    **{
        ("http", "http_config: blocked endpoints and own headers; the web page is on", number): (
            "the page forbids browsers what it doesn't need"
        )
        for number in (5, 6)
    },
    ("query", "mistakes", 21): "Allow names all methods, whatever the endpoint",
    ("query", "mistakes", 23): "OPTIONS has no body, whatever the endpoint",
    ("query", "mistakes", 24): "OPTIONS has no body, whatever the endpoint",
}

_PLACE = re.compile(r"(?P<area>\w+) / (?P<scenario>.*) / (?P<number>\d+): ")


def replay(urls: Sequence[str], *options: str) -> list[str]:
    """Replay recorded exchanges; return what differs and may not."""
    command = [sys.executable, f"{RECORDS}/replay.py", ",".join(urls), f"{RECORDS}/consul.json.gz"]
    done = subprocess.run([*command, *options], capture_output=True, text=True, check=False)
    assert "exchanges as recorded" in done.stdout, done.stdout + done.stderr
    found = []
    for each in re.split(r"\n(?=\S)", done.stdout):
        place = _PLACE.match(each)
        if place is not None and (*place.group(1, 2), int(place["number"])) not in TOLERATED:
            found.append(each)
    return found


def areas(name: str) -> list[str]:
    """Return the areas that an environment has scenarios of."""
    scenarios = recording("consul")["scenarios"]
    return sorted({each["area"] for each in scenarios if each["env"] == name})


def test_at_most_two_percent_of_exchanges_may_differ() -> None:
    scenarios = recording("consul")["scenarios"]
    exchanges = sum(count_exchanges(each["steps"]) for each in scenarios)

    assert exchanges > 1600
    assert len(TOLERATED) <= 0.02 * exchanges


def count_exchanges(steps: list[dict[str, Any]]) -> int:
    """Return how many requests some steps make."""
    return sum(("pause" not in each) + count_exchanges(each.get("while", [])) for each in steps)


@pytest.mark.parametrize("name", ["plain", "acl", "bootstrap", "keylist", "encrypt", "http"])
def test_a_single_server_answers_as_recorded(name: str, tmp_path: Path) -> None:
    def differences(area: str) -> list[str]:
        with running(environment(name, tmp_path / area)) as consul:
            return replay([consul.url], "--env", name, "--area", area)

    with ThreadPoolExecutor(8) as pool:  # they mostly wait
        found = [each for one in pool.map(differences, areas(name)) for each in one]

    assert found == []


def test_three_servers_and_a_client_answer_as_recorded(tmp_path: Path) -> None:
    with cluster(tmp_path) as agents:
        found = replay([each.url for each in agents], "--env", "cluster", "--timeout", "12")

    assert found == []


@pytest.fixture(scope="module")
def older_client(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return where python-consul2 is, whose module has the same name as py-consul's."""
    place = str(tmp_path_factory.mktemp("older-client"))
    install = [sys.executable, "-m", "pip", "install", "--no-deps", "--target", place]
    done = subprocess.run([*install, "python-consul2", "six"], capture_output=True, check=False)
    if done.returncode and not os.environ.get(REQUIRE_PEERS):
        pytest.skip("python-consul2 could not be installed")
    assert done.returncode == 0, done.stderr
    assert Path(place, "consul").is_dir()
    return place


@pytest.mark.parametrize("name", ["plain", "acl"])
@pytest.mark.parametrize("is_older", [False, True], ids=["py-consul", "python-consul2"])
def test_a_third_party_client_finds_every_endpoint_it_calls(
    name: str, is_older: bool, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    first = [request.getfixturevalue("older_client")] if is_older else []
    path = os.pathsep.join([*first, os.environ["PYTHONPATH"]])
    settings = environment(name, tmp_path / "agent")
    with running(settings) as consul:
        address = [consul.host, str(consul.port), settings.acl_tokens.get("master", "")]
        command = [sys.executable, f"{RECORDS}/clients.py", *filter(None, address)]
        environ = os.environ | {"PYTHONPATH": path}
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=environ)

    assert done.returncode == 0, done.stdout + done.stderr
