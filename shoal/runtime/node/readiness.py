"""Whether a node is ready, so that a rolling restart may continue with the next server."""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet

from raft.discovery.bootstrap import is_bootstrapped
from raft.discovery.peers import server_name
from shoal.errors import NotRunning
from shoal.runtime.node.admin.service import REMOVED
from shoal.runtime.node.cluster.server_tag import ServerInfo, as_peers
from shoal.runtime.node.core import NodeCore, is_disk_full


def why_not_ready(core: NodeCore) -> str:
    """See `Node.why_not_ready`."""
    try:
        core.store_client()
    except NotRunning as error:
        return "waiting for free disk space" if is_disk_full(error) else str(error)
    if core.server is None:
        alive = {id_: known for id_, known in core.machine.servers.items() if known.is_alive}
        exists = is_bootstrapped(as_peers(alive))
        return "" if exists else "waiting for a server of a bootstrapped cluster"
    return _cluster_problem(core) or core.server.problem


def _cluster_problem(core: NodeCore) -> str:
    machine = core.machine
    assert machine.store is not None
    raft, servers = machine.store.raft, machine.servers
    if problem := (REMOVED if machine.is_removed else machine.store.machine.problem):
        return problem
    if not machine.cluster:
        own = servers.get(raft.id)  # without `expect`, the node decides
        expect = (core.settings.expect or 0) if own is None else own.server.expect
        return describe_bootstrap_wait(servers, expect)
    voters = raft.configuration
    if raft.leader is None:
        names = {id_: known.name for id_, known in servers.items()}
        alive = {id_ for id_, known in servers.items() if known.is_alive}
        return describe_leader_wait(set(voters.voters), names, alive)
    if raft.id not in voters.voters or (voters.is_joint and raft.id not in voters.voters_outgoing):
        cause = core.server.problem if core.server else ""
        return f"{cause or 'catching up with the leader'}; not a voter yet"
    return ""


def describe_bootstrap_wait(servers: Mapping[str, ServerInfo], expect: int) -> str:
    """Describe what a server is waiting for before it belongs to a Raft cluster.

    Args:
        servers: The known servers by ID, including this one.
        expect: Number of servers needed to bootstrap a cluster; 0 if this server never bootstraps,
            and only joins an existing cluster.
    """
    here = [known for known in servers.values() if known.is_alive]
    if not expect and len(here) < 2:
        return "waiting to join a cluster: no other server is reachable"
    if not expect or is_bootstrapped(as_peers(servers)):
        members = ", ".join(sorted(known.name for known in here if known.server.joined))
        return (
            f"waiting for the leader to add this server to the cluster (alive: {members or 'none'})"
            "; if that cluster was lost, restart with the recovered server's address to join"
        )
    others = [known.name for known in here if known.server.expect == expect]
    listed = ", ".join(sorted(others))
    if len(others) >= expect:
        return f"bootstrapping a cluster with {listed}"
    missing = f"{expect - len(others)} more of {expect} servers"
    return f"waiting for {missing} to bootstrap a cluster; alive: {listed}"


def describe_leader_wait(
    voters: AbstractSet[str], names: Mapping[str, str], here: AbstractSet[str]
) -> str:
    """Describe what a cluster without a leader is waiting for.

    >>> describe_leader_wait({"a.1", "b.1", "c.1"}, {"a.1": "a", "b.1": "b"}, {"a.1"})
    'waiting for a leader; 2 of 3 servers must be reachable, and b, c are not'
    >>> known = {"a.1": "a", "b.2": "b", "c.2": "c"}
    >>> describe_leader_wait({"a.1", "b.1", "c.1"}, known, set(known))
    'waiting for a leader, but b, c restarted without data: if the data is lost, see `shoal store`'
    """
    gone, needed = voters - here, len(voters) // 2 + 1
    bare = {server_name(id_) for id_ in gone} & {names[id_] for id_ in here}
    if len(voters) - len(bare) < needed:
        lost = f"{', '.join(sorted(bare))} restarted without data"
        return f"waiting for a leader, but {lost}: if the data is lost, see `shoal store`"
    waits = f"waiting for a leader; {needed} of {len(voters)} servers must be reachable"
    missing = ", ".join(sorted(names.get(id_) or server_name(id_) for id_ in gone))
    return f"{waits}, and {missing} {'is' if len(gone) == 1 else 'are'} not" if gone else waits
