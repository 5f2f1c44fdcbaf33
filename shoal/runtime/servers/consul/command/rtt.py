"""`shoal consul rtt`: estimates the round-trip time between two nodes from network coordinates."""

from __future__ import annotations

from typing import Any, Final

from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option
from vivaldi import Coordinate


def rtt(line: Line) -> int:
    """Estimate the round-trip time between two nodes."""
    if not 1 <= len(line.rest) <= 2:
        raise CommandError("One or two node names must be specified", shows_usage=True)
    if line.has("wan"):
        known = _of_servers(line.client.get("/v1/coordinate/datacenters"))
        own = line.client.get("/v1/agent/self")
        here = f"{own['Config']['NodeName']}.{own['Config']['Datacenter']}"
    else:
        nodes = line.client.get("/v1/coordinate/nodes")
        known = {node["Node"]: node["Coord"] for node in nodes}
        here = ""
    first, second = line.rest[0], line.rest[1] if len(line.rest) > 1 else here
    if not second:
        second = line.client.get("/v1/agent/self")["Config"]["NodeName"]
    for name in (first, second):
        if name not in known:
            raise CommandError(f'Could not find a coordinate for node "{name}"')
    one, other = (Coordinate.from_json(known[name]) for name in (first, second))
    kind = "WAN" if line.has("wan") else "LAN"
    distance = one.distance_to(other) * 1000
    print(f"Estimated {first} <-> {second} rtt: {distance:.3f} ms (using {kind} coordinates)")
    return 0


def _of_servers(datacenters: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the WAN network coordinates of all servers, keyed by `NODE.DATACENTER`.

    A server can appear under several keys. If its node name already ends with `.DATACENTER`, the
    name itself is also a key. If the name contains dots, the part before the first dot also forms a
    key, such as `a.dc1` for `a.example.com`. Such a short key never replaces another server's full
    name.
    """
    abbreviated: dict[str, Any] = {}
    full: dict[str, Any] = {}
    for datacenter in datacenters:
        suffix = f".{datacenter['Datacenter']}"
        for server in datacenter["Coordinates"]:
            name, coordinate = server["Node"], server["Coord"]
            abbreviated[name.partition(".")[0] + suffix] = coordinate
            full[name + suffix] = coordinate
            if name.endswith(suffix):
                full.setdefault(name, coordinate)
    return abbreviated | full


COMMAND: Final = Command(
    run=rtt,
    about="Estimates the round-trip time between two nodes. The second node defaults to the "
    "agent's node.",
    takes="NODE [NODE]",
    options=(
        Option("wan", "Use WAN coordinates; each argument must name a server as NAME.DATACENTER."),
    ),
)
