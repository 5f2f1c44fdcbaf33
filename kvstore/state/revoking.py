"""Revokes the sessions of a restored store by renaming them.

A client may have released a lock since the backup, and would keep it held for as long as it renews
the session. Closing the session instead would free the locks that the client still relies on.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from attrs import evolve

from kvstore.entry import LOCK_AND_TTL, SEQUENCE
from kvstore.state.state import State

PREFIX: Final = "restored:"

#: A longer ID is replaced by its hash, to stay within the limit on IDs.
_ID_SIZE_MAX: Final = 1000


def revoke_sessions(state: State) -> None:
    """Rename each session that has a TTL, and restart the TTL. No key changes its revision."""
    sessions, records = state.sessions, state.tree.records
    for id_, session in sorted(sessions.table.items()):
        if session.ttl is None:
            continue
        new_id = PREFIX + id_
        while len(new_id) > _ID_SIZE_MAX or new_id in sessions.table:
            new_id = PREFIX + sha256(new_id.encode()).hexdigest()
        for key in sessions.keys(id_):
            record = records[key]
            old = record[LOCK_AND_TTL]
            assert old is not None
            count, holder, revision, owner, ttl = old
            holder, owner = (new_id if each == id_ else each for each in (holder, owner))
            new = count, holder, revision, owner, ttl
            records[key] = (*record[:LOCK_AND_TTL], new, *record[SEQUENCE:])
            sessions.bind(key, old, new)
        sessions.remove(session)
        sessions.add(evolve(session, id=new_id))
        sessions.deadlines.arm(new_id, state.clock, session.ttl * state.config.session_grace)
