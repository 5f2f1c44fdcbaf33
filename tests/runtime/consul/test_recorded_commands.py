"""Replays commands recorded on a real Consul cluster of three servers and a client.

The recordings are stored outside the checkout, and the test is skipped without them. Numbers, IDs
and addresses may differ. So may the order of lines, because nodes respond in any order.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from shoal.consul.testing import Server
from tests.runtime.consul.recorded import RECORDS
from tests.support.consul.replay import cluster

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

_USAGE = "tells how it is used in words of its own"

#: Commands that may print something else, and why.
TOLERATED = {
    "consul event": _USAGE,
    "consul operator raft": _USAGE,
    "consul nonsense": _USAGE,
    "consul snapshot inspect b.snap": "the state has tables of its own",
    "tar tzf b.snap; tar xzOf b.snap SHA256SUMS; tar xzOf b.snap meta.json": "the same",
    "consul snapshot save -stale /no/dir/x": "names the file that was asked for",
    "consul version": "tells whose it is",
    "timeout 2 consul monitor | head -3": "nothing happened there meanwhile",
    "consul watch -type=service -service=consul -passingonly=true": (
        "lists the instances that pass; the original asks for a tag without a name, and finds none"
    ),
    "consul validate broken.json": "tells where the mistake is",
}

#: Commands that were typed with pauses, and how they wait for the same without: a machine may be
#: busy.
PATIENT = {
    "(consul lock locks/b 'sleep 2' & sleep 0.7; "
    "consul lock -timeout=300ms locks/b 'echo never'; echo \"rc $?\"; wait)": (
        "(consul lock locks/b 'touch held; until [ -e over ]; do sleep 0.1; done' & "
        "until [ -e held ]; do sleep 0.1; done; "
        "consul lock -timeout=300ms locks/b 'echo never'; echo \"rc $?\"; touch over; wait)"
    ),
    "(consul lock locks/b 'sleep 1' & sleep 0.5; consul kv get -recurse -detailed locks/b; wait)": (
        "rm held over; "
        "(consul lock locks/b 'touch held; until [ -e over ]; do sleep 0.1; done' & "
        "until [ -e held ]; do sleep 0.1; done; "
        "consul kv get -recurse -detailed locks/b; touch over; wait)"
    ),
    "timeout 2 consul monitor -log-level=nonsense": "consul monitor -log-level=nonsense",
    # An alarm signal makes `timeout` expire.
    "timeout 3 consul watch -type=key -key=app/port cat": (
        "timeout 60 consul watch -type=key -key=app/port cat > seen & "
        "until [ -s seen ]; do sleep 0.1; done; kill -ALRM $!; wait $!; code=$?; cat seen; "
        "exit $code"
    ),
}

#: Commands that change nothing, and are typed again while the cluster settles.
ASKS = re.compile("consul (members|catalog|exec|info|operator .* (list-peers|state)|rtt)")

#: Seconds after which an answer that isn't the recorded one never will be.
TIMEOUT = 60.0

VARIABLE = [
    (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}", "ID"),
    (r"127\.0\.0\.1:\d{4,5}", "ADDRESS"),
    (r"(port=)\d+", r"\1PORT"),
    (r"\b[0-9a-f]{8}\b", "ID"),
    (r"[\w+/]{43}=", "KEY"),
    (r"(Index:? +|Index\":|index = |to index )\d+", r"\1INDEX"),
    (r"(rtt:|Last Contact:|Last Term:|: up) .*", r"\1 ..."),
    (r" +", " "),
]

#: What stands for a moment or a machine in `consul info`; the names are compared.
_FIGURE = re.compile(r"^(\t\w+) = .*")

#: Any server may lead, so that a state in the list of servers is compared apart from its name.
_STATE = re.compile(r"\b(leader|follower)(?= +(true|false) )")

FILES = {
    "svc.json": '{"service": {"name": "web", "port": 80}}',
    "bad.json": '{"service": {"name": "web", "prt": 80}}',
    "broken.json": '{"service": {',
}


def comparable(text: str) -> list[str]:
    """Return what was printed without what differs from one cluster to the next."""
    lines = []
    for line in text.splitlines():
        plain = _FIGURE.sub(r"\1", line)
        lines += [each[1] for each in _STATE.finditer(plain)]
        plain = _STATE.sub("STATE", plain)
        for pattern, constant in VARIABLE:
            plain = re.sub(pattern, constant, plain)
        lines.append(plain.strip())
    return sorted(filter(None, lines))


def test_commands_print_the_output_recorded_from_consul(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # They were recorded before any agent had reported its coordinate.
    monkeypatch.setattr("shoal.runtime.servers.consul.agent.coordinate_update.PAUSE", 3600.0)
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    recorded = re.findall(
        r"^\$ (.*?)\n(.*?)\[exit (\d+), ",
        (RECORDS / "cli.txt").read_text(),
        re.DOTALL | re.MULTILINE,
    )
    assert len(recorded) > 100
    assert {command for command, *_ in recorded} >= TOLERATED.keys() | PATIENT.keys()

    differences = []
    with cluster(tmp_path) as agents:
        place = "{}:{}".format(*agents[1].agent.node.core.address)
        for command, expected, code in recorded:
            asked = agents[3 if "# at c1" in command else 0]
            line = PATIENT.get(command, command).replace("127.0.0.1:27099", place)
            wanted = [f"exit {code}"]
            if command not in TOLERATED:
                wanted += comparable(expected)
            deadline = time.monotonic() + (TIMEOUT if ASKS.match(command) else 0)
            while True:
                found = typed(line, asked, tmp_path)
                found = found if command not in TOLERATED else found[:1]
                if found == wanted or time.monotonic() > deadline:
                    break
            if found != wanted:
                differences.append((command, found, wanted))

    assert differences == []


def typed(line: str, asked: Server, directory: Path) -> list[str]:
    """Type a command; return its exit code, and what it printed as far as that is comparable."""
    done = subprocess.run(
        # A function isn't found by `timeout`; a program is.
        ["bash", "-c", line],
        cwd=directory,
        env=os.environ | {"CONSUL_HTTP_ADDR": asked.url, "PATH": program(directory)},
        capture_output=True,
        text=True,
        check=False,
    )
    errors = "".join(f"(stderr) {each}\n" for each in done.stderr.splitlines())
    return [f"exit {done.returncode}", *comparable(done.stdout + errors)]


def program(directory: Path) -> str:
    """Return a PATH on which `consul` is ours."""
    file = directory / "bin" / "consul"
    if not file.exists():
        file.parent.mkdir()
        file.write_text(f'#!/bin/sh\nexec {sys.executable} -m shoal consul "$@"\n')
        file.chmod(0o755)
    return f"{file.parent}{os.pathsep}{os.environ['PATH']}"
