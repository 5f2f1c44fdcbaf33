"""Reports about an agent and its host, for operators and dashboards."""

from __future__ import annotations

import asyncio
import os
import platform
import shutil
import time
from typing import TYPE_CHECKING, Any, Final

from shoal import __version__
from shoal.base.platforms import physical_memory
from shoal.runtime.servers.consul.agent.node import VERSION
from shoal.runtime.servers.consul.agent.servers import Consensus, consensus
from shoal.runtime.servers.consul.rules.definitions import kind_of

if TYPE_CHECKING:
    from raft import Raft
    from shoal.runtime.servers.consul.agent.agent import Agent

#: Go's names for CPU architectures.
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}


async def statistics(agent: Agent) -> dict[str, dict[str, str]]:
    """Return the statistics of `consul info` as strings, grouped by section."""
    checks = [kind_of(check.definition) for check in agent.local.checks.values()]
    figures = {
        "agent": {
            "check_monitors": str(checks.count("script")),
            "check_ttls": str(checks.count("ttl")),
            "checks": str(len(checks)),
            "services": str(len(agent.local.services)),
        },
        "build": {"prerelease": "shoal", "revision": __version__, "version": VERSION},
        "consul": {
            "acl": "enabled" if agent.settings.acl_enabled else "disabled",
            "server": _word(agent.settings.server),
        },
        "runtime": {
            "arch": _ARCHITECTURES.get(platform.machine(), platform.machine()),
            "cpu_count": str(os.cpu_count()),
            "goroutines": str(len(asyncio.all_tasks())),
            "max_procs": str(os.cpu_count()),
            "os": platform.system().lower(),
            "version": f"python{platform.python_version()}",
        },
        "serf_lan": agent.node.machine.statistics(),
    }
    store = agent.node.machine.store
    if store is None:
        figures["consul"]["known_servers"] = str(len(agent.node.machine.servers))
        return figures
    known = await consensus(agent)
    figures["consul"] |= {
        "bootstrap": _word(agent.settings.bootstrap_expect == 1),
        "known_datacenters": str(len(await agent.datacenters.names())),
        "leader": _word(agent.node.leads),
        "leader_addr": known.leader,
    }
    if foreign := agent.node.foreign_names:
        figures["consul"]["foreign_servers"] = ",".join(foreign)
    figures["raft"] = _raft_statistics(agent, store.raft, known)
    if wide := agent.datacenters.statistics():
        figures["serf_wan"] = wide
    return figures


def _raft_statistics(agent: Agent, raft: Raft, known: Consensus) -> dict[str, str]:
    contact, is_led = agent.node.contact()
    status, snapshot = raft.status(), raft.snapshot
    servers = " ".join(
        f"{{Suffrage:{'Voter' if peer.votes else 'Nonvoter'} ID:{peer.id} Address:{peer.address}}}"
        for peer in known.servers
    )
    return {
        "applied_index": str(status.applied_index),
        "commit_index": str(status.commit_index),
        "fsm_pending": str(status.commit_index - status.applied_index),
        "last_contact": ("0" if agent.node.leads else f"{contact}ms") if is_led else "never",
        "last_log_index": str(status.last_index),
        "last_log_term": str(raft.term_at(status.last_index) or status.term),
        "last_snapshot_index": str(status.snapshot_index),
        "last_snapshot_term": str(0 if snapshot is None else snapshot.term),
        "latest_configuration": f"[{servers}]",
        "latest_configuration_index": str(status.configuration_index),
        "num_peers": str(len(known.voters) - 1),
        "protocol_version": "3",
        "protocol_version_max": "3",
        "protocol_version_min": "0",
        "snapshot_version_max": "1",
        "snapshot_version_min": "0",
        "state": status.role.name.capitalize(),
        "term": str(status.term),
    }


def _word(value: object) -> str:
    return "true" if value else "false"


def host() -> dict[str, Any]:
    """Return information about the host."""
    disk = shutil.disk_usage("/")
    return {
        "Memory": {"total": physical_memory()},
        "CPU": [{"cpu": number} for number in range(os.cpu_count() or 1)],
        "Host": {"hostname": platform.node(), "os": platform.system().lower()},
        "Disk": {"path": "/", "total": disk.total, "free": disk.free, "used": disk.used},
        "CollectionTime": time.time_ns(),
        "Errors": None,
    }
