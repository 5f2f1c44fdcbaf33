"""Decides what the servers write, so that the store lists exactly the live agents' services.

Each start of an agent has the session `AGENT/START_ID`, without a TTL. That session owns the keys
`services/SERVICE/AGENT`, whose values are the instances' addresses. It also owns the key
`versions/SESSION`, whose flags are the highest `Register.version` that has been written.
"""

from collections.abc import Iterable, Iterator

import kvstore as kv
from serfevents import Member, Status

from .messages import Register

GRACE = 30.0  # seconds for which an unknown agent keeps its session
HANDOVER = 8.0  # seconds in which a restarted agent can take over its keys, with one retry
# `messages.py` limits the size of keys and values, so this limit and the history's default of
# 10,000 changes bound the store's memory.
INSTANCES_MAX = 10_000
ROOT = "services/"


def prefix(service: str) -> str:
    return f"{ROOT}{service}/"


def session_of(member: Member) -> str:
    return f"{member.name}/{member.tags.get('start')}"


def next_command(store: kv.Store, agent: Member, request: Register) -> kv.Command | None:
    """Return the next write that a registration needs, or None if the store already agrees.

    The last write of a registration is a `Txn`.

    Raises:
        ValueError: The catalogue is full, or the agent has sent a later request.
    """
    session, key = session_of(agent), prefix(request.service) + agent.name
    version_key = f"versions/{session}"
    entry, written = store.get(key), store.get(version_key)
    wanted = request.address and (request.address, session)
    found = entry and (entry.value.decode(), entry.owner)
    if written and written.flags >= request.version and found == wanted:
        return None
    if written and written.flags > request.version:
        raise ValueError("a later registration has replaced this one")
    # The quota also stops concurrent writes, but each of its refusals costs a log entry.
    if wanted and not entry and store.count(ROOT) >= INSTANCES_MAX:
        raise ValueError(f"the catalogue is full: it has {INSTANCES_MAX} instances")
    if store.quota(ROOT) != (INSTANCES_MAX, None):
        return kv.SetQuota(ROOT, max_keys=INSTANCES_MAX)
    if not store.session(session):
        return kv.SessionOpen(session, name=agent.name)
    address = request.address
    return kv.Txn(
        then=(
            kv.Check(version_key, "flags", "<=", request.version),  # Another server may be faster.
            kv.Put(version_key, b"", flags=request.version, owner=session),
            kv.Put(key, address.encode(), owner=session) if address else kv.Delete(key),
        )
    )


class Reaper:
    """Finds the sessions whose agents have left, failed or restarted."""

    def __init__(self) -> None:
        self._since: dict[tuple[str, float], float] = {}  # by session and delay

    def ended(self, store: kv.Store, members: Iterable[Member], now: float) -> Iterator[str]:
        known = {each.name: each for each in members}
        earlier, self._since = self._since, {}
        for session in store.sessions():
            agent = known.get(session.name)
            if agent and agent.status is not Status.ALIVE:
                yield session.id
            elif not agent or session_of(agent) != session.id:
                # Rule 2: a new start first takes over the instances that have not changed.
                # Rule 3: an unknown agent may be dead, or about to join this restarted server.
                delay = HANDOVER if agent else GRACE
                since = self._since[session.id, delay] = earlier.get((session.id, delay), now)
                if now - since >= delay:
                    yield session.id
