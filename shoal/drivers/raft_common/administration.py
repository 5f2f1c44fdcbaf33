"""Describes tokens, and changes of tokens and quotas, for the log and for `shoal token`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvstore.acl.credentials import Credential, stored_hash
from kvstore.acl.rules import Level, Rule, Token

if TYPE_CHECKING:
    from kvstore.replica import AuditRecord

#: The characters of a token's rights that a log line shows.
_RIGHTS_MAX: Final = 1000

#: The rules for which `shoal token` has a flag without an argument.
FLAGS: Final = {
    "read-all": Rule("key", "", Level.LIST, prefix=True),
    "monitor": Rule("operator", "", Level.READ),
}


def rights(token: Token) -> str:
    links = [*(f"policy {it}" for it in token.policies), *(f"role {it}" for it in token.roles)]
    return "admin" if token.management else ", ".join([*map(_rule, token.rules), *links]) or "none"


def _rule(rule: Rule) -> str:
    flags = {(Level.WRITE, True): "write", (Level.LIST, True): "read"}
    flag = (flags | {(Level.WRITE, False): "write-name"}).get((rule.level, rule.prefix))
    if flag and rule.resource == "key" and rule.label:
        return f"{flag} {rule.label}"
    return next((name for name, known in FLAGS.items() if rule == known), str(rule))


def describe(record: AuditRecord) -> str:
    """Say who has changed what. An actor that is a mere name proves nothing, so it is omitted."""
    actor, name, old, new = record.actor, record.name, record.old, record.new
    who = f"the token {actor.accessor!r}" if isinstance(actor, Credential) else "a trusted caller"
    if isinstance(new, Token):
        what = f"{'changed' if old else 'created'} the token {name!r}"
        if isinstance(old, Token) and stored_hash(old.secret) != stored_hash(new.secret):
            what += " and its secret"
        if new.expires is not None:
            what += f", for {max(0, new.expires - record.clock) / 1000:,.0f} s"
        text = rights(new)
        return f"{who} {what}: {text[:_RIGHTS_MAX]!r}{'...' if len(text) > _RIGHTS_MAX else ''}"
    if isinstance(old, Token):
        return f"{who} revoked the token {name!r}"
    quota = f"the quota on {name!r}" if name else "the store's quota"
    if new is None:
        return f"{who} dropped {quota}"
    limits = (
        f"{n:,} {unit}" for n, unit in zip(new, ("keys", "bytes"), strict=True) if n is not None
    )
    return f"{who} set {quota} to {' and '.join(limits)}"
