"""Network coordinates of nodes: `/v1/coordinate`, and sorting by distance."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf, isfinite
from typing import Final, TypeVar

from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.state.access import READ, WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.inventory import find_node
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.tree import Record
from vivaldi import Coordinate

T = TypeVar("T")

#: The number of dimensions of a Serf coordinate.
DIMENSIONS: Final = 8


def update(state: Draft, node: str, segment: str, coordinate: Record) -> None:
    """Store the coordinate of a node; do nothing if the node is not registered."""
    need(state.access, "node", node, WRITE)
    vector = coordinate.get("Vec") or []
    rest = [coordinate.get(name, 0.0) for name in ("Error", "Adjustment", "Height")]
    if len(vector) != DIMENSIONS or not all(map(isfinite, (*vector, *rest))):
        raise ConsulError(500, "incompatible coordinate")
    known = find_node(state, node)
    if known is not None:
        if state.checks_records:
            need(state.access, "node", known["Node"], WRITE)
        kept = {"Vec": vector, "Error": rest[0], "Adjustment": rest[1], "Height": rest[2]}
        record = {"Node": node, "Segment": segment, "Coord": kept}
        if state.put(record, "coordinates", node.lower(), segment):
            state.touch("coordinates")


def nodes(state: Reader, near: str) -> Found:
    """Return the coordinates of the nodes for which the request has read permission.

    If `near` names a node that has a coordinate, the result is sorted by distance from that node.
    """
    shown = [
        _describe(record)
        for record in state.records("coordinates")
        if state.access.allows("node", record["Node"], READ)
    ]
    return state.found(by_distance(state, near, shown, lambda entry: entry["Node"]), "coordinates")


def node(state: Reader, name: str) -> Found:
    """Return the network coordinates of a node, one for each network segment."""
    if not state.access.allows("node", name, READ):
        raise denied()
    shown = [
        _describe(record)
        for record in state.records("coordinates", name.lower())
        if state.access.allows("node", record["Node"], READ)  # the name may differ in case
    ]
    return state.found(shown, "coordinates")


def by_distance(
    state: Reader, near: str, values: Sequence[T], node_of: Callable[[T], str]
) -> list[T]:
    """Return `values` sorted by distance from the node `near`, with unknown distances last.

    Args:
        state: The request's view of the replicated state.
        near: The name of the reference node. If the name is "" or the node has no coordinate, the
            order is unchanged.
        values: The values to sort.
        node_of: Returns the name of the node to which a value belongs.
    """
    here = coordinate_of(state, near) if near else None
    if here is None:
        return list(values)
    found: dict[str, float] = {}
    for value in values:
        name = node_of(value)
        if name not in found:
            there = coordinate_of(state, name)
            # Use whole nanoseconds, so that nodes with nearly the same distance keep their order.
            found[name] = inf if there is None else int(here.distance_to(there) * 1e9)
    return sorted(values, key=lambda value: found[node_of(value)])


def coordinate_of(state: Reader, node: str) -> Coordinate | None:
    """Return a node's coordinate in the default network segment, or None if there is none."""
    record = state.record("coordinates", node.lower(), "")
    if record is None:
        return None
    fields = record["Coord"]
    return Coordinate(tuple(fields["Vec"]), fields["Error"], fields["Adjustment"], fields["Height"])


def _describe(record: Record) -> Record:
    return {name: record[name] for name in ("Node", "Segment", "Coord")}


CALLS: Final = (update, nodes, node)
