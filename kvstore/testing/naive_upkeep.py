"""The commands for sessions, time, history, quotas and access control in `NaiveStore`.

`NaiveStore` is the simple reference implementation of the store. This module has one function for
each command that is not an operation on keys.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

import attrs

from kvstore.acl.access import Acl, AclMode
from kvstore.acl.credentials import SESSION_TOKEN, stored_hash
from kvstore.acl.rules import Level, Policy, Role, Token
from kvstore.applying.counters import added
from kvstore.change import Cause
from kvstore.commands import (
    KEEP,
    ClaimFirst,
    Compact,
    Configure,
    DropPolicy,
    DropQuota,
    DropRole,
    DropToken,
    Increment,
    Invalidate,
    Noop,
    Put,
    Rebase,
    Reconfigure,
    SessionClose,
    SessionOpen,
    SessionRenew,
    SetPolicy,
    SetQuota,
    SetRole,
    SetToken,
    Tick,
    Txn,
    Unknown,
)
from kvstore.config import HISTORY_BYTES, Config, stored_config
from kvstore.keys import prefix_end
from kvstore.refusals import (
    BadTtl,
    Compacted,
    Denied,
    Future,
    Malformed,
    OverAlready,
    SessionExists,
    Unsupported,
)
from kvstore.results import (
    CloseOk,
    CompactOk,
    ConfigureOk,
    Ok,
    PutOk,
    RebaseOk,
    RenewOk,
    Result,
    SessionOk,
    TickOk,
    TxnOk,
)
from kvstore.state.sessions import Session
from kvstore.testing.naive_operations import put
from kvstore.testing.naive_run import Refused, Run
from kvstore.testing.naive_transactions import txn

# --- sessions


def session_open(run: Run, command: SessionOpen) -> SessionOk:
    """Apply a `SessionOpen` command, which creates a session."""
    state, config = run.state, run.state.config
    id_ = f"{run.applied:016x}" if command.id is None else command.id
    session = Session(
        id_,
        command.ttl,
        command.on_end,
        min(command.lock_delay, config.lock_delay_max),
        command.bindings,
        command.name,
        command.meta,
        run.applied,
    )
    low, high = config.session_ttl_min, config.session_ttl_max
    if command.ttl is not None and not low <= command.ttl <= high:
        raise Refused(BadTtl(command.ttl, low, high))
    if run.credential:
        _allow_writer(run, command, session)
        meta = [pair for pair in command.meta if pair[0] != SESSION_TOKEN]
        session = attrs.evolve(session, meta=((SESSION_TOKEN, run.credential.accessor), *meta))
    else:
        run.allow("session_open", session.node)
    if id_ in state.sessions:
        raise Refused(SessionExists(id_))
    state.sessions[id_] = session
    return SessionOk(session, _renew(run, session))


def _allow_writer(run: Run, command: SessionOpen, session: Session) -> None:
    """Raise `Refused` unless a credential may open this session."""
    if run.may("session_open", session.node):
        return
    authorizer, id_ = run.acl.authorizer(run.actor, run.clock), command.id or ""
    if not (authorizer and authorizer.grants_a_write):
        reason = "a session needs a token with any write permission"
    elif command.bindings:
        reason = str(run.acl.explain(run.actor, "session_open", session.node, now=run.clock))
        raise Refused(Denied("session_open", session.node, reason))
    elif command.ttl is None:
        reason = "a session without a TTL needs session write"
    elif re.fullmatch("[0-9a-f]{16}", id_) or id_.startswith("restored:"):
        reason = "a session with an ID like the store's own needs session write"
    else:
        return
    raise Refused(Denied("session_open", "", reason))


def _renew(run: Run, session: Session) -> int | None:
    """Restart a session's TTL; return its deadline in logical time, or None if it has no TTL."""
    if session.ttl is None:
        return None
    deadline = run.clock + session.ttl * run.state.config.session_grace
    run.state.deadlines[session.id] = deadline
    return deadline


def session_renew(run: Run, command: SessionRenew) -> RenewOk:
    """Apply a `SessionRenew` command to the naive reference model."""
    state = run.state
    ids = tuple(dict.fromkeys(command.ids))
    known = [state.sessions[id_] for id_ in ids if id_ in state.sessions]
    for session in known:
        run.allow_session("session_renew", session)
    return RenewOk(
        tuple((session.id, _renew(run, session)) for session in known),
        tuple(id_ for id_ in ids if id_ not in state.sessions),
    )


def session_close(run: Run, command: SessionClose) -> CloseOk:
    session = run.state.sessions.get(command.id)
    if session is None:
        return CloseOk((), 0, 0)
    run.allow_session("session_close", session)
    return CloseOk((session.id,), *_end(run, session))


def invalidate(run: Run, command: Invalidate) -> CloseOk:
    """Apply `Invalidate` to the naive reference model."""
    run.allow("invalidate")
    bound = [
        session
        for _, session in sorted(run.state.sessions.items())
        if set(session.bindings) & set(command.bindings)
    ]
    counts = [_end(run, session) for session in bound]
    released = sum(count for count, _ in counts)
    deleted = sum(count for _, count in counts)
    return CloseOk(tuple(session.id for session in bound), released, deleted)


def _end(run: Run, session: Session) -> tuple[int, int]:
    """End a session, and return (number of keys unlocked, number of keys deleted)."""
    state = run.state
    released = deleted = 0
    for key in state.keys_of(session.id):
        entry = state.entries[key]
        if entry.lock_session == session.id and session.lock_delay:
            state.delays[key] = run.clock + session.lock_delay
        if entry.owner == session.id or session.on_end == "delete":
            run.remove(entry, Cause.SESSION)
            deleted += 1
        else:
            free = entry._replace(lock_session="", lock_revision=0)
            run.write(entry, free, Cause.SESSION)
            released += 1
    del state.sessions[session.id]
    state.deadlines.pop(session.id, None)
    return released, deleted


# --- time


def tick(run: Run, command: Tick) -> TickOk:
    """Apply a `Tick` command to the naive reference model: expire due sessions and keys."""
    state = run.state
    due = sorted((at, id_) for id_, at in state.deadlines.items() if at <= run.clock)
    ending: list[str] = []
    left = command.limit
    for _, id_ in due:
        # Each session uses up 1 + (number of its keys) of `command.limit`. The first due session
        # ends even if it exceeds that limit.
        left -= 1 + len(state.keys_of(id_))
        if ending and left < 0:
            break
        ending.append(id_)
    # Expire keys only within the part of the limit that remains after the due sessions.
    keys = sorted(_due_keys(run)[: max(0, left)])
    for key in keys:
        run.remove(state.entries[key], Cause.TTL)
    is_counted = state.config.counted_from
    for id_ in ending if is_counted else sorted(ending):
        if is_counted:
            run.end_revision()
        _end(run, state.sessions[id_])
    more = len(due) > len(ending) or bool(_due_keys(run))
    return TickOk(tuple(ending if is_counted else sorted(ending)), len(keys), more)


def _due_keys(run: Run) -> list[str]:
    """Return the expired keys, in the order of their deadlines."""
    due = [
        (entry.expires, key)
        for key, entry in run.state.entries.items()
        if entry.expires is not None and entry.expires <= run.clock
    ]
    return [key for _, key in sorted(due)]


def rebase(run: Run, command: Rebase) -> RebaseOk:  # noqa: ARG001 - one signature for all
    """Apply a `Rebase` command, which switches logical time to a new leader's clock."""
    if run.now is None:
        raise Refused(Malformed("now", "is missing"))
    run.state.offset = run.clock - run.now
    return RebaseOk(run.state.offset)


# --- administration


def compact(run: Run, command: Compact) -> CompactOk:
    """Apply a `Compact` command, which discards the history before a revision."""
    run.allow("compact")
    past = run.past
    if command.revision <= past.floor:
        raise Refused(Compacted(command.revision, past.floor))
    if command.revision > run.newest:
        raise Refused(Future(command.revision, run.newest))
    dropped = sum(past.floor < at <= command.revision for at in past.changes)
    past.floor = command.revision
    past.deletions = [(key, at) for key, at in past.deletions if at > command.revision]
    return CompactOk(past.floor, dropped)


def set_quota(run: Run, command: SetQuota) -> Ok:
    """Apply a `SetQuota` command to the reference model."""
    run.check_text("prefix", command.prefix)
    run.allow("set_quota")
    limits = (command.max_keys, command.max_bytes)
    usage = run.state.usage(command.prefix)
    for what, limit, used in zip(("keys", "bytes"), limits, usage, strict=True):
        if limit is not None and used > limit and not run.state.config.soft_quotas:
            raise Refused(OverAlready(command.prefix, what, limit, used))
    run.state.quotas[command.prefix] = limits
    return Ok()


def drop_quota(run: Run, command: DropQuota) -> Ok:
    """Apply a `DropQuota` command, which removes the quota of a key prefix."""
    run.allow("drop_quota")
    run.state.quotas.pop(command.prefix, None)
    return Ok()


def configure(run: Run, command: Configure) -> ConfigureOk:
    """Apply a `Configure` command to the reference model."""
    run.allow("configure")
    if run.credential and run.state.config.acl and not command.config.acl:
        reason = "it switches access control off: use `Reconfigure`"
        raise Refused(Unsupported("this Config", reason))
    return _replace_config(run, command.config)


def reconfigure(run: Run, command: Reconfigure) -> ConfigureOk:
    """Apply a `Reconfigure` command to the reference model."""
    run.allow("configure")
    fields: dict[str, Any] = attrs.asdict(run.state.config) | dict(command.changes)
    try:
        config = stored_config(fields | {"acl": AclMode(fields["acl"])})
    except ValueError as error:
        raise Refused(Malformed("changes", str(error))) from None
    return _replace_config(run, config)


def _replace_config(run: Run, config: Config) -> ConfigureOk:
    old = run.state.config
    if config.separator != old.separator and run.state.entries:
        raise Refused(Malformed("config", "changes the separator of a store with keys"))
    if config.feature_level < old.feature_level:
        raise Refused(Malformed("feature_level", "cannot be lowered"))
    if old.counted_from != config.counted_from:
        if old.counted_from:
            raise Refused(Malformed("counted_from", "cannot be changed any more"))
        config = attrs.evolve(config, counted_from=max(config.counted_from, run.applied))
    if old.feature_level >= 5:
        if config.acl > old.acl:
            _check_administrators(run, _copy(run.acl, config.acl), "set_token", "configure")
        is_long = config.history_changes is None or config.history_changes > 10_000
        if is_long and config.history_bytes == HISTORY_BYTES:
            config = attrs.evolve(config, history_bytes=None)
        was_long = old.history_changes is None or old.history_changes > 10_000
        if was_long and not is_long and (old.history_bytes, config.history_bytes) == (None, None):
            config = attrs.evolve(config, history_bytes=HISTORY_BYTES)
    run.state.config = config
    run.acl.set_mode(config.acl)
    return ConfigureOk(old)


def increment(run: Run, command: Increment) -> PutOk:
    run.allow("get", command.key)
    run.allow("put", command.key)
    before, old = run.state.copy(), run.state.entries.get(command.key)
    try:
        value = added(None if old is None else old.value, command.by)
    except ValueError as error:
        raise Refused(Malformed("value", str(error))) from None
    result = put(run, Put(command.key, value))
    run.check_room(before)
    return result


def claim_first(run: Run, command: ClaimFirst) -> TxnOk:
    forms = [(command.prefix, "()([^/]+)")]
    if command.scheduled is not None:
        forms.append((command.scheduled, "([0-9]{16})/[0-9]+/([^/]+)"))
    for prefix in (*(prefix for prefix, _ in forms), command.claims):
        run.allow_range("put", (prefix, prefix_end(prefix)), Level.WRITE)
    run.allow_use(command.session)
    entries, heads = run.state.entries, []
    for prefix, form in forms:
        heads += [
            (key, command.claims + found[2])
            for key in sorted(entries)
            if (found := re.fullmatch(re.escape(prefix) + form, key))
            and int(found[1] or 0) <= command.until
            and command.claims + found[2] not in entries
        ][:1]
    if not heads:
        return TxnOk(False, ())
    key, claim = min(heads, key=lambda head: entries[head[0]].create_revision)
    writes = (
        Put(claim, command.value, owner=command.session),
        Put(key, flags=KEEP, keep_value=True, force=True),
    )
    return txn(run, Txn(then=writes))


def noop(run: Run, command: Noop) -> Ok:  # noqa: ARG001
    """Apply a `Noop` command: change nothing, and return `Ok`."""
    return Ok()


def unknown(run: Run, command: Unknown) -> Ok:  # noqa: ARG001
    """Reject an `Unknown` command, which represents an undecodable log entry, as `Unsupported`."""
    raise Refused(Unsupported(command.kind, command.reason))


# --- access


def set_policy(run: Run, command: SetPolicy) -> Ok:
    """Apply a `SetPolicy` command, which creates or replaces an ACL policy."""
    run.allow("set_policy")
    _check_problem(run, "policy", command.policy)
    return _change(run, lambda acl: acl.set_policy(command.policy))


def set_role(run: Run, command: SetRole) -> Ok:
    """Create or replace an ACL role; see `SetRole`."""
    run.allow("set_role")
    _check_problem(run, "role", command.role)
    return _change(run, lambda acl: acl.set_role(command.role))


def set_token(run: Run, command: SetToken) -> Ok:
    """Apply a `SetToken` command to the reference model."""
    run.allow("set_token")
    token = command.token
    if command.ttl is not None:
        token = attrs.evolve(token, expires=run.clock + command.ttl)
    if run.state.config.feature_level >= 5:
        others = [each for each in run.acl.tokens.values() if each.accessor != token.accessor]
        if token.secret and stored_hash(token.secret) in [stored_hash(it.secret) for it in others]:
            raise Refused(Malformed("token", "has another token's secret"))
        old = run.acl.tokens.get(token.accessor, Token("new"))
        latest = run.clock + max(86_400_000, run.state.config.session_ttl_max)
        if command.ttl is None and (token.expires or 0) > max(latest, old.expires or 0):
            raise Refused(Malformed("token", "expires too late"))
    _check_problem(run, "token", token)
    _check_not_own(run, token.accessor)
    return _change(run, lambda acl: acl.set_token(token))


def _check_problem(run: Run, field: str, value: Policy | Role | Token) -> None:
    if (problem := run.acl.problem(value)) is not None:
        raise Refused(Malformed(field, problem))


def drop_policy(run: Run, command: DropPolicy) -> Ok:
    """Apply a `DropPolicy` command to the naive reference model."""
    run.allow("drop_policy")
    return _change(run, lambda acl: acl.drop_policy(command.name))


def drop_role(run: Run, command: DropRole) -> Ok:
    """Apply `DropRole` to the naive model: remove an ACL role by name."""
    run.allow("drop_role")
    return _change(run, lambda acl: acl.drop_role(command.name))


def drop_token(run: Run, command: DropToken) -> Ok:
    """Apply a `DropToken` command to the naive reference model."""
    run.allow("drop_token")
    _check_not_own(run, command.accessor)
    return _change(run, lambda acl: acl.drop_token(command.accessor))


def _check_not_own(run: Run, accessor: str) -> None:
    if run.credential and run.credential.accessor == accessor:
        raise Refused(Malformed("command", "changes its own token"))


def _change(run: Run, change: Callable[[Acl], object]) -> Ok:
    """Change the tables, unless level 5 would then have no administrator."""
    if run.state.config.feature_level >= 5 and (run.credential or run.state.config.acl):
        change(after := _copy(run.acl, AclMode.DENY))
        if run.credential:
            for token in [each for each in after.tokens.values() if not each.secret]:
                after.drop_token(token.accessor)
        _check_administrators(run, after, "set_token")
    change(run.acl)
    return Ok()


def _copy(acl: Acl, mode: AclMode) -> Acl:
    copy = Acl(mode)
    copy.load([*acl.policies.values()], [*acl.roles.values()], [*acl.tokens.values()])
    return copy


def _check_administrators(run: Run, acl: Acl, *operations: str) -> None:
    actors = None, *acl.tokens
    if not any(acl.explain(actor, it, now=run.clock) for actor in actors for it in operations):
        raise Refused(Malformed("command", "leaves no administrator"))


UPKEEP: Final[dict[type, Callable[[Run, Any], Result]]] = {
    SessionOpen: session_open,
    SessionRenew: session_renew,
    SessionClose: session_close,
    Invalidate: invalidate,
    Tick: tick,
    Rebase: rebase,
    Compact: compact,
    SetQuota: set_quota,
    DropQuota: drop_quota,
    Configure: configure,
    Reconfigure: reconfigure,
    Noop: noop,
    Increment: increment,
    ClaimFirst: claim_first,
    Unknown: unknown,
    SetPolicy: set_policy,
    SetRole: set_role,
    SetToken: set_token,
    DropPolicy: drop_policy,
    DropRole: drop_role,
    DropToken: drop_token,
}
