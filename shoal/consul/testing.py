"""Runs an in-process Consul-compatible server for tests, without a binary or container.

    with shoal.consul.testing.server() as consul:
        client = py_consul.Consul(port=consul.port)

When the `with` block begins, the cluster has a leader, and the server's node is in the catalog. The
server runs on a thread, so frozen time and forks affect it. The pytest fixture `shoal_consul` runs
it in a child process instead.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any, cast

from attrs import asdict

from shoal.runtime.servers.common.hosting import Host
from shoal.runtime.servers.common.testing import RunningServer
from shoal.runtime.servers.consul.agent.agent import Agent
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.hosting import Hosted

__all__ = ["Server", "Settings", "running", "server"]


class Server(RunningServer):
    """A `RunningServer` in this process, as `server` and `running` yield it."""

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._host = host

    @property
    def agent(self) -> Agent:
        """The first server's `Agent`, which `start` and `reset` replace.

        The agent runs on another thread, so use the HTTP API instead of calling its methods.
        """
        return cast("Hosted", self._host.servers[0]).agent


@contextmanager
def server(*, servers: int = 1, **settings: Any) -> Iterator[Server]:
    """Run a server for the duration of a `with` block, and discard its data on exit.

    Args:
        servers: The number of servers in the cluster.
        settings: Overrides of the default settings, by their attribute names in `Settings`. For
            example: `acl_enabled=True, acl_tokens={"initial_management": "..."}`.

    Raises:
        TypeError: A setting is unknown.
        TimeoutError: The server is not ready within 30 seconds.
    """
    with closing(Host()) as host:
        host.open("consul", servers, settings)
        yield Server(host)


@contextmanager
def running(settings: Settings) -> Iterator[Server]:
    """Run an agent in a thread for the duration of a `with` block.

    Args:
        settings: The agent's settings.

    Raises:
        TimeoutError: The agent is not ready within 30 seconds.
    """
    with server(**asdict(settings, recurse=False)) as started:
        yield started
