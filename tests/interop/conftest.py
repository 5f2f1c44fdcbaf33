"""Fixtures that start Serf agents and Shoal members, and stop them after the test."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, ParamSpec, TypeVar

import pytest

from tests.interop.agents import SERF, Agent, Member, Process, Started, config
from tests.interop.pools import ENCRYPTION, Pool
from tests.interop.servers import ETCD, JAVA, Etcd, ZooKeeper

StartAgent = Callable[..., Agent]
StartMember = Callable[..., Member]
StartProcess = Callable[..., Process]

P = ParamSpec("P")
T = TypeVar("T", bound=Started | Member)


def required(peer: str | None, name: str, package: str) -> str:
    """Return `peer`. If it is missing, skip the test, or fail if `SHOAL_REQUIRE_PEERS=1`."""
    if peer is not None:
        return peer
    reason = f"the peer `{name}` is not installed (Debian: apt-get install {package})"
    if os.environ.get("SHOAL_REQUIRE_PEERS") == "1":
        pytest.fail(reason)
    pytest.skip(reason)


@pytest.fixture
def serf() -> str:
    """Require Serf's agent; return its path."""
    return required(SERF, "serf", "serf")


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Etcd]:
    """Start one etcd per test module. Each test must use separate keys."""
    required(ETCD, "etcd", "etcd-server")
    server = Etcd(tmp_path_factory.mktemp("etcd"))
    yield server
    server.kill()


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ZooKeeper]:
    """Start one ZooKeeper per test module. Each test must use a separate root node."""
    required(JAVA, "zookeeper", "zookeeper")
    server = ZooKeeper(tmp_path_factory.mktemp("zookeeper"))
    yield server
    server.kill()


def killed_after(make: Callable[P, T]) -> Iterator[Callable[P, T]]:
    """Yield a wrapper of `make`, and kill everything that the wrapper created on teardown."""
    started: list[T] = []

    def start(*args: P.args, **options: P.kwargs) -> T:
        started.append(make(*args, **options))
        return started[-1]

    try:
        yield start
    finally:
        for one in started:
            one.kill()


@pytest.fixture
def agent(serf: str, tmp_path: Path) -> Iterator[StartAgent]:
    """Start agents: `agent("them", key=...)`."""
    yield from killed_after(lambda name, *flags, **more: Agent(name, tmp_path, *flags, **more))


@pytest.fixture
def member() -> Iterator[StartMember]:
    """Start Shoal members in this process: `member("us", key=..., protocol_version=1)`."""

    def make(
        name: str,
        *,
        key: bytes | None = None,
        meta: bytes = b"",
        host: str = "127.0.0.1",
        **changes: Any,
    ) -> Member:
        return Member(name, config(**changes), key=key, meta=meta, host=host)

    yield from killed_after(make)


@pytest.fixture
def process() -> Iterator[StartProcess]:
    """Start Shoal members as processes: `process("us", seed)`."""
    yield from killed_after(Process)


@pytest.fixture
def bare(serf: str, tmp_path: Path) -> Iterator[Pool]:
    """An empty pool, unencrypted by default."""
    pool = Pool(tmp_path)
    yield pool
    pool.close()


@pytest.fixture(params=ENCRYPTION)
def empty(request: pytest.FixtureRequest, bare: Pool) -> Pool:
    """An empty pool, parametrised to run with and without encryption."""
    bare.settings = dict(ENCRYPTION[request.param])
    return bare
