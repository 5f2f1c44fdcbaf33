"""Patroni elects a PostgreSQL primary through `shoal consul`, with ACLs enabled."""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from shoal.consul import testing
from tests.interop.agents import until
from tests.interop.programs.running import answers, ask, end, find, started
from tests.support.consul.tokens import MASTER, asker, token
from tests.support.patroni import (
    DEBIAN,
    USER,
    configuration,
    directory,  # noqa: F401
)
from tests.support.ports import free_port

pytestmark = pytest.mark.interop


#: The rules that Patroni needs for its cluster "db".
RULES: Final = """
    key_prefix "service/db" { policy = "write" }  service "db" { policy = "write" }
    session "test" { policy = "write" }
"""


def test_a_standby_takes_over_when_its_leader_ends(directory: Path) -> None:  # noqa: F811
    patroni = find("patroni", "apt-get install patroni python3-consul postgresql")
    if not DEBIAN:
        find("initdb", "apt-get install postgresql")
    access: dict[str, Any] = {"acl_enabled": True, "acl_default_policy": "deny"}
    access["acl_tokens"] = {"master": MASTER, "agent": MASTER}
    with testing.server(**access) as consul, ExitStack() as stack:
        _, secret = token(asker(consul), RULES)
        rest = {name: free_port() for name in ("pg1", "pg2")}
        servers = {}

        def start(name: str) -> None:
            file = directory / f"{name}.yml"  # JSON is YAML
            file.write_text(
                json.dumps(configuration(name, directory, consul.port, rest[name], secret))
            )
            servers[name] = stack.enter_context(
                started([patroni, file], directory, name=name, **USER)
            )

        def found(tag: str) -> list[str]:
            """Return the healthy servers of a role in the catalog."""
            path = f"/v1/health/service/db?passing&tag={tag}&token={MASTER}"
            told = ask(consul.url + path)
            return [each["Service"]["ID"].partition("/")[2] for each in told]

        start("pg1")
        until(lambda: found("primary") == ["pg1"])
        start("pg2")
        until(lambda: found("replica") == ["pg2"])
        until(lambda: answers(f"http://127.0.0.1:{rest['pg2']}/replica"))

        end(servers["pg1"])

        until(lambda: found("primary") == ["pg2"])
        assert answers(f"http://127.0.0.1:{rest['pg2']}/primary")
