"""Resolves tokens to permissions, using the policies, roles and tokens in the state.

Source: Consul agent/consul/acl.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final

from kvstore.acl.authorizer import Authorizer
from kvstore.acl.compiled import CompiledPolicies
from kvstore.acl.rules import Policy, Rule
from kvstore.entry import Record as Row
from kvstore.store import Store
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.policies import identity_rules, read_rules
from shoal.runtime.servers.consul.state.access import EVERYTHING, Access, Level
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.tree import Record, path

#: The IDs of the policy that grants all permissions and of the anonymous token.
GLOBAL_MANAGEMENT: Final = "00000000-0000-0000-0000-000000000001"
ANONYMOUS: Final = "00000000-0000-0000-0000-000000000002"

#: The name of the marker key under `changed/` that is rewritten whenever permissions may have
#: changed.
ACL: Final = "acl"

#: The store key whose `ModifyIndex` is the index of the last ACL change. Every request reads this
#: key.
_CHANGED: Final = path("changed", ACL)

#: The maximum number of tokens whose permissions are cached, and of cached decisions per token.
_CACHE_MAX: Final = 1024


class TokenAccess:
    """The permissions of one token.

    Args:
        authorizer: The authorizer with the token's rules.
        lists_need_right: Whether listing keys needs the `list` permission.
    """

    def __init__(self, authorizer: Authorizer, *, lists_need_right: bool) -> None:
        self._authorizer = authorizer
        self._known: dict[tuple[str, str, int], bool] = {}
        self.lists_need_right = lists_need_right

    def allows(self, resource: str, label: str, level: Level) -> bool:
        """Return whether a permission is granted, such as `WRITE` on the service "web"."""
        if resource == "key":
            return self._authorizer.allows_key(label, level)
        asked = resource, label, level
        known = self._known.get(asked)
        if known is None:
            if len(self._known) >= _CACHE_MAX:
                self._known.clear()
            known = self._authorizer.decide(resource, label, level).allowed
            self._known[asked] = known
        return known

    def allows_all(self, prefix: str, level: Level) -> bool:
        """Return whether access at `level` is granted on all KV keys that start with `prefix`."""
        return self._authorizer.decide_prefix(prefix, level).allowed

    def may_name(self, key: str) -> bool:  # noqa: ARG002
        """Return whether a request may refer to `key`; always True for this class.

        In contrast, `Asked.may_name` in access.py returns False for the keys that store the
        server's internal records.
        """
        return True


class Rights:
    """Computes the permissions of tokens, and caches them until the ACL records change."""

    def __init__(self) -> None:
        self._store: Store | None = None
        self._rows: dict[str, Row] = {}
        self._changed: Row | None = None
        self._known: dict[str, tuple[float, Access]] = {}
        self._settings: Record = {}

    def settings(self, store: Store) -> Record:
        """Return the stored ACL settings; empty before the first leader has written them."""
        self._refresh(store)
        return self._settings

    def cover_records(self, store: Store) -> bool:
        """Return whether ACL permissions are checked for each record that a write affects."""
        return bool(self.settings(store).get("CoverRecords"))

    def _refresh(self, store: Store) -> None:
        """Clear the cached token permissions and reread the ACL settings, if necessary.

        A refresh is necessary if ACL data has changed, the store was replaced, or the cache is
        full.
        """
        if store is not self._store:  # `_settled_state` would complete a large deletion
            self._rows = store._settled_state.tree.records  # noqa: SLF001
        elif self._rows.get(_CHANGED) is self._changed and len(self._known) < _CACHE_MAX:
            return  # each change creates a new row
        self._store, self._changed = store, self._rows.get(_CHANGED)
        self._known.clear()
        self._settings = Reader(store, EVERYTHING, 0.0).record("settings", ACL) or {}

    def of(self, store: Store, secret: str, at: float) -> Access:
        """Return the permissions of the ACL token `secret` at the time `at` (seconds since 1970).

        Raises:
            ConsulError: ACLs are enabled, and the token is unknown or has expired.
        """
        self._refresh(store)
        known = self._known.get(secret)
        if known is None:
            known = self._known[secret] = access_from(
                resolve(Reader(store, EVERYTHING, at), secret).value
            )
        expires, access = known
        if expires and expires <= at:
            raise ConsulError(403, "ACL not found")
        return access


def resolve(state: Reader, secret: str) -> Found:
    """Return the ACL rules of the token with the given secret.

    The rules are in `Found.value`, which `access_from` converts to permissions. `Found.value` is
    None if ACLs are disabled, or if `secret` identifies the servers' internal token. An empty
    `secret` selects the anonymous token.

    Raises:
        ConsulError: The token is unknown or has expired.
    """
    settings = state.record("settings", ACL)
    if settings is None or not settings["Enabled"] or secret == settings["Secret"]:
        return state.found(None, ACL)
    token = token_of(state, secret or "anonymous")
    if token is None or 0 < token["Expires"] <= state.at:
        raise ConsulError(403, "ACL not found")
    here, ids = settings["Datacenter"], {*policies_of(state, token)}
    texts = [[token["Rules"], True]]
    for id_ in sorted(ids):
        policy = state.record("policies", id_)
        if policy is not None and _holds_here(policy["Datacenters"], here):
            texts.append([policy["Rules"], False])
    texts += ([" ".join(map(str, rules)), False] for rules in _identities(state, token, here))
    resolved = {
        "Expires": token["Expires"],
        "Management": GLOBAL_MANAGEMENT in ids or token["Type"] == "management",
        "Default": settings["DefaultPolicy"],
        "Lists": settings["KeyListPolicy"],
        "Texts": [text for text in texts if text[0]],
    }
    return state.found(resolved, ACL)


def access_from(resolved: Record | None) -> tuple[float, Access]:
    """Convert the `Found.value` of `resolve` to a token's expiry time and permissions.

    The expiry time is in seconds since 1970, or 0 if the token never expires.
    """
    if resolved is None:
        return 0.0, EVERYTHING
    policies = [_compiled(text, is_old) for text, is_old in resolved["Texts"]]
    authorizer = Authorizer(
        policies, allow=resolved["Default"] == "allow", management=resolved["Management"]
    )
    return resolved["Expires"], TokenAccess(authorizer, lists_need_right=resolved["Lists"])


@lru_cache(_CACHE_MAX)
def _compiled(text: str, is_old: bool) -> CompiledPolicies:
    """Parse and compile rules once for all the tokens that have them."""
    return CompiledPolicies([Policy("rules", read_rules(text, legacy=is_old))])


def _holds_here(datacenters: Iterable[str] | None, here: str) -> bool:
    return not datacenters or here in datacenters


def token_of(state: Reader, secret: str) -> Record | None:
    """Return the stored ACL token whose secret ID is `secret`, or None."""
    known = state.record("secrets", secret)
    return None if known is None else state.record("tokens", known["Accessor"])


def roles_of(state: Reader, token: Record) -> Iterator[Record]:
    """Yield the roles of a token, skipping roles that have been deleted."""
    for id_ in token["Roles"]:
        role = state.record("roles", id_)
        if role is not None:
            yield role


def policies_of(state: Reader, token: Record) -> Iterator[str]:
    """Yield the ids of a token's policies, including the policies of its roles."""
    yield from token["Policies"]
    for role in roles_of(state, token):
        yield from role["Policies"]


def _identities(state: Reader, token: Record, here: str) -> Iterator[tuple[Rule, ...]]:
    """Yield the rules of the service and node identities of a token and of its roles.

    Identities that are not valid in the datacenter `here` are skipped.
    """
    for owner in (token, *roles_of(state, token)):
        for identity in owner["ServiceIdentities"]:
            if _holds_here(identity.get("Datacenters"), here):
                yield identity_rules(service=identity["ServiceName"])
        for identity in owner["NodeIdentities"]:
            if identity.get("Datacenter") == here:
                yield identity_rules(node=identity["NodeName"])


CALLS: Final = (resolve,)
