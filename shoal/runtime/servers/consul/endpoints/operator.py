"""`/v1/operator/`: the Raft configuration, autopilot, and the gossip keyring."""

from __future__ import annotations

import base64
import binascii
import re
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from serfevents import KeyChange
from shoal.base.parsing.durations import format_duration
from shoal.runtime.servers.consul.agent.error_texts import several
from shoal.runtime.servers.consul.agent.keyrings import PoolAnswered
from shoal.runtime.servers.consul.agent.node import VERSION
from shoal.runtime.servers.consul.agent.servers import Consensus, Server, consensus
from shoal.runtime.servers.consul.endpoints.common import access_there
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.filters import GO_BOOLEANS
from shoal.runtime.servers.consul.rules.shapes import (
    FLAG,
    TEXT,
    Shape,
    any_value,
    duration,
    unsigned,
)
from shoal.runtime.servers.consul.state import autopilot
from shoal.runtime.servers.consul.state.access import READ, WRITE, Level
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_RELAYS_MAX: Final = 5


async def _need(agent: Agent, request: Request, level: Level) -> None:
    access = await access_there(agent, request)
    if not access.allows("operator", "", level):
        raise denied()


# --- Raft


@route("GET", "/v1/operator/raft/configuration")
async def raft_configuration(agent: Agent, request: Request) -> Response:
    """List the servers in the Raft configuration."""
    await agent.datacenters.check(request.datacenter)
    await _need(agent, request, READ)
    known = await consensus(agent, request.datacenter)
    servers = [
        {
            "ID": server.id,
            "Node": server.name,
            "Address": server.address,
            "Leader": server.leads,
            "ProtocolVersion": "3",
            "Voter": server.votes,
        }
        for server in known.servers
    ]
    return json_of({"Servers": servers, "Index": 0})


@route("DELETE", "/v1/operator/raft/peer")
async def remove_peer(agent: Agent, request: Request) -> Response:
    """Request that the leader remove a server, such as a failed one, from the Raft cluster."""
    id_, address = request.get("id"), request.get("address")
    if not id_ and not address:
        ways = "either ?id with the server's ID or ?address with IP:port of peer to remove"
        refuse(400, f"Bad request: Must specify {ways}")
    if id_ and address:
        refuse(400, "Bad request: Must specify only one of ?id or ?address")
    await _need(agent, request, WRITE)
    for server in (await consensus(agent, request.datacenter)).servers:
        if id_ in {server.id, server.raft_id} if id_ else server.address == address:
            await agent.write(request, autopilot.remove, server.raft_id)
            return empty()
    what = f'id "{id_}"' if id_ else f'address "{address}"'
    raise ConsulError(500, f"{what} was not found in the Raft configuration")


# --- autopilot

_CONFIGURATION: Final = Shape(
    "api.AutopilotConfiguration",
    {
        "CleanupDeadServers": FLAG,
        "LastContactThreshold": duration,
        "MaxTrailingLogs": unsigned,
        "MinQuorum": unsigned,
        "ServerStabilizationTime": duration,
        "RedundancyZoneTag": TEXT,
        "DisableUpgradeMigration": FLAG,
        "UpgradeVersionTag": TEXT,
        "CreateIndex": any_value,
        "ModifyIndex": any_value,
    },
)
_DURATIONS: Final = ("LastContactThreshold", "ServerStabilizationTime")


@route("GET", "/v1/operator/autopilot/configuration")
async def autopilot_configuration(agent: Agent, request: Request) -> Response:
    """Return the autopilot settings."""
    reply = await agent.read(request, autopilot.configuration)
    shown = reply.value | {name: format_duration(reply.value[name]) for name in _DURATIONS}
    return json_of(shown)


@route("PUT", "/v1/operator/autopilot/configuration")
async def configure_autopilot(agent: Agent, request: Request) -> Response:
    """Change the autopilot settings."""
    body = request.decode(_CONFIGURATION, "Bad request: Error parsing autopilot config: ")
    cas = request.get("cas") if request.has("cas") else None
    if cas is not None and not re.fullmatch(r"[0-9]+", cas):
        reason = f'strconv.ParseUint: parsing "{cas}": invalid syntax'
        refuse(400, f"Bad request: Error parsing cas value: {reason}")
    wanted = {name: body.get(name, value) for name, value in autopilot.DEFAULT.items()}
    index = None if cas is None else int(cas)
    if index == autopilot.INDEX:
        index = 0
    return json_of(await agent.write(request, autopilot.configure, wanted, index))


def _since(agent: Agent) -> str:
    began = datetime.fromtimestamp(time.time() - (time.monotonic() - agent.began), UTC)
    return began.isoformat().replace("+00:00", "Z")


def _health(agent: Agent, server: Server, known: Consensus) -> dict[str, Any]:
    return {
        "ID": server.id,
        "Name": server.name,
        "Address": server.address,
        "Version": VERSION,
        "LastContact": "0s",
        "LastTerm": known.term,
        "LastIndex": known.index,
        "Healthy": server.is_alive,
        "StableSince": _since(agent),
    }


@route("GET", "/v1/operator/autopilot/health")
async def autopilot_health(agent: Agent, request: Request) -> Response:
    """Return the health of a datacenter's servers."""
    await agent.read(request, autopilot.allowed)
    known = await consensus(agent, request.datacenter)
    servers = [
        _health(agent, server, known)
        | {
            "SerfStatus": "alive" if server.is_alive else "failed",
            "Leader": server.leads,
            "Voter": server.votes,
        }
        for server in known.servers
    ]
    status = 200 if known.is_healthy else 429
    body = {"Healthy": known.is_healthy, "FailureTolerance": known.tolerance, "Servers": servers}
    return json_of(body, status=status)


@route("GET", "/v1/operator/autopilot/state")
async def autopilot_state(agent: Agent, request: Request) -> Response:
    """Return the health of a datacenter's servers with their roles and metadata."""
    await agent.read(request, autopilot.allowed)
    known = await consensus(agent, request.datacenter)
    metas = await agent.node_metas(request)
    servers = {
        server.id: _health(agent, server, known)
        | {
            "NodeStatus": "alive" if server.is_alive else "failed",
            "ReadReplica": False,
            "Status": "leader" if server.leads else "voter" if server.votes else "non-voter",
            "Meta": metas.get(server.name),
            "NodeType": "voter",
        }
        for server in known.servers
    }
    tolerance = known.tolerance
    body = {
        "Healthy": all(server.is_alive for server in known.servers),
        "FailureTolerance": tolerance,
        "OptimisticFailureTolerance": tolerance,
        "Servers": servers,
        "Leader": next((server.id for server in known.servers if server.leads), ""),
        "Voters": [server.id for server in known.servers if server.votes],
    }
    return json_of(body)


# --- the keys of gossip

_KEY: Final = Shape("keyringArgs", {"Key": TEXT})


async def _keyring(agent: Agent, request: Request, change: KeyChange | None) -> Response:
    """Apply `change` to the gossip keyrings of all members; if `change` is None, list the keys."""
    relays, local = request.get("relay-factor"), request.get("local-only")
    if relays and not re.fullmatch(r"[-+]?[0-9]+", relays):
        reason = f'strconv.Atoi: parsing "{relays}": invalid syntax'
        refuse(400, f"Bad request: Error parsing relay factor: {reason}")
    if not 0 <= int(relays or 0) <= _RELAYS_MAX:
        reason = f"Relay factor must be in range: [0, {_RELAYS_MAX}]"
        refuse(400, f"Bad request: Invalid relay-factor: {reason}")
    if local and local not in GO_BOOLEANS:
        reason = f'strconv.ParseBool: parsing "{local}": invalid syntax'
        refuse(400, f"Bad request: Error parsing local-only: {reason}")
    is_local = GO_BOOLEANS.get(local, False)
    if change is None:
        body = {}
    else:
        body = request.decode(_KEY, "Bad request: Request decode failed: ")
        if is_local:
            reason = "local-only can only be set for list requests"
            refuse(400, f"Bad request: Invalid use of local-only: {reason}")
    access = await agent.access(request)
    if not access.allows("keyring", "", READ if change is None else WRITE):
        verb = "Reading" if change is None else "Modifying"
        refuse(500, f"{verb} keyring denied by ACLs")
    home = agent.settings.datacenter
    try:
        key = base64.b64decode(body.get("Key", ""), validate=True)
    except (binascii.Error, ValueError):
        reason = "illegal base64 data at input byte 0"
        refuse(500, several(f"WAN error: {reason}", f"{home} (LAN) error: {reason}"))
    pools = await agent.datacenters.gossip_keys(
        agent.token(request), change, key, everywhere=not is_local
    )
    if complaints := _complaints(pools):
        refuse(500, several(*complaints))
    if change is not None:
        return empty()
    keys = [
        {
            "WAN": pool.is_wide,
            "Datacenter": pool.datacenter,
            "Segment": "",
            "Keys": dict(pool.answered.keys),
            "PrimaryKeys": dict(pool.answered.primary_keys),
            "NumNodes": pool.answered.members,
        }
        for pool in pools
    ]
    return json_of(keys)


def _complaints(pools: list[PoolAnswered]) -> list[str]:
    """Return the error messages of a keyring operation, from all gossip pools."""
    found = []
    for pool in pools:
        if error := pool.answered.error:
            found.append(f"{'WAN' if pool.is_wide else f'{pool.datacenter} (LAN)'} error: {error}")
            found += [f"{name}: {text}" for name, text in pool.answered.messages]
    return found


@route("GET", "/v1/operator/keyring")
async def list_keys(agent: Agent, request: Request) -> Response:
    """List the gossip encryption keys that the members have installed."""
    return await _keyring(agent, request, None)


@route("POST", "/v1/operator/keyring")
async def install_key(agent: Agent, request: Request) -> Response:
    """Add an encryption key to the gossip keyring of every member."""
    return await _keyring(agent, request, KeyChange.INSTALL)


@route("PUT", "/v1/operator/keyring")
async def use_key(agent: Agent, request: Request) -> Response:
    """Make an installed gossip key the primary key, with which members encrypt messages."""
    return await _keyring(agent, request, KeyChange.USE)


@route("DELETE", "/v1/operator/keyring")
async def remove_key(agent: Agent, request: Request) -> Response:
    """Remove an encryption key from the gossip keyring of every member."""
    return await _keyring(agent, request, KeyChange.REMOVE)
