"""`shoal consul acl token`, and the commands that bootstrap ACLs and translate legacy rules."""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.command.acl.options import (
    id_of,
    links_of,
    merged,
    read_value,
    translated,
    whole_id,
)
from shoal.runtime.servers.consul.command.acl.output import describe_token, show
from shoal.runtime.servers.consul.command.client import Client
from shoal.runtime.servers.consul.command.line import CommandError, Line

#: The options that make `token update` add to a field instead of replacing the field.
_MERGED: Final = {
    "Policies": "merge-policies",
    "Roles": "merge-roles",
    "ServiceIdentities": "merge-service-identities",
    "NodeIdentities": "merge-node-identities",
}


def bootstrap(line: Line) -> int:
    """Bootstrap the ACL system by creating a management token."""
    return show(line, line.client.put("/v1/acl/bootstrap"), describe_token)


def token_create(line: Line) -> int:
    """Create a token."""
    sent = links_of(line) | {"Description": line.get("description"), "Local": line.has("local")}
    for field, option in (("AccessorID", "accessor"), ("SecretID", "secret")):
        if line.get(option):
            sent[field] = line.get(option)
    if line.get("expires-ttl"):
        sent["ExpirationTTL"] = line.get("expires-ttl")
    return show(line, line.client.put("/v1/acl/token", sent), describe_token)


def token_update(line: Line) -> int:
    """Change a token."""
    id_ = id_of(line, "token")
    token = line.client.get(f"/v1/acl/token/{id_}")
    if line.has("upgrade-legacy") and not token.pop("Rules", ""):
        raise CommandError("Can't use -upgrade-legacy on a non-legacy token")
    sent = links_of(line)
    for field, option in _MERGED.items():
        if field in sent or line.has("replace"):
            new = sent.get(field, [])
            token[field] = merged(token.get(field), new) if line.has(option) else new
    if "description" in line.values:
        token["Description"] = line.get("description")
    return show(line, line.client.put(f"/v1/acl/token/{id_}", token), describe_token)


def token_clone(line: Line) -> int:
    """Create a token with the permissions of another token."""
    sent = {"Description": line.get("description")} if line.get("description") else {}
    made = line.client.put(f"/v1/acl/token/{id_of(line, 'token')}/clone", sent)
    return show(line, made, describe_token)


def set_agent_token(line: Line) -> int:
    """Set one of the ACL tokens that an agent is configured with, such as its default token."""
    if len(line.rest) != 2:
        raise CommandError(
            "This command requires two arguments: the token type and the token's secret ID",
            shows_usage=True,
        )
    kind, secret = line.rest
    name = "agent_master" if kind == "master" else kind
    line.client.put(f"/v1/agent/token/{name}", {"Token": secret})
    print(f'ACL token "{kind}" set successfully')
    return 0


def rules_of_token(line: Line, id_: str, *, is_secret: bool) -> str:
    """Return the rules of a legacy token, in the current syntax.

    Args:
        line: The command line.
        id_: The token's accessor ID or secret ID.
        is_secret: Whether `id_` is the secret ID instead of the accessor ID.
    """
    if is_secret:  # keep the secret out of the path, which may be logged
        token = Client(line.target()._replace(token=id_)).get("/v1/acl/token/self")
    else:
        token = line.client.get(f"/v1/acl/token/{whole_id(line, 'token', id_)}")
    return translated(token.get("Rules", ""))


def translate_rules(line: Line) -> int:
    """Print legacy rules in the current syntax."""
    argument = line.one("TRANSLATE")
    is_secret = line.has("token-secret")
    if is_secret or line.has("token-accessor"):
        token = read_value(argument, "the token").strip()
        print(rules_of_token(line, token, is_secret=is_secret))
    else:
        print(translated(read_value(argument, "rules")))
    return 0
