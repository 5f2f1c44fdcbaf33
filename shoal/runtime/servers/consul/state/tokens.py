"""Stores ACL tokens (`/v1/acl/token`), and bootstraps the ACL system.

Source: Consul agent/consul/acl_endpoint.go, leader.go (initializeACLs).
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final, NoReturn

from shoal.base.parsing.durations import SECOND, format_duration
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.text import check_uuid
from shoal.runtime.servers.consul.state.access import READ, WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.policies import (
    check_id,
    check_identities,
    described_links,
    distinct_identities,
    link_policies,
    role_by_name,
    stamps,
)
from shoal.runtime.servers.consul.state.primary import COPIED, check_home, primary_of
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.rights import ACL, ANONYMOUS, GLOBAL_MANAGEMENT, token_of
from shoal.runtime.servers.consul.state.tree import Record

_EXPIRY_MIN: Final = 60 * SECOND
_EXPIRY_MAX: Final = 24 * 3600 * SECOND
#: The tolerance in seconds for a timestamp that a client sends back, possibly rounded.
_SAME_TIME: Final = 0.001

_RESOURCES: Final = (
    "acl",
    "agent",
    "event",
    "key",
    "keyring",
    "node",
    "operator",
    "query",
    "service",
    "session",
)

#: The rules of the policy that grants all permissions.
_MANAGEMENT_RULES: Final = "\n".join(
    f'{name} = "write"'
    if name in {"acl", "operator", "keyring"}
    else f'{name}_prefix "" {{\n  policy = "write"\n}}'
    for name in _RESOURCES
)

#: All fields of a stored token, with their defaults.
EMPTY: Final[Record] = {
    "AccessorID": "",
    "SecretID": "",
    "Description": "",
    "Policies": [],
    "Roles": [],
    "ServiceIdentities": [],
    "NodeIdentities": [],
    "Local": False,
    "Type": "",
    "Rules": "",
    "Expires": 0.0,
    "Created": 0.0,
}


# --- bootstrap


def establish(state: Draft, settings: Record, master: Record | None) -> str:
    """Store the ACL settings after a leader election.

    Return the secret ID of the servers' internal token.

    If ACLs are enabled, also create any missing built-in records: the global management policy, the
    anonymous token and the configured management token.

    Args:
        state: The replicated state, including this call's uncommitted changes.
        settings: The ACL settings. `Secret` is a new secret for the servers' internal token, and is
            used only if no secret is stored yet. If `CoverRecords` is true, a write needs
            permission for every record that the write affects. That setting is enabled once all
            servers support such checks. In a secondary datacenter, `Primary` names the primary
            datacenter.
        master: The `AccessorID` and `SecretID` of the configured management token, or None.
    """
    known = state.record("settings", ACL)
    if known is not None:
        need(state.access, "acl", "", WRITE)
        settings = settings | {"Secret": known["Secret"]}
    if state.put(settings, "settings", ACL):
        state.touch(ACL)
    if not settings["Enabled"]:
        return str(settings["Secret"])
    if state.record("policies", GLOBAL_MANAGEMENT) is None:
        policy = {
            "ID": GLOBAL_MANAGEMENT,
            "Name": "global-management",
            "Description": "Builtin Policy that grants unlimited access",
            "Rules": _MANAGEMENT_RULES,
            "Datacenters": None,
        }
        state.put(policy, "policies", GLOBAL_MANAGEMENT)
        state.touch("policies")
    if state.record("tokens", ANONYMOUS) is None:
        fields = {
            "AccessorID": ANONYMOUS,
            "SecretID": "anonymous",
            "Description": "Anonymous Token",
        }
        put_token(state, EMPTY | fields | {"Created": state.at})
    if master is not None and token_of(state, master["SecretID"]) is None:
        links = {"Policies": [GLOBAL_MANAGEMENT], "Created": state.at}
        put_token(state, EMPTY | master | {"Description": "Master Token"} | links)
        state.put({}, "settings", "bootstrapped")
    return str(settings["Secret"])


def bootstrap(state: Draft, accessor: str, secret: str, reset: int) -> Record:
    """Bootstrap the ACL system by creating the first management token.

    A repeated bootstrap is rejected unless `reset` equals the index of the previous bootstrap. Any
    client could guess that index, so a repeated bootstrap also needs a token with ACL write
    permission, such as the servers' internal token. The token check is skipped if
    `state.checks_records` is false, which can happen during a rolling upgrade.

    Args:
        state: The replicated state, including this call's uncommitted changes.
        accessor: The accessor ID of the new token.
        secret: The secret ID of the new token.
        reset: The reset index in the file `acl-bootstrap-reset`, which an operator writes to allow
            another bootstrap; 0 if there is no file.
    """
    if primary := primary_of(state):
        raise denied(f"the first token is made in the primary datacenter, {primary}")
    done = state.record("settings", "bootstrapped")
    may_reset = not state.checks_records or (reset and state.access.allows("acl", "", WRITE))
    if done is not None and (done["ModifyIndex"] != reset or not may_reset):
        index = done["ModifyIndex"]
        raise denied(f"ACL bootstrap no longer allowed (reset index: {index})")
    fields = {
        "AccessorID": accessor,
        "SecretID": secret,
        "Description": "Bootstrap Token (Global Management)",
        "Policies": [GLOBAL_MANAGEMENT],
        "Created": state.at,
    }
    put_token(state, EMPTY | fields)
    state.put({"After": reset}, "settings", "bootstrapped")
    return {"ID": secret} | describe(state, state.record("tokens", accessor))


# --- tokens


def create(state: Draft, token: Record, ttl: int, expires: float = 0.0) -> Record:
    """Create and return a token.

    Args:
        state: The replicated state, including this call's uncommitted changes.
        token: The token's fields, including `AccessorID` and `SecretID`.
        ttl: Nanoseconds after which the token expires; 0 for no TTL.
        expires: The time at which the token expires, in seconds since 1970; 0 for none. Only one of
            `ttl` and `expires` may be set.
    """
    need(state.access, "acl", "", WRITE)
    if not token.get("Local"):
        check_home(state, "tokens")
    for field in ("AccessorID", "SecretID"):
        if check_uuid(token[field]) is not None:
            _refuse(f"Invalid Token: {field} is not a valid UUID")
    if state.record("tokens", token["AccessorID"]) is not None:
        _refuse("Invalid Token: AccessorID is already in use")
    if state.record("secrets", token["SecretID"]) is not None:
        _refuse("Invalid Token: SecretID is already in use")
    expires = _expiry(state, ttl, expires)
    put_token(state, _linked(state, EMPTY | token) | {"Expires": expires, "Created": state.at})
    return describe(state, state.record("tokens", token["AccessorID"]))


def _expiry(state: Draft, ttl: int, expires: float) -> float:
    """Return when a new token expires, in seconds since 1970; 0 for never."""
    if expires and ttl:
        _refuse("Token Expiration TTL and Expiration Time cannot both be set")
    if expires and expires < state.at:
        _refuse("ExpirationTime cannot be before CreateTime")
    if not expires and not ttl:
        return 0.0
    left = ttl or int((expires - state.at) * SECOND)
    if left < _EXPIRY_MIN:
        limit = f"less than {format_duration(_EXPIRY_MIN)}"
    elif left > _EXPIRY_MAX:
        limit = f"more than {format_duration(_EXPIRY_MAX)}"
    else:
        return expires or state.at + ttl / SECOND
    was = format_duration(left)
    raise ConsulError(500, f"ExpirationTime cannot be {limit} in the future (was {was})")


def update(state: Draft, token: Record, expires: float = 0.0) -> Record:
    """Replace a token's description, policies, roles and identities; return the updated token.

    Args:
        state: The replicated state, including this call's uncommitted changes.
        token: The token's new fields.
        expires: The expiration time in the request, which must equal the token's stored expiration
            time; 0 if the request has none.
    """
    need(state.access, "acl", "", WRITE)
    accessor = token["AccessorID"]
    check_id(accessor, "token")
    check_home(state, "tokens", accessor)
    known = state.record("tokens", accessor)
    if known is None:
        _refuse(f'Cannot find token "{accessor}"')
    if token.get("SecretID") not in {None, "", known["SecretID"]}:
        _refuse("Changing a tokens SecretID is not permitted")
    if token.get("Local", known["Local"]) != known["Local"]:
        _refuse(f"Cannot toggle local mode of {accessor}")
    if expires and abs(expires - known["Expires"]) > _SAME_TIME:
        _refuse(f"Cannot change expiration time of {accessor}")
    kept = {name: known[name] for name in ("SecretID", "Local", "Expires", "Created")}
    kept["AuthMethod"] = known.get("AuthMethod", "")
    put_token(state, _linked(state, EMPTY | token | kept))
    return describe(state, state.record("tokens", accessor))


def clone(state: Draft, source: str, accessor: str, secret: str, description: str) -> Record:
    """Create a token with the permissions of another token; return the new token."""
    need(state.access, "acl", "", WRITE)
    check_id(source, "token")
    known = state.record("tokens", source)
    if known is None:
        raise ConsulError(403, "ACL not found")
    if not known["Local"]:
        check_home(state, "tokens")
    if known.get("AuthMethod"):
        _refuse("Cannot clone a token created from an auth method")
    copy = {name: known[name] for name in EMPTY}
    fields = {"AccessorID": accessor, "SecretID": secret, "Created": state.at}
    if description:
        fields["Description"] = description
    put_token(state, copy | fields)
    return describe(state, state.record("tokens", accessor))


def delete(state: Draft, accessor: str) -> bool:
    """Delete the token with the accessor ID `accessor`, and return True.

    If the ID is well formed but the token does not exist, the call does nothing.
    """
    need(state.access, "acl", "", WRITE)
    check_id(accessor, "token")
    if accessor == ANONYMOUS:
        _refuse("Delete operation not permitted on the anonymous token")
    check_home(state, "tokens", accessor)
    delete_token(state, state.record("tokens", accessor))
    return True


def token(state: Reader, accessor: str) -> Found:
    """Return the ACL token with the accessor ID `accessor`, or None."""
    need(state.access, "acl", "", READ)
    check_id(accessor, "token")
    record = state.record("tokens", accessor)
    shown = _shown(state, record)
    return state.found(shown and shown | _rules(record), "tokens")


def own(state: Reader, secret: str) -> Found:
    """Return the request's own ACL token, given its secret ID; None if unknown or expired."""
    record = token_of(state, secret) if secret else None
    if record is not None and record["Expires"] and record["Expires"] <= state.at:
        record = None
    shown = None if record is None else describe(state, record) | _rules(record)
    return state.found(shown, "tokens")


def tokens(state: Reader, policy: str, role: str) -> Found:
    """Return the ACL tokens that link to the policy `policy` and to the role `role`.

    An empty string disables the corresponding filter.
    """
    need(state.access, "acl", "", READ)
    shown = [
        _shown(state, record)
        for record in state.records("tokens")
        if (not policy or policy in record["Policies"]) and (not role or role in record["Roles"])
    ]
    return state.found(shown, "tokens")


def expired(state: Reader) -> Found:
    """Return the accessor IDs of expired tokens.

    Tokens that were replicated from the primary datacenter are omitted.
    """
    need(state.access, "acl", "", READ)
    shown = [
        record["AccessorID"]
        for record in state.records("tokens")
        if record["Expires"]
        and record["Expires"] <= state.at
        and state.record(COPIED, "tokens", record["AccessorID"]) is None
    ]
    return Found(shown, 0)


def _rules(record: Record | None) -> Record:
    """Return a dictionary with a legacy token's `Rules` field, or {} if there are no rules.

    A read of a single token includes `Rules`, but the listing `/v1/acl/tokens` does not.
    """
    return {"Rules": record["Rules"]} if record and record["Rules"] else {}


def _shown(state: Reader, record: Record | None) -> Record | None:
    """Return a token in the response format, or None if `record` is None.

    `SecretID` is redacted unless the request has ACL write permission.
    """
    if record is None:
        return None
    shown = describe(state, record)
    return shown if state.access.allows("acl", "", WRITE) else shown | {"SecretID": "<hidden>"}


def describe(state: Reader, record: Record | None) -> Record:
    """Convert a stored ACL token to the form in which the HTTP API returns the token."""
    assert record is not None
    shown: Record = {name: record[name] for name in ("AccessorID", "SecretID", "Description")}
    shown |= described_links(state, record)
    if record["Type"]:
        shown["Legacy"] = True
    shown["Local"] = record["Local"]
    if record.get("AuthMethod"):
        shown["AuthMethod"] = record["AuthMethod"]
    if record["Expires"]:
        shown["ExpirationTime"] = _time(record["Expires"])
    return shown | {"CreateTime": _time(record["Created"])} | stamps(record)


def _time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat().replace("+00:00", "Z")


def _linked(state: Reader, token: Record) -> Record:
    """Return a copy of `token` whose policy and role links are resolved to IDs.

    The token's service identities and node identities are validated, and duplicates are removed.
    """
    roles: dict[str, None] = {}
    for link in token["Roles"]:
        id_, name = link.get("ID", ""), link.get("Name", "")
        role = state.record("roles", id_) if id_ else role_by_name(state, name)
        if role is None:
            what = f'ID "{id_}"' if id_ else f'name "{name}"'
            _refuse(f"No such ACL role with {what}")
        roles[role["ID"]] = None
    check_identities(token)
    token = token | distinct_identities(token)
    return token | {"Policies": link_policies(state, token["Policies"]), "Roles": list(roles)}


def put_token(state: Draft, token: Record) -> None:
    """Store an ACL token, and index the token by its secret ID.

    `token` must have every field of the blank token record `EMPTY`. The field `AuthMethod` is
    optional.
    """
    kept = {name: token[name] for name in EMPTY}
    if token.get("AuthMethod"):
        kept["AuthMethod"] = token["AuthMethod"]
    state.put(kept, "tokens", token["AccessorID"], is_change=True)
    state.put({"Accessor": token["AccessorID"]}, "secrets", token["SecretID"])
    state.touch("tokens")
    state.touch(ACL)


def delete_token(state: Draft, record: Record | None) -> None:
    """Delete a token, if it exists."""
    if record is not None:
        state.delete("secrets", record["SecretID"])
        state.delete("tokens", record["AccessorID"])
        state.touch("tokens")
        state.touch(ACL)


def _refuse(text: str) -> NoReturn:
    raise ConsulError(500, text)


CALLS: Final = (establish, bootstrap, create, update, clone, delete, token, own, tokens, expired)
