"""Patroni and its configuration."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from tests.support.ports import free_port

#: PostgreSQL doesn't run as root.
USER = {"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {}

#: Where Debian keeps its programs; elsewhere they are on the PATH.
DEBIAN = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")))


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
