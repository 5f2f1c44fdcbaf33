"""Reads and writes auth methods, binding rules, and the ACL tokens that logins create.

Until the version that has auth methods is active, logins and changes to auth methods and binding
rules are rejected, because stored entries must replay with the same effect.

The behavior follows Consul's HTTP API documentation and the responses of Consul 1.7.3.
"""

from __future__ import annotations

import re
from typing import Any, Final, NoReturn

from shoal.base.parsing.durations import SECOND, format_duration
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.state.access import READ, WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.policies import check_id, distinct_identities, role_by_name
from shoal.runtime.servers.consul.state.primary import check_home, primary_of
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.rights import token_of
from shoal.runtime.servers.consul.state.tokens import EMPTY, delete_token, describe, put_token
from shoal.runtime.servers.consul.state.tree import Record

_METHODS, _RULES = "auth_methods", "binding_rules"
_NAME: Final = re.compile(r"[A-Za-z0-9\-_]{1,128}")
_TTL_MIN, _TTL_MAX = 60 * SECOND, 24 * 3600 * SECOND


def _need_write(state: Draft) -> None:
    need(state.access, "acl", "", WRITE)
    if not state.checks_records:
        _refuse("auth methods have to wait until all servers are upgraded")


# --- auth methods


def put_method(state: Draft, method: Record) -> Record:
    """Store an auth method, and return the auth method in the HTTP API's response format."""
    _need_write(state)
    name, ttl = method["Name"], method["MaxTokenTTL"]
    check_name(name)
    known = state.record(_METHODS, name)
    if known is not None:
        check_type(known, method)
    if method["TokenLocality"] not in {"", "local", "global"}:
        locality = method["TokenLocality"]
        _refuse(f'Invalid Auth Method: TokenLocality "{locality}" should be "local" or "global"')
    if ttl and not _TTL_MIN <= ttl <= _TTL_MAX:
        limits = f"between {format_duration(_TTL_MIN)} and {format_duration(_TTL_MAX)}"
        _refuse(f"Invalid Auth Method: MaxTokenTTL {format_duration(ttl)} is not {limits}")
    state.put(method, _METHODS, name, is_change=True)
    state.touch(_METHODS)
    return _described(state.record(_METHODS, name))


def check_name(name: str) -> None:
    """Validate the name of an auth method.

    Raises:
        ConsulError: The name is invalid.
    """
    if not name:
        _refuse("Invalid Auth Method: no Name is set")
    if not _NAME.fullmatch(name):
        allowed = "Only alphanumeric characters, '-' and '_' are allowed"
        _refuse(f"Invalid Auth Method: invalid Name. {allowed}")


def check_type(known: Record, method: Record) -> None:
    """Reject a change to the type of an auth method.

    Raises:
        ConsulError: The existing auth method has a different type.
    """
    if known["Type"] != method["Type"]:
        _refuse("the Type field of an Auth Method is immutable")


def delete_method(state: Draft, name: str) -> bool:
    """Delete an auth method, its binding rules, and the tokens that it issued."""
    _need_write(state)
    if state.delete(_METHODS, name):
        for rule in list(state.records(_RULES)):
            if rule["AuthMethod"] == name:
                state.delete(_RULES, rule["ID"])
        for token in list(state.records("tokens")):
            if token.get("AuthMethod") == name:
                delete_token(state, token)
        state.touch(_METHODS)
        state.touch(_RULES)
    return True


def method(state: Reader, name: str) -> Found:
    """Look up the auth method `name`; the result's `value` is None if there is no such method."""
    need(state.access, "acl", "", READ)
    known = state.record(_METHODS, name)
    return state.found(None if known is None else _described(known), _METHODS)


def methods(state: Reader) -> Found:
    """Return all auth methods, without their `Config` fields."""
    need(state.access, "acl", "", READ)
    shown = [_described(record) for record in state.records(_METHODS)]
    for each in shown:
        del each["Config"]
    return state.found(shown, _METHODS)


def _described(record: Record | None) -> Record:
    """Return an auth method in the response format."""
    assert record is not None
    optional = {
        "DisplayName": record["DisplayName"],
        "MaxTokenTTL": format_duration(record["MaxTokenTTL"]) if record["MaxTokenTTL"] else "",
        "TokenLocality": record["TokenLocality"],
    }
    shown = {name: record[name] for name in ("Name", "Type", "Description")}
    shown |= {name: text for name, text in optional.items() if text}
    return shown | {name: record[name] for name in ("Config", "CreateIndex", "ModifyIndex")}


# --- binding rules


def put_rule(state: Draft, rule: Record, is_new: bool) -> Record:
    """Write a binding rule, and return the stored record."""
    _need_write(state)
    id_, name = rule["ID"], rule["AuthMethod"]
    check_id(id_, "binding rule")
    known = state.record(_RULES, id_)
    if known is None and not is_new:
        _refuse(f"cannot find binding rule {id_}")
    if known is not None and name != known["AuthMethod"]:
        _refuse("the AuthMethod field of an Binding Rule is immutable")
    if state.record(_METHODS, name) is None:
        _refuse(f'cannot find auth method "{name}"')
    state.put(rule, _RULES, id_, is_change=True)
    state.touch(_RULES)
    written = state.record(_RULES, id_)
    assert written is not None
    return written


def delete_rule(state: Draft, id_: str) -> bool:
    """Delete a binding rule; an unknown UUID is ignored."""
    _need_write(state)
    check_id(id_, "binding rule")
    if state.delete(_RULES, id_):
        state.touch(_RULES)
    return True


def rule(state: Reader, id_: str) -> Found:
    """Return a binding rule, or None."""
    need(state.access, "acl", "", READ)
    check_id(id_, "binding rule")
    return state.found(state.record(_RULES, id_), _RULES)


def rules(state: Reader, name: str) -> Found:
    """Return the binding rules of the auth method `name`, or all rules if `name` is ""."""
    need(state.access, "acl", "", READ)
    every = state.records(_RULES)
    return state.found([each for each in every if not name or each["AuthMethod"] == name], _RULES)


# --- logins


def with_rules(state: Reader, name: str) -> Found:
    """Return the auth method `name` and its binding rules.

    The `value` of the result is `[method, rules]`, or None if the auth method does not exist.
    """
    need(state.access, "acl", "", READ)
    known = state.record(_METHODS, name)
    if known is None:
        return Found(None, 0)
    return Found([known, rules(state, name).value], 0)


def log_in(state: Draft, name: str, token: Record) -> Record:
    """Create and return a token for a login that a server has verified.

    Args:
        state: The transaction through which this function reads and changes the replicated state.
        name: The name of the auth method.
        token: The token's fields. Roles are given by name, and unknown roles are ignored.
    """
    _need_write(state)
    known = state.record(_METHODS, name)
    if known is None:  # the auth method was just deleted
        raise denied()
    found = [role_by_name(state, link["Name"]) for link in token["Roles"]]
    roles = list(dict.fromkeys(role["ID"] for role in found if role is not None))
    if not (roles or token["ServiceIdentities"] or token["NodeIdentities"]):
        raise denied()
    ttl = known["MaxTokenTTL"]
    fields: dict[str, Any] = {
        "Roles": roles,
        "Local": known["TokenLocality"] != "global" or bool(primary_of(state)),
        "AuthMethod": name,
        "Expires": state.at + ttl / SECOND if ttl else 0.0,
        "Created": state.at,
    }
    put_token(state, EMPTY | token | distinct_identities(token) | fields)
    return describe(state, state.record("tokens", token["AccessorID"]))


def log_out(state: Draft, secret: str) -> bool:
    """Delete the token with the given secret; deny the request unless a login created the token."""
    token = token_of(state, secret)
    if token is None:
        raise ConsulError(403, "ACL not found")
    if not token.get("AuthMethod"):
        raise denied()
    check_home(state, "tokens", token["AccessorID"])
    delete_token(state, token)
    return True


def _refuse(text: str) -> NoReturn:
    raise ConsulError(500, text)


CALLS: Final = (
    *(put_method, delete_method, method, methods),
    *(put_rule, delete_rule, rule, rules),
    *(with_rules, log_in, log_out),
)
