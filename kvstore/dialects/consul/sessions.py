"""Consul's sessions, their expiry, and the catalog nodes and health checks that they depend on."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvstore.commands import Delete, Invalidate, SessionClose, SessionOpen, SessionRenew, Tick
from kvstore.dialects.consul.calls import CONFIG, Calls
from kvstore.dialects.consul.catalog import NODES, check_session, checks_of, registration
from kvstore.dialects.consul.messages import Behavior, ConsulError, SessionEntry
from kvstore.durations import seconds
from kvstore.results import CloseOk, DeleteOk, PutOk, RenewOk, SessionOk, TickOk
from kvstore.state.sessions import Session

# The minimum and maximum session TTL, in seconds.
_TTL_MIN: Final = CONFIG.session_ttl_min / 1000
_TTL_MAX: Final = CONFIG.session_ttl_max / 1000


class Sessions(Calls):
    """The part of Consul's API that manages sessions, catalog nodes and health checks."""

    def session_create(
        self,
        node: str,
        *,
        name: str = "",
        checks: Sequence[str] = ("serfHealth",),
        behavior: Behavior = "release",
        ttl: float = 0,
        lock_delay: float = 15.0,
        now: int | None = None,
    ) -> str:
        """Create a session, and return its ID.

        Args:
            node: The name of the catalog node that the session belongs to. If the catalog contains
                at least one node, `node` and all of `checks` must be registered in the catalog.
            name: A human-readable name.
            checks: Names of the node's health checks. The session ends if any of these checks
                becomes critical.
            behavior: The action to take on the session's locked keys when the session ends:
                "release" or "delete".
            ttl: The session TTL in seconds: 10 to 86,400, or 0 for no expiry. As in Consul, a
                session that is not renewed expires after twice its TTL.
            lock_delay: Seconds for which the session's keys cannot be locked after the session
                ends. The value is capped at 60.
            now: The current time in milliseconds, on the caller's clock.

        Raises:
            ConsulError: `node` is empty, an argument is invalid, the node or a check is not
                registered, a check is critical, the TTL is out of range, or the token lacks
                permission.
        """
        if behavior not in ("release", "delete"):
            raise ConsulError(500, f"Invalid Behavior setting '{behavior}'")
        if not node:
            raise ConsulError(500, "Must provide Node")
        bindings = (f"node:{node}", *(f"check:{node}/{check}" for check in checks))
        command = SessionOpen(
            ttl=seconds(ttl) or None,
            on_end=behavior,
            lock_delay=seconds(lock_delay),
            bindings=bindings,
            name=name,
        )
        if not ttl or _TTL_MIN <= ttl <= _TTL_MAX:
            check_session(self.store, node, checks)
        return self._expect(SessionOk, command, now).session.id

    def session_destroy(self, id: str, *, now: int | None = None) -> bool:  # noqa: A002
        """End a session. Destroying an unknown session succeeds."""
        self._expect(CloseOk, SessionClose(id), now)
        return True

    def session_renew(self, id: str, *, now: int | None = None) -> SessionEntry:  # noqa: A002
        """Restart a session's TTL.

        Raises:
            ConsulError: The session is unknown, or the token lacks permission.
        """
        self._expect(RenewOk, SessionRenew((id,)), now)
        session = self.session_info(id)
        if session is None:
            raise ConsulError(404, f"Session id '{id}' not found")
        return session

    def session_info(self, id: str) -> SessionEntry | None:  # noqa: A002
        """Return the session with this ID, or None if the session does not exist."""
        session = self.store.session(id)
        return None if session is None else _entry(session)

    def session_list(self, node: str | None = None) -> tuple[SessionEntry, ...]:
        """Return all sessions, or the sessions of one node, in the order of their IDs."""
        sessions = self.store.sessions()
        return tuple(_entry(each) for each in sessions if node in {None, each.node})

    # --- the catalog

    def register(
        self, node: str, *, checks: Sequence[str] = ("serfHealth",), now: int | None = None
    ) -> None:
        """Add a node and its health checks `checks` to the catalog; mark each check as passing.

        If the node is already registered, `checks` replaces the node's health checks. Once the
        catalog contains any node, sessions can be created only for registered nodes.

        Raises:
            ConsulError: The registration is invalid or too large, or the token lacks permission.
        """
        self._expect(PutOk, registration(node, dict.fromkeys(checks, True)), now)

    def check_passing(self, node: str, check: str, *, now: int | None = None) -> None:
        """Mark the health check `check` of the Consul node `node` as passing.

        The call has no effect if the node is not registered.
        """
        self._note_check(node, check, passes=True, now=now)

    def check_critical(self, node: str, check: str, *, now: int | None = None) -> tuple[str, ...]:
        """Mark a health check as critical, and end the sessions that depend on the check.

        Return the IDs of the sessions that ended.
        """
        self._note_check(node, check, passes=False, now=now)
        return self._expect(CloseOk, Invalidate((f"check:{node}/{check}",)), now).sessions

    def deregister(self, node: str, *, now: int | None = None) -> tuple[str, ...]:
        """Remove a node from the catalog and end the node's sessions; return the session IDs."""
        if self.store.get(NODES + node) is not None:
            self._expect(DeleteOk, Delete(NODES + node), now)
        return self._expect(CloseOk, Invalidate((f"node:{node}",)), now).sessions

    # --- time

    def tick(self, now: int) -> tuple[str, ...]:
        """Advance the store's clock, and return the IDs of the sessions that expire as a result.

        Args:
            now: The current time in milliseconds, on the caller's clock.
        """
        ended: list[str] = []
        more = True
        while more:
            result = self._expect(TickOk, Tick(), now)
            ended += result.sessions
            more = result.more
        return tuple(ended)

    def _note_check(self, node: str, check: str, *, passes: bool, now: int | None) -> None:
        checks = checks_of(self.store, node)
        if checks is not None:
            self._expect(PutOk, registration(node, checks | {check: passes}), now)


def _entry(session: Session) -> SessionEntry:
    checks = tuple(
        binding.partition("/")[2] for binding in session.bindings if binding.startswith("check:")
    )
    return SessionEntry(
        session.id,
        session.name,
        session.node,
        checks,
        session.on_end,
        session.ttl / 1000 if session.ttl else 0,
        session.lock_delay / 1000,
        session.create_revision,
    )
