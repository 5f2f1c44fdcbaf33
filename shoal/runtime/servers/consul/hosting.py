"""A Consul-compatible agent in a test cluster."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final

from attrs import evolve

from memberlist import Address
from shoal.base import timeouts
from shoal.runtime.servers.common.faults import Faults, FaultyProtocol
from shoal.runtime.servers.common.hosting import LOOPBACK, HostedServer
from shoal.runtime.servers.consul.agent.keys import tokens
from shoal.runtime.servers.consul.agent.serving import ServingAgent
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.web.connections import LimitedServer

#: Seconds to wait until the agent is ready.
START_TIMEOUT: Final = 30.0

_DEFAULTS: Final[Mapping[str, Any]] = {
    "node_name": "test",
    "server": True,
    "dev_mode": True,
    "bootstrap_expect": 1,
    "bind_addr": LOOPBACK,
    "raft_multiplier": 1,
    "http_port": 0,
    "dns_port": 0,
    "server_port": 0,
    "serf_lan_port": 0,
    "serf_wan_port": 0,
}


class _FaultyServer(LimitedServer):
    def __init__(self, faults: Faults, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._faults = faults

    def __call__(self) -> Any:
        return FaultyProtocol(super().__call__(), self._faults)


class _Agent(ServingAgent):
    """Keeps its Raft log and registrations in `directory` if the settings have no `data_dir`.

    `settings.data_dir` stays None, because tests copy the settings to start more agents.
    """

    directory: Path

    def _directory(self) -> Path | None:
        return (self.settings.data_dir or self.directory) if self.settings.server else None

    def _register(self, settings: Settings) -> None:
        super()._register(evolve(settings, data_dir=settings.data_dir or self.directory))


class Hosted(HostedServer):
    directory_option = "data_dir"
    cluster_options = (
        *("node_name", "node_id", "server", "bootstrap_expect", "join", "bind_addr"),
        *("http_port", "server_port", "serf_lan_port"),
    )

    agent: ServingAgent
    _node_id = ""
    _bound: Mapping[str, Address] = {}

    def _settings(self) -> Settings:
        given = dict(_DEFAULTS)
        if self.peers:
            given |= {
                "node_name": f"n{self.index + 1}",
                "bootstrap_expect": len(self.peers),
                "serf_lan_port": self.peers[self.index][0],
                "join": tuple(f"{LOOPBACK}:{port}" for (port,) in self.peers),
            }
        given |= self.options
        given |= {name: port for name, (_, port) in self._bound.items()}
        settings = Settings(**given)
        data_dir = settings.data_dir or (self.directory if settings.acl_token_persistence else None)
        return evolve(
            settings,
            data_dir=None if data_dir is None else Path(data_dir),
            node_id=self._node_id or settings.node_id,
            acl_tokens=tokens(settings.acl_tokens),
        )

    async def start(self, stack: AsyncExitStack) -> None:
        agent = _Agent(self._settings(), make_server=partial(_FaultyServer, self.faults))
        agent.directory = self.directory
        self.agent = await stack.enter_async_context(agent)
        self.address, self._node_id = agent.http_address, agent.id
        bound = {
            "http_port": agent.http_address,
            "https_port": agent.https_address,
            "dns_port": agent.dns_address,
            "serf_lan_port": agent.node.core.address,
        }
        self._bound = {name: address for name, address in bound.items() if address[1]}

    async def ready(self) -> None:
        async with timeouts.timeout(START_TIMEOUT):
            await self.agent.settled.wait()

    def bound(self) -> list[Address]:
        return list(self._bound.values())
