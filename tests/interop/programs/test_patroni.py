"""Patroni elects a PostgreSQL primary through `shoal consul`, with ACLs enabled."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import pytest

from shoal.consul import testing
from tests.interop.agents import until
from tests.interop.programs.running import answers, ask, end, find, started
from tests.shoal.consul.test_rights import MASTER, asker, token
from tests.shoal.ports import free_port

pytestmark = pytest.mark.interop

#: PostgreSQL doesn't run as root.
USER = {"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {}

#: Where Debian keeps its programs; elsewhere they are on the PATH.
DEBIAN = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")))


#: The rules that Patroni needs for its cluster "db".
RULES: Final = """
    key_prefix "service/db" { policy = "write" }  service "db" { policy = "write" }
    session "test" { policy = "write" }
"""


def configuration(
    name: str, directory: Path, consul: int, rest: int, secret: str = ""
) -> dict[str, Any]:
    """Return what Patroni has to know of one server."""
    place, port = f"127.0.0.1:{rest}", free_port()
    user = {"username": "postgres", "password": "secret"}
    return {
        "scope": "db",
        "name": name,
        "restapi": {"listen": place, "connect_address": place},
        "consul": {"host": f"127.0.0.1:{consul}", "token": secret, "register_service": True},
        "bootstrap": {
            "dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 3},
            "initdb": ["no-sync", {"encoding": "UTF8"}, {"locale": "C"}],
        },
        "postgresql": {
            "listen": f"127.0.0.1:{port}",
            "connect_address": f"127.0.0.1:{port}",
            "bin_dir": DEBIAN[-1] if DEBIAN else "",
            "data_dir": str(directory / name),
            "authentication": {"superuser": user, "replication": user},
            "parameters": {"unix_socket_directories": str(directory), "fsync": "off"},
            "pg_hba": ["host all all 127.0.0.1/32 md5", "host replication all 127.0.0.1/32 md5"],
        },
    }


@pytest.fixture
def directory() -> Iterator[Path]:
    """Return a directory that PostgreSQL's user can access, unlike pytest's directories."""
    with TemporaryDirectory(prefix="patroni-") as made:
        if USER:
            shutil.chown(made, **USER)
        yield Path(made)


def test_a_standby_takes_over_when_its_leader_ends(directory: Path) -> None:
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
