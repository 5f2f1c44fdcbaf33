"""Patroni elects a PostgreSQL primary through `shoal etcd` and `shoal zookeeper`."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

import pytest

import shoal.etcd
import shoal.zookeeper
from shoal.runtime.servers.common.testing import RunningServer
from tests.interop.agents import until
from tests.interop.programs.running import answers, end, find, started
from tests.support.patroni import DEBIAN, USER, configuration, directory
from tests.support.ports import free_port

__all__ = ["directory"]  # a fixture

pytestmark = pytest.mark.interop


@pytest.mark.parametrize(
    ("kind", "run"), [("etcd3", shoal.etcd.server), ("zookeeper", shoal.zookeeper.server)]
)
def test_a_standby_takes_over_when_its_leader_ends(
    directory: Path, kind: str, run: Callable[[], AbstractContextManager[RunningServer]]
) -> None:
    patroni = find("patroni", "apt-get install patroni python3-etcd python3-kazoo postgresql")
    if not DEBIAN:
        find("initdb", "apt-get install postgresql")
    with run() as store, ExitStack() as stack:
        rest = {name: free_port() for name in ("pg1", "pg2")}
        servers = {}

        def start(name: str) -> None:
            settings = configuration(name, directory, 0, rest[name])
            del settings["consul"]
            settings[kind] = {"hosts": [str(store)]}
            file = directory / f"{name}.yml"  # JSON is YAML
            file.write_text(json.dumps(settings))
            servers[name] = stack.enter_context(
                started([patroni, file], directory, name=name, **USER)
            )

        def leads(name: str) -> bool:
            return answers(f"http://127.0.0.1:{rest[name]}/primary")

        start("pg1")
        until(lambda: leads("pg1"))
        start("pg2")
        until(lambda: answers(f"http://127.0.0.1:{rest['pg2']}/replica"))

        end(servers["pg1"])

        until(lambda: leads("pg2"))
