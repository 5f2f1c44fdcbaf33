"""The cluster that recorded requests are replayed against."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from shoal.consul.testing import Server, running
from shoal.runtime.servers.consul.agent.configuration import read_command_line
from shoal.runtime.servers.consul.agent.settings import Settings
from tests.runtime.consul.recorded import recording
from tests.support.ports import free_port


def environment(name: str, directory: Path, **changes: Any) -> Settings:
    """Return the settings of one of the recorded environments, with free ports."""
    config = recording("consul")["environments"][name]["config"]
    free = dict.fromkeys(("http", "dns", "server", "serf_lan", "serf_wan"), 0)
    ports = free | changes.pop("ports", {})
    directory.mkdir()
    file = directory / "settings.json"
    file.write_text(json.dumps(config | {"ports": ports} | changes))
    return read_command_line(["-config-file", str(file), "-data-dir", str(directory / "data")])


@contextmanager
def cluster(directory: Path) -> Iterator[list[Server]]:
    """Run the servers s1, s2 and s3, and the client c1, as they were recorded."""
    ports = [free_port() for _ in range(3)]
    common = {"retry_join": [f"127.0.0.1:{port}" for port in ports], "retry_interval": "1s"}
    every = [
        {"node_name": f"s{number}", "bootstrap_expect": 3, "ports": {"serf_lan": port}}
        for number, port in enumerate(ports, start=1)
    ]
    every.append({"node_name": "c1", "bootstrap_expect": 0, "server": False})
    settings = [
        environment("cluster", directory / str(each["node_name"]), **common, **each)
        for each in every
    ]
    with ExitStack() as stack, ThreadPoolExecutor(len(settings)) as pool:
        yield [*pool.map(lambda each: stack.enter_context(running(each)), settings)]
