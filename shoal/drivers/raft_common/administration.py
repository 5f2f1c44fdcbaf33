"""Describes tokens, and changes of tokens and quotas, for the log and for `shoal token`."""

from __future__ import annotations

from typing import Final

from kvstore.acl.credentials import Actor, Credential, stored_hash
from kvstore.acl.rules import Level, Rule, Token
from kvstore.commands import Command, DropQuota, DropToken, SetQuota, SetToken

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


def change(actor: Actor, command: Command, old: Token | None) -> str:
    """Describe a command that has succeeded. A mere name proves nothing, so it is omitted."""
    who = f"the token {actor.accessor!r}" if isinstance(actor, Credential) else "a trusted caller"
    match command:
        case SetToken(token, ttl):
            what = f"{'changed' if old else 'created'} the token {token.accessor!r}"
            if old and stored_hash(old.secret) != stored_hash(token.secret):
                what += " and its secret"
            what += f": {rights(token)[:1000]!r}" + (f" for {ttl / 1000:.0f} s" if ttl else "")
        case DropToken(name):
            what = f"revoked the token {name!r}"
        case SetQuota(prefix, keys, size):
            what = f"set the quota on {prefix!r}: max_keys={keys}, max_bytes={size}"
        case _:
            assert isinstance(command, DropQuota)
            what = f"dropped the quota on {command.prefix!r}"
    return f"{who} {what}"
