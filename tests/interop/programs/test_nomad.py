"""Nomad registers its jobs' services in `shoal consul`, and renders templates from its data.

With ACLs enabled, each service and task logs in with a token that Nomad issues.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from shoal.consul import testing
from tests.interop.agents import until
from tests.interop.programs.running import (
    answers,
    ask,
    conda_forge,
    environment,
    find,
    started,
    until_it_answers,
)
from tests.support.ports import free_port

pytestmark = pytest.mark.interop

#: Nomad looks for a cloud around it and for Docker, unless it is told not to.
AGENT = """
disable_update_check = true
client {{
  options {{
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
    "driver.allowlist"     = "raw_exec"
  }}
}}
data_dir = "{directory}/nomad"
bind_addr = "127.0.0.1"
ports {{
  http = {http}
  rpc  = {rpc}
  serf = {serf}
}}
consul {{
  address = "127.0.0.1:{consul}"
  token   = "{token}"
  service_identity {{
    aud = ["consul.io"]
    ttl = "1h"
  }}
  task_identity {{
    aud = ["consul.io"]
    ttl = "1h"
  }}
}}
plugin "raw_exec" {{
  config {{ enabled = true }}
}}
"""

MASTER = "11111111-2222-3333-4444-555555555555"


def job(port: int) -> dict[str, Any]:
    """A port that Nomad chose could be one that another server of the tests has."""
    return {
        "ID": "web",
        "Name": "web",
        "Type": "service",
        "Datacenters": ["dc1"],
        "TaskGroups": [
            {
                "Name": "web",
                "Networks": [{"Mode": "host", "ReservedPorts": [{"Label": "http", "Value": port}]}],
                "Services": [{"Name": "web", "PortLabel": "http", "Provider": "consul"}],
                "Tasks": [
                    {
                        "Name": "server",
                        "Driver": "raw_exec",
                        "Consul": {},
                        "Config": {
                            "command": sys.executable,
                            "args": ["-m", "http.server", "-d", "local", "${NOMAD_PORT_http}"],
                        },
                        "Templates": [
                            {
                                "DestPath": "local/page",
                                "EmbeddedTmpl": '{{ key "colour" }}',
                            }
                        ],
                        "Resources": {"CPU": 50, "MemoryMB": 50},
                    }
                ],
            }
        ],
    }


def test_a_jobs_service_is_found_and_its_template_rendered(tmp_path: Path) -> None:
    nomad = find("nomad", conda_forge("nomad"))
    own = {"X-Consul-Token": MASTER}
    access = {"acl_enabled": True, "acl_default_policy": "deny", "acl_tokens": {"master": MASTER}}
    with testing.server(**access) as consul:
        ask(f"{consul.url}/v1/kv/colour", "PUT", b"blue", own)
        http, rpc, serf = (free_port() for _ in range(3))
        (tmp_path / "agent.hcl").write_text(
            AGENT.format(
                directory=tmp_path,
                http=http,
                rpc=rpc,
                serf=serf,
                consul=consul.port,
                token=MASTER,
            )
        )
        url = f"http://127.0.0.1:{http}/v1"
        with started([nomad, "agent", "-dev", "-config=agent.hcl"], tmp_path) as process:
            until_it_answers(process, f"{url}/status/leader")
            until(lambda: [node["Status"] for node in ask(f"{url}/nodes")] == ["ready"])
            keys = f"-jwks-url=http://127.0.0.1:{http}/.well-known/jwks.json"
            place = {"CONSUL_HTTP_ADDR": consul.url, "CONSUL_HTTP_TOKEN": MASTER}
            subprocess.run(
                [nomad, "setup", "consul", "-y", keys],
                env=environment(tmp_path) | place,
                check=True,
            )
            ask(f"{url}/jobs", "PUT", {"Job": job(free_port())})

            def found() -> list[Any]:
                services: list[Any] = ask(
                    f"{consul.url}/v1/health/service/web?passing", headers=own
                )
                return services

            until(found)
            service = found()[0]["Service"]
            page = f"http://{service['Address']}:{service['Port']}/page"
            until(lambda: answers(page))
            assert ask(page) == b"blue"

            tokens = ask(f"{consul.url}/v1/acl/tokens?authmethod=nomad-workloads", headers=own)
            assert len(tokens) == 2  # the service's and the task's
            ask(f"{consul.url}/v1/kv/colour", "PUT", b"green", own)
            until(lambda: ask(page) == b"green")
            ask(f"{url}/job/web?purge=true", "DELETE")
            until(lambda: not found())
            # An agent that stops before the task's executor has exited leaves it running.
            threads = Path(f"/proc/{process.pid}/task")
            until(lambda: not any(each.read_text() for each in threads.glob("*/children")))
