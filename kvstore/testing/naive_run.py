"""The execution context of one command in `NaiveStore`, the reference model of the store.

`Run` provides the permission checks, limits, writes and deletions that commands share. A check that
fails raises `Refused`. `NaiveStore` then discards the copy of the state that the command modified.
"""

from __future__ import annotations

from kvstore.acl.access import Acl
from kvstore.acl.credentials import SESSION_TOKEN, Actor, Credential
from kvstore.acl.rules import ANONYMOUS, Level
from kvstore.change import Cause, Change
from kvstore.entry import Entry
from kvstore.errors import reduce_error
from kvstore.refusals import Denied, QuotaExceeded, Refusal, TooLarge, Unsupported
from kvstore.state.quotas import SPARED_BYTES
from kvstore.state.sessions import Session
from kvstore.testing.naive_state import Bounds, Past, State, changes_between, is_same


class Refused(Exception):
    """Raised to reject a command."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(str(refusal))
        self.refusal = refusal

    __reduce__ = reduce_error


class Run:
    """The execution context of one command in `NaiveStore`.

    Attributes:
        state: The copy of the state that the command works on.
        before: A copy of the key-value entries, taken when the command began or at the last call of
            `end_revision`.
        changes: The command's changes to keys, up to the last call of `end_revision`.
        newest: The newest revision that can be read.
        index: The revision to assign to the next changes. The value equals `applied`, unless
            `Config.counted_from` makes revisions consecutive numbers, as in etcd.
        now: The command's timestamp in milliseconds on the proposer's clock, or None.
        acl: The policies, roles and tokens. Unlike `state`, these tables are not copied, so a
            command changes them only after all its checks have passed.
        actor: Who has made the command.
        credential: The actor, if it is a `Credential`.
    """

    def __init__(
        self,
        state: State,
        past: Past,
        acl: Acl,
        *,
        applied: int,
        clock: int,
        now: int | None,
        actor: Actor,
    ) -> None:
        self.state = state
        self.before = dict(state.entries)
        self.changes: list[Change] = []
        self.applied = applied
        self.clock = clock
        self.now = now
        self.past = past
        self.acl = acl
        self.actor = actor
        self.credential = actor if isinstance(actor, Credential) else None
        self._number()

    def _number(self) -> None:
        self.newest = self.index = self.applied
        if self.state.config.counted_from:
            self.newest = max(self.state.config.counted_from, self.past.revision)
            self.index = self.newest + 1

    def end_revision(self) -> None:
        """Record the key changes made since the previous call, if any, as one revision.

        If revisions are consecutive numbers, as in etcd (`Config.counted_from`), later changes get
        the next revision. Otherwise, later changes by the same command get the same revision, which
        is the command's log index.
        """
        state, before, index = self.state, self.before, self.index
        for key in list(state.causes):
            old, new = before.get(key), state.entries.get(key)
            is_forced = state.config.counted_from or key in state.forced
            if is_same(old, new) and not (is_forced and new is not old):
                del state.causes[key]
                if old is not None and new is not None:
                    state.entries[key] = old._replace(expires=new.expires)
        changes = tuple(changes_between(before, state.entries, state.causes, index))
        if changes:
            self.past.add(index, changes, state.entries)
            self.changes += changes
        state.causes, state.forced = {}, set()
        self.before = dict(state.entries)
        self._number()

    # --- permissions and limits

    def verify(self) -> None:
        """Raise `Refused` if the command has a credential that is not valid."""
        if self.credential and self.state.config.feature_level < 5:
            raise Refused(Unsupported("a credential", "it needs feature level 5"))
        if self.credential and not self.is_known():
            raise Refused(Denied("authenticate", "", "the token is unknown, revoked or expired"))

    def allow_session(self, operation: str, session: Session) -> None:
        """Raise `Refused` unless the actor has opened a session, or has a rule for it."""
        opener = dict(session.meta[:1]).get(SESSION_TOKEN)
        if not (self.credential and self.credential.accessor == opener):
            self.allow(operation, session.node)

    def allow_use(self, session: str) -> None:
        """Raise `Refused` if a credential may not give a key or a lock to a session."""
        if self.credential and session in self.state.sessions:
            self.allow_session("session_renew", self.state.sessions[session])

    def may(self, operation: str, label: str) -> bool:
        """Return whether the command's token permits `operation` on the key `label`."""
        return self.acl.explain(self.actor, operation, label, now=self.clock).allowed

    def allow(self, operation: str, label: str = "", *, end: str | None = None) -> None:
        """Raise `Refused` unless the command's ACL token permits `operation` on `label`.

        `label` is the operation's target, such as a key or a prefix. For `delete_range`, the target
        is the key range from `label` to `end` (exclusive).
        """
        decision = self.acl.explain(self.actor, operation, label, end=end, now=self.clock)
        if not decision.allowed:
            raise Refused(Denied(operation, label, str(decision)))

    def is_known(self) -> bool:
        """Return whether the command's ACL token is valid; always True if access control is off."""
        return self.acl.authorizer(self.actor, self.clock) is not None

    def learns_of_filtering(self) -> bool:
        """Return whether a read tells the actor that it has omitted keys."""
        return not self.credential and self.actor not in (None, ANONYMOUS)

    def allow_range(self, operation: str, bounds: Bounds, level: Level) -> None:
        """Raise `Refused` unless the command's token has `level` access to the range `bounds`."""
        authorizer = self.acl.authorizer(self.actor, self.clock)
        if authorizer is None:
            decision = self.acl.explain(self.actor, operation, bounds[0], now=self.clock)
        else:
            decision = authorizer.decide_range(*bounds, level)
        if not decision.allowed:
            raise Refused(Denied(operation, bounds[0], str(decision)))

    def lasts(self, session: str) -> bool:
        """Return whether a session exists and has not expired."""
        deadline = self.state.deadlines.get(session, self.clock + 1)
        return session in self.state.sessions and deadline > self.clock

    def check_text(self, field: str, text: str) -> None:
        """Raise `Refused` if `text` is longer than `Config.key_size_max` bytes in UTF-8."""
        limit = self.state.config.key_size_max
        if len(text.encode()) > limit:
            raise Refused(TooLarge(field, len(text.encode()), limit))

    def check_value(self, value: bytes) -> None:
        limit = self.state.config.value_size_max
        if len(value) > limit:
            raise Refused(TooLarge("value", len(value), limit))

    def check_room(self, before: State) -> None:
        """Raise `Refused` if a session has too many keys or a prefix exceeds its quota."""
        limit = self.state.config.session_keys_max
        for session in sorted(self.state.sessions):
            had, has = len(before.keys_of(session)), len(self.state.keys_of(session))
            if has > had and has > limit:
                raise Refused(TooLarge("session", has, limit))
        quotas = dict(self.state.quotas)
        if self.state.config.soft_quotas and self._is_spared(before):
            if self.state.config.feature_level < 5 or not self._only_registers(before):
                return
            quotas.pop("", None)
        for prefix, limits in sorted(quotas.items()):
            usages = zip(before.usage(prefix), self.state.usage(prefix), strict=True)
            for what, (had, has), most in zip(("keys", "bytes"), usages, limits, strict=True):
                if most is not None and has > max(had, most):
                    raise Refused(QuotaExceeded(prefix, what, most, has))

    def _is_spared(self, before: State) -> bool:
        """Return whether `Config.soft_quotas` exempts the changes since `before`."""
        for key in {*before.entries, *self.state.entries}:
            old, new = before.entries.get(key), self.state.entries.get(key)
            holders = {entry.lock_session if entry else "" for entry in (old, new)}
            is_owned = any(entry and entry.owner for entry in (old, new))
            is_changed = not (old and new) or old.mod_revision != new.mod_revision
            if is_changed and (is_owned or len(holders) > 1):
                return self.state.usage("")[1] - before.usage("")[1] <= SPARED_BYTES
        return False

    def _only_registers(self, before: State) -> bool:
        """Return whether only new or owned, visible, unlocked keys have changed since `before`."""
        state = self.state
        for key in {*before.entries, *state.entries}:
            old, new = before.entries.get(key), state.entries.get(key)
            is_forced = key in state.forced or (state.config.counted_from and key in state.causes)
            if is_same(old, new) and not is_forced:
                continue
            if key.startswith("\0") or any(entry and entry.lock_session for entry in (old, new)):
                return False
            if old and not (old.owner and new and new.owner):
                return False
        return True

    # --- changes

    def write(self, old: Entry | None, new: Entry, cause: Cause, *, force: bool = False) -> Entry:
        """Write an entry, and restart its TTL."""
        expires = None if new.ttl is None else self.clock + new.ttl
        new = new._replace(expires=expires)
        if old is None:
            new = new._replace(create_revision=self.index, mod_revision=self.index, version=1)
        elif force or new != old._replace(expires=expires):
            # A command creates one change per key, regardless of the number of writes.
            base = self.before.get(new.key)
            is_same = base is not None and base.create_revision == old.create_revision
            version = base.version if base is not None and is_same else 0
            new = new._replace(mod_revision=self.index, version=version + 1)
        else:
            self.state.entries[new.key] = new
            return new
        self._note(new.key, cause)
        if force:
            self.state.forced.add(new.key)
        self.state.entries[new.key] = new
        return new

    def remove(self, entry: Entry, cause: Cause) -> None:
        self._note(entry.key, cause)
        del self.state.entries[entry.key]

    def _note(self, key: str, cause: Cause) -> None:
        # A key keeps the position of its first change in `causes`, but gets the cause of its last.
        self.state.causes[key] = cause
