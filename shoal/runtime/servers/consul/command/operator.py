"""`shoal consul operator`: manages the Raft peers and the autopilot settings."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Final

from shoal.runtime.servers.consul.command.columns import columns
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

ABOUT: Final = "Manages the servers."

_AUTOPILOT: Final = "/v1/operator/autopilot/configuration"


# --- raft


def list_peers(line: Line) -> int:
    """List the servers in the Raft configuration."""
    found = line.client.get("/v1/operator/raft/configuration")["Servers"]
    rows = [
        (
            server["Node"],
            server["ID"],
            server["Address"],
            "leader" if server["Leader"] else "follower",
            str(server["Voter"]).lower(),
            server["ProtocolVersion"],
        )
        for server in found
    ]
    print(columns([("Node", "ID", "Address", "State", "Voter", "RaftProtocol"), *rows]))
    return 0


def remove_peer(line: Line) -> int:
    """Remove a server from the Raft configuration."""
    chosen = {name: line.get(name) for name in ("address", "id") if line.get(name)}
    if len(chosen) != 1:
        raise CommandError("Error removing peer: specify exactly one of -address and -id")
    line.client.ask("DELETE", "/v1/operator/raft/peer", None, chosen)
    ((name, value),) = chosen.items()
    print(f'Removed peer with {name} "{value}"')
    return 0


# --- autopilot


def get_config(line: Line) -> int:
    """Print the autopilot settings."""
    config = line.client.get(_AUTOPILOT)
    for name in _SHOWN:
        print(f"{name} = {_shown(config.get(name, _SHOWN[name]))}")
    return 0


#: The settings to print, in order, each with the value to print if the agent's response omits the
#: setting.
_SHOWN: Final[dict[str, Any]] = {
    "CleanupDeadServers": True,
    "LastContactThreshold": "200ms",
    "MaxTrailingLogs": 250,
    "MinQuorum": 0,
    "ServerStabilizationTime": "10s",
    "RedundancyZoneTag": None,
    "DisableUpgradeMigration": False,
    "UpgradeVersionTag": None,
}


def _shown(value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value) if value else '""' if value is None or value == "" else "0"


#: Maps each command-line option to the autopilot setting and to the method that parses the value.
_SETTINGS: Final[dict[str, tuple[str, Callable[[Line, str], Any]]]] = {
    "cleanup-dead-servers": ("CleanupDeadServers", Line.has),
    "last-contact-threshold": ("LastContactThreshold", Line.get),
    "max-trailing-logs": ("MaxTrailingLogs", Line.number),
    "min-quorum": ("MinQuorum", Line.number),
    "server-stabilization-time": ("ServerStabilizationTime", Line.get),
}


def set_config(line: Line) -> int:
    """Change the autopilot settings."""
    config = line.client.get(_AUTOPILOT)
    for option, (name, read) in _SETTINGS.items():
        if option in line.values:
            config[name] = read(line, option)
    index = config.pop("ModifyIndex", 0)
    options = {"cas": str(index)} if index else {}
    done = line.client.ask("PUT", _AUTOPILOT, json.dumps(config).encode(), options).json
    if not done:
        raise CommandError("Configuration could not be atomically updated, please try again")
    print("Configuration updated!")
    return 0


def state(line: Line) -> int:
    """Print the health of the servers."""
    found = line.client.get("/v1/operator/autopilot/state")
    if line.get("format") == "json":
        print(json.dumps(found, indent=4))
        return 0
    print(f"Healthy:                      {_shown(found['Healthy'])}")
    print(f"Failure Tolerance:            {found['FailureTolerance']}")
    print(f"Optimistic Failure Tolerance: {found['OptimisticFailureTolerance']}")
    print(f"Leader:                       {found['Leader']}\nVoters:")
    print("".join(f"   {id_}\n" for id_ in found["Voters"]) + "Servers:")
    for id_, server in sorted(found["Servers"].items()):
        print(f"   {id_}")
        for title, name in _SERVER.items():
            print(f"      {f'{title}:':<17}{_plain(server.get(name, ''))}")
        if meta := server.get("Meta"):
            print("      Meta")
            for key, value in sorted(meta.items()):
                print(f"         {json.dumps(key)}: {json.dumps(value)}")
    print()
    return 0


_SERVER: Final = {
    "Name": "Name",
    "Address": "Address",
    "Version": "Version",
    "Status": "Status",
    "Node Type": "NodeType",
    "Node Status": "NodeStatus",
    "Healthy": "Healthy",
    "Last Contact": "LastContact",
    "Last Term": "LastTerm",
    "Last Index": "LastIndex",
}


def _plain(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


COMMANDS: Final = {
    "raft list-peers": Command(run=list_peers, about="Lists the servers.", reads=True),
    "raft remove-peer": Command(
        run=remove_peer,
        failed="Error removing peer:",
        about="Removes a permanently failed server.",
        options=(
            Option("address", "The server's address with its port.", "address"),
            Option("id", "The server's ID.", "id"),
        ),
    ),
    "autopilot get-config": Command(
        run=get_config, about="Prints the autopilot settings.", reads=True
    ),
    "autopilot set-config": Command(
        run=set_config,
        about="Changes the stored autopilot settings. Shoal stores these settings for "
        "compatibility with Consul, but they have no effect.",
        options=(
            Option(
                "cleanup-dead-servers",
                "No effect; in Consul, whether dead servers are removed automatically.",
            ),
            Option(
                "last-contact-threshold",
                "No effect; in Consul, the maximum time without leader contact for a healthy "
                "server.",
                "duration",
            ),
            Option(
                "max-trailing-logs",
                "No effect; in Consul, the number of log entries by which a healthy server may "
                "lag.",
                "number",
            ),
            Option(
                "min-quorum",
                "No effect; in Consul, the minimum number of servers that autopilot keeps.",
                "number",
            ),
            Option(
                "server-stabilization-time",
                "No effect; in Consul, how long a new server must be healthy to become a voter.",
                "duration",
            ),
        ),
    ),
    "autopilot state": Command(
        run=state,
        about="Prints the health of the servers.",
        options=(Option("format", "The output format: pretty or json.", "format"),),
        reads=True,
    ),
}
