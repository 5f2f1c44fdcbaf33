"""Consul's legacy ACLs, in which the ID of an ACL entry is also its secret.

Consul introduced these ACLs in 2014, replaced them in version 1.4, and removed them in 1.11.

This module converts a legacy ACL entry to a `Token`. A legacy rule such as `key "web/"` becomes a
prefix rule (`key_prefix "web/"`). If the ACL entry has the type `client`, the entry's rules apply,
and the default policy applies where no rule matches. An ACL entry of the type `management` has all
permissions.

Source: Consul agent/consul/acl_endpoint_legacy.go, acl/policy.go parseLegacy,
agent/structs/acl_legacy.go (Convert).
"""

from __future__ import annotations

from typing import Final

from kvstore.acl.language import parse_rules
from kvstore.acl.rules import ANONYMOUS, Token

#: Names of built-in policies, which cannot be the ID of a legacy ACL entry.
ROOTS: Final = frozenset({"allow", "deny", "manage"})
CLIENT: Final = "client"
MANAGEMENT: Final = "management"
#: The ID of the legacy ACL entry for clients without a token.
ANONYMOUS_ID: Final = "anonymous"


def legacy_token(
    id: str,  # noqa: A002 (the entry's field)
    name: str = "",
    type: str = CLIENT,  # noqa: A002
    rules: str = "",
) -> Token:
    """Return the token that is equivalent to an ACL entry from before Consul 1.4.

    Args:
        id: The entry's ID, which is also its secret; `anonymous` for clients without a token.
        name: A human-readable description.
        type: `client` or `management`.
        rules: Rules in the legacy syntax. If `type` is `management`, the rules are validated but
            have no effect.

    Raises:
        ValueError: The type is unknown, the ID is empty or reserved, or a size limit is exceeded.
            The reserved IDs are `allow`, `deny` and `manage`.
        RulesError: The rules are malformed.

    >>> legacy_token("s3cret", rules='key "web/" { policy = "write" }').rules[0].form
    'key_prefix'
    """
    if id in ROOTS:
        raise ValueError(f"cannot resolve root ACL: {id!r} is a built-in policy")
    if type not in {CLIENT, MANAGEMENT}:
        raise ValueError(f"the token type must be {CLIENT!r} or {MANAGEMENT!r}, not {type!r}")
    parsed = parse_rules(rules, legacy=True)
    management = type == MANAGEMENT
    anonymous = id == ANONYMOUS_ID
    return Token(
        accessor=ANONYMOUS if anonymous else id,
        secret="" if anonymous else id,
        rules=() if management else parsed,
        management=management,
        description=name,
    )
