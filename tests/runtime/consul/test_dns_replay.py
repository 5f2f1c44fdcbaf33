"""Replays DNS queries recorded from Consul 1.10 against `shoal consul`."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from shoal.consul.testing import running
from shoal.runtime.servers.consul.agent.configuration import read_command_line
from tests.runtime.consul.recorded import RECORDS, recording

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["default", "ttl", "limits", "domain", "acl"])
def test_questions_get_the_recorded_answers(name: str, tmp_path: Path) -> None:
    recorded = recording("dns")["environments"][name]
    free = dict.fromkeys(("http", "dns", "server", "serf_lan", "serf_wan"), 0)
    file = tmp_path / "config.json"
    file.write_text(json.dumps(recorded["config"] | {"ports": free}))
    options = ["-dev", "-node=node1", "-node-meta=rack:r1", f"-config-file={file}"]

    with running(read_command_line(options)) as consul:
        place = "{}:{}".format(*consul.agent.dns_address)
        command = [sys.executable, f"{RECORDS}/replay_dns.py", consul.url, place]
        command += [f"{RECORDS}/dns.json.gz", "--env", name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout[-4000:] + done.stderr
