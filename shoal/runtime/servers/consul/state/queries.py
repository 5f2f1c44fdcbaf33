"""Prepared queries: `/v1/query`.

Source: Consul agent/consul/prepared_query_endpoint.go, agent/consul/state/prepared_query.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Final, NoReturn

from shoal.base.parsing.durations import parse_duration
from shoal.runtime.node.state.versions import VERSIONS
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.definitions import Invalid, check_meta
from shoal.runtime.servers.consul.rules.templates import BadTemplate, check_template, render
from shoal.runtime.servers.consul.rules.text import check_uuid
from shoal.runtime.servers.consul.state.access import READ, WRITE, Access
from shoal.runtime.servers.consul.state.coordinates import by_distance
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.health import instances
from shoal.runtime.servers.consul.state.lookups import TEMPLATE
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.rights import access_from
from shoal.runtime.servers.consul.state.rights import resolve as resolve_rights
from shoal.runtime.servers.consul.state.tree import Record

_HIDDEN: Final = "<hidden>"


# --- writes


def create(state: Draft, query: Record) -> str:
    """Create a prepared query, and return its ID."""
    _check_right(state.access, query)
    _put(state, query)
    return str(query["ID"])


def update(state: Draft, query: Record) -> None:
    """Replace the prepared query that has the ID `query["ID"]`."""
    _check_right(state.access, query)
    _known(state, query["ID"])
    _put(state, query)


def delete(state: Draft, id_: str) -> None:
    """Delete the prepared query `id_`."""
    _known(state, id_)
    state.delete("queries", id_)
    state.touch("queries")


def _known(state: Draft, id_: str) -> Record:
    """Return the prepared query `id_`; raise unless it exists and the caller may modify it."""
    if (fault := check_uuid(id_)) is not None:
        _refuse(f"Prepared Query lookup failed: failed prepared query lookup: {fault}")
    known = state.record("queries", id_)
    if known is None:
        _refuse(f"Cannot modify non-existent prepared query: '{id_}'")
    _check_right(state.access, known)
    return known


def _put(state: Draft, query: Record) -> None:
    if (fault := _fault(query)) is not None:
        _refuse(f"Invalid prepared query: {fault}")
    session, name = query["Session"], query["Name"]
    if session and state.record("sessions", session) is None:
        _refuse(f'raft apply failed: invalid session "{session}"')
    if query["Template"]["Type"]:
        try:
            check_template(query)
        except BadTemplate as error:
            _refuse(f"raft apply failed: failed compiling template: {error}")
    for other in _rivals(state, query):
        if other["ID"] != query["ID"] and _clash(other, query):
            what = "ID" if name.lower() == other["ID"] else "name"
            _refuse(f"raft apply failed: name '{name}' aliases an existing query {what}")
    owner = None if not session and VERSIONS[state.version].consul_detaches_queries else session
    state.put(query, "queries", query["ID"], owner=owner, is_change=True)
    state.touch("queries")


def _rivals(state: Draft, query: Record) -> list[Record]:
    """Return the stored prepared queries whose name or ID equals `query["Name"]`.

    The comparison ignores case. The result is sorted by ID.
    """
    name = query["Name"].lower()
    found = [other for other in _templates(state) if other["Name"].lower() == name]
    found += _plain(state, name)
    if (owner := state.record("queries", name)) is not None:
        found.append(owner)
    return sorted(found, key=lambda other: str(other["ID"]))


def _plain(state: Reader, name: str) -> list[Record]:
    """Return the non-template prepared queries that are named `name`, ignoring case."""
    found = state.matching(name, "queries") if name else ()
    return [query for query in found if not query["Template"]["Type"]]


def _templates(state: Reader) -> Iterator[Record]:
    found = state.matching(TEMPLATE, "queries")
    return (query for query in found if query["Template"]["Type"])


def _clash(one: Record, other: Record) -> bool:
    """Return whether two prepared queries conflict, assuming that their names are equal.

    Two templates always conflict. Two ordinary queries conflict unless their name is empty. A
    template never conflicts with an ordinary query.
    """
    has_name = bool(other["Name"]) or bool(other["Template"]["Type"])
    return has_name and bool(one["Template"]["Type"]) == bool(other["Template"]["Type"])


def _fault(query: Record) -> str | None:
    """Validate a prepared query; return an error message, or None if these checks pass.

    The function `_put` makes further checks.
    """
    service, nearest = query["Service"], query["Service"]["Failover"]["NearestN"]
    if not query["Name"] and not query["Template"]["Type"] and not query["Session"]:
        return "Must be bound to a session"
    if query["Token"] == _HIDDEN:
        reason = "it looks like a query definition with a redacted token was submitted"
        return f"Bad Token '{_HIDDEN}', {reason}"
    if not service["Service"]:
        return "Must provide a Service name to query"
    if nearest < 0:
        return f"Bad NearestN '{nearest}', must be >= 0"
    try:
        check_meta(service["NodeMeta"] or {}, "NodeMeta filter")
    except Invalid as error:
        return str(error)
    return _ttl_fault(query["DNS"]["TTL"])


def _ttl_fault(text: str) -> str | None:
    try:
        length = parse_duration(text) if text else 0
    except ValueError as error:
        return f"Bad DNS TTL '{text}': {error}"
    return f"DNS TTL '{length}', must be >=0" if length < 0 else None


# --- reads


def query(state: Reader, id_: str) -> Found:
    """Look up the prepared query `id_`.

    The returned `Found` holds a one-element list with the query. If the query is unknown, the
    `Found` holds None instead.
    """
    if (fault := check_uuid(id_)) is not None:
        _refuse(f"failed prepared query lookup: {fault}")
    record = state.record("queries", id_)
    if record is None:
        return state.found(None, "queries")
    if _has_name(record) and not _may(state.access, record, READ):
        raise denied()
    return state.found([_shown(state.access, record)], "queries")


def queries(state: Reader) -> Found:
    """List the prepared queries that the request may read.

    An unnamed query that is not a template is listed only if the request has the `acl:write`
    permission.
    """
    shown = [
        _shown(state.access, record)
        for record in state.records("queries")
        if _may(state.access, record, READ)
    ]
    return state.found(shown, "queries")


def explain(state: Reader, name: str) -> Found:
    """Return the prepared query that `name` resolves to, or None.

    If `name` resolves to a template, the result is the template rendered for that name.
    """
    record = resolve(state, name)
    if record is not None and not _may(state.access, record, READ):
        raise denied()
    return Found(None if record is None else _shown(state.access, record), 0)


def execute(state: Reader, name: str, here: str, near: str, seed: int) -> Found:
    """Return the prepared query for `name` and the matching instances; None for an unknown name.

    Args:
        state: The request's view of the replicated state.
        name: A query's ID, a query's name, or a name that matches a query template.
        here: The node name of the agent that received the request. If `near` or the query's `Near`
            setting has the special value `_agent`, `here` is used in its place.
        near: The name of a node. The instances nearest to that node in the network come first. If
            the name is "", the query's `Near` setting is used.
        seed: The seed for shuffling the instances.
    """
    record = resolve(state, name)
    return Found(None if record is None else [record, run(state, record, here, near, seed)], 0)


def found_by(state: Reader, record: Record) -> Found:
    """Run a prepared query that another datacenter sent; return the matching local instances."""
    found = run(state, record, "", "", 0)
    shown = [instance | {"Checks": instance["Checks"] or None} for instance in found]
    return Found(shown, 0)


def run(state: Reader, record: Record, here: str, near: str, seed: int) -> list[Record]:
    """Return the service instances in this datacenter that match the prepared query `record`."""
    if record["Token"]:
        state = _by_rights_of(state, record["Token"])
    wanted = record["Service"]
    tags = [tag.lower() for tag in wanted["Tags"] or ()]
    needed = {tag for tag in tags if not tag.startswith("!")}
    unwanted = {tag[1:] for tag in tags if tag.startswith("!")}
    found = []
    for instance in instances(state, wanted["Service"], [], wanted["NodeMeta"] or {}):
        known = {tag.lower() for tag in instance["Service"]["Tags"] or ()}
        meta = instance["Service"]["Meta"] or {}
        if (
            _is_fine(instance, only_passing=wanted["OnlyPassing"], ignored=wanted["IgnoreCheckIDs"])
            and needed <= known
            and not unwanted & known
            and all(meta.get(key) == value for key, value in (wanted["ServiceMeta"] or {}).items())
        ):
            found.append(instance)
    Random(seed).shuffle(found)
    origin = near or wanted["Near"]
    origin = here if origin == "_agent" else origin
    return by_distance(state, origin, found, lambda instance: str(instance["Node"]["Node"]))


def _by_rights_of(state: Reader, token: str) -> Reader:
    """Return a `Reader` of the same state with the permissions of the ACL secret ID `token`.

    Raises:
        ConsulError: ACLs are enabled, and the token is unknown or has expired.
    """
    _, access = access_from(resolve_rights(state, token).value)
    return Reader(state.store, access, state.at, state.keys_index)


def _is_fine(instance: Record, *, only_passing: bool, ignored: list[str] | None) -> bool:
    """Return whether a service instance is healthy enough for a prepared query.

    The result is False if any health check is critical. If `only_passing` is true, every check must
    be passing. Checks whose IDs are in `ignored` are skipped.
    """
    statuses = {
        check["Status"] for check in instance["Checks"] if check["CheckID"] not in (ignored or ())
    }
    return not (statuses - {"passing"} if only_passing else statuses & {"critical"})


def resolve(state: Reader, name: str) -> Record | None:
    """Return the prepared query that `name` refers to, or None.

    `name` is tried as an ID, and then as a query's full name, ignoring case. If neither matches,
    the template whose name is the longest prefix of `name` is rendered and returned.
    """
    if check_uuid(name) is None:
        record = state.record("queries", name)
        if record is not None:
            return record
    for record in _plain(state, name):
        return record
    wanted = name.lower()
    fitting = (query for query in _templates(state) if wanted.startswith(query["Name"].lower()))
    best = max(fitting, key=lambda query: len(query["Name"]), default=None)
    return None if best is None else render(best, name)


# --- permissions


def _may(access: Access, record: Record, level: int) -> bool:
    """Return whether `access` grants the permission `level` on the prepared query `record`."""
    if _has_name(record):
        return access.allows("query", record["Name"], READ if level == READ else WRITE)
    return level != READ or access.allows("acl", "", WRITE)


def _has_name(record: Record) -> bool:
    """Return whether a prepared query has a name or is a template.

    ACL `query` rules apply only to named queries and templates. Any other query can be read,
    executed and changed by every client that knows the query's ID.
    """
    return bool(record["Name"] or record["Template"]["Type"])


def _check_right(access: Access, record: Record) -> None:
    if not _may(access, record, WRITE):
        raise denied()


def _shown(access: Access, record: Record) -> Record:
    """Return a prepared query, with `Token` redacted unless `access` includes `acl:write`."""
    if record["Token"] and not access.allows("acl", "", WRITE):
        return record | {"Token": _HIDDEN}
    return record


def _refuse(text: str) -> NoReturn:
    raise ConsulError(500, text)


CALLS: Final = (create, update, delete, query, queries, explain, execute, found_by)
