"""`shoal consul acl`: tokens, policies, roles, auth methods and binding rules."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from shoal.runtime.servers.consul.command.acl.auth_methods import (
    method_create,
    method_read,
    method_update,
    rule_create,
    rule_update,
)
from shoal.runtime.servers.consul.command.acl.policies import (
    policy_create,
    policy_update,
    role_create,
    role_update,
)
from shoal.runtime.servers.consul.command.acl.records import deleter, lister, reader
from shoal.runtime.servers.consul.command.acl.tokens import (
    bootstrap,
    set_agent_token,
    token_clone,
    token_create,
    token_update,
    translate_rules,
)
from shoal.runtime.servers.consul.command.line import Command, Line, Option

ABOUT: Final = "Manages tokens, policies, roles, auth methods and binding rules."


_FORMAT: Final = Option("format", "The output format: pretty or json.", "format")
_META: Final = Option("meta", "Also print the hash and the create and modify indexes.")
_ID: Final = Option("id", "The ID, or a unique prefix of the ID.", "id")
_NAME: Final = Option("name", "The name of the policy, role or auth method.", "name")
_ABOUT: Final = Option("description", "A human-readable description.", "text")
_NO_MERGE: Final = Option(
    "no-merge", "Replace the whole record instead of merging the given fields."
)
_RULES: Final = (
    Option("from-token", "Use the rules of this legacy (pre-1.4) token.", "id"),
    Option("rules", "The rules in HCL or JSON, @FILE, or - for standard input.", "rules"),
    Option("token-secret", "Treat -from-token as a secret ID instead of an accessor ID."),
    Option(
        "valid-datacenter",
        "Restrict the policy to this datacenter; may be given several times.",
        "name",
    ),
)
_LINKS: Final = (
    Option(
        "node-identity", "Grant the permissions that this node's agent needs.", "node:datacenter"
    ),
    Option("policy-id", "The ID of a policy to attach; may be given several times.", "id"),
    Option("policy-name", "The name of a policy to attach; may be given several times.", "name"),
    Option(
        "service-identity",
        "Grant the permissions that this service needs.",
        "service[:datacenters]",
    ),
)
_ROLES: Final = (
    Option("role-id", "The ID of a role to attach; may be given several times.", "id"),
    Option("role-name", "The name of a role to attach; may be given several times.", "name"),
)
_METHOD: Final = (
    Option("config", "The configuration as JSON, @FILE, or - for standard input.", "json"),
    Option("display-name", "A human-readable name.", "name"),
    Option(
        "kubernetes-ca-cert", "The CA certificate of the Kubernetes API in PEM, or @FILE.", "pem"
    ),
    Option("kubernetes-host", "The address of the Kubernetes API.", "url"),
    Option(
        "kubernetes-service-account-jwt", "The service account token for the Kubernetes API.", "jwt"
    ),
    Option("max-token-ttl", "The lifetime of the tokens that logins create.", "duration"),
    Option("token-locality", "Whether logins create local or global tokens.", "locality"),
    Option("type", "The type of the auth method: jwt or kubernetes.", "type"),
)
_RULE: Final = (
    Option(
        "bind-name",
        "The name of the service, node or role to bind to; ${...} inserts an attribute of the "
        "login's identity.",
        "name",
    ),
    Option("bind-type", "The type to bind to: service, node or role.", "type"),
    Option("method", "The name of the auth method.", "name"),
    Option(
        "selector",
        "An expression that selects the logins to which the rule applies; all by default.",
        "expression",
    ),
)


def _command(run: Callable[[Line], int], about: str, *options: Option, takes: str = "") -> Command:
    options = (*options, _FORMAT, _META)
    return Command(run=run, about=about, takes=takes, options=options, reads=True)


COMMANDS: Final = {
    "bootstrap": _command(bootstrap, "Creates the first token, which has all permissions."),
    "set-agent-token": _command(
        set_agent_token,
        "Sets one of the agent's own tokens: default, agent, dns, master or replication.",
        takes="TYPE TOKEN",
    ),
    "translate-rules": Command(
        run=translate_rules,
        about="Translates legacy (pre-1.4) rules into the current syntax.",
        takes="RULES, @FILE, - for standard input, or a token",
        options=(
            Option("token-accessor", "Translate the rules of the token with this accessor ID."),
            Option("token-secret", "Translate the rules of the token with this secret."),
        ),
        reads=True,
    ),
    "token create": _command(
        token_create,
        "Creates a token.",
        _ABOUT,
        *_LINKS,
        *_ROLES,
        Option("accessor", "The accessor ID; random by default.", "uuid"),
        Option("expires-ttl", "The lifetime of the token.", "duration"),
        Option("local", "Create a token that is valid only in this datacenter."),
        Option("secret", "The secret ID; random by default.", "uuid"),
    ),
    "token read": _command(
        reader("token"),
        "Shows a token.",
        _ID,
        Option("self", "Show the token that authenticates this request."),
    ),
    "token update": _command(
        token_update,
        "Changes a token. Any policies, roles or identities that you specify replace the token's "
        "existing ones of that kind; other fields are kept.",
        _ID,
        _ABOUT,
        *_LINKS,
        *_ROLES,
        Option("merge-node-identities", "Add the named node identities to the existing ones."),
        Option("merge-policies", "Add the named policies to the existing ones."),
        Option("merge-roles", "Add the named roles to the existing ones."),
        Option(
            "merge-service-identities", "Add the named service identities to the existing ones."
        ),
        Option(
            "replace",
            "Also remove the token's policies, roles or identities if you specify none of that "
            "kind.",
        ),
        Option("upgrade-legacy", "Remove the rules of a legacy (pre-1.4) token."),
    ),
    "token clone": _command(
        token_clone,
        "Creates a token with the same permissions as the token given by -id.",
        _ID,
        _ABOUT,
    ),
    "token delete": _command(deleter("token"), "Deletes a token.", _ID),
    "token list": _command(lister("token"), "Lists the tokens."),
    "policy create": _command(
        policy_create,
        "Creates a policy.",
        _NAME,
        _ABOUT,
        *_RULES,
    ),
    "policy read": _command(reader("policy"), "Shows a policy.", _ID, _NAME),
    "policy update": _command(
        policy_update, "Changes a policy.", _ID, _NAME, _ABOUT, *_RULES, _NO_MERGE
    ),
    "policy delete": _command(deleter("policy"), "Deletes a policy.", _ID, _NAME),
    "policy list": _command(lister("policy"), "Lists the policies."),
    "role create": _command(role_create, "Creates a role.", _NAME, _ABOUT, *_LINKS),
    "role read": _command(reader("role"), "Shows a role.", _ID, _NAME),
    "role update": _command(
        role_update,
        "Changes a role. Any policies and identities that you specify are added to the role.",
        *(_ID, _NAME, _ABOUT, *_LINKS, _NO_MERGE),
    ),
    "role delete": _command(deleter("role"), "Deletes a role.", _ID, _NAME),
    "role list": _command(lister("role"), "Lists the roles."),
    "auth-method create": _command(
        method_create,
        "Creates an auth method, which trusts an external token issuer.",
        _NAME,
        _ABOUT,
        *_METHOD,
    ),
    "auth-method read": _command(method_read, "Shows an auth method.", _NAME),
    "auth-method update": _command(
        method_update, "Changes an auth method.", _NAME, _ABOUT, *_METHOD, _NO_MERGE
    ),
    "auth-method delete": _command(
        deleter("auth-method"),
        "Deletes an auth method, its rules, and the tokens that it created.",
        _NAME,
    ),
    "auth-method list": _command(lister("auth-method"), "Lists the auth methods."),
    "binding-rule create": _command(
        rule_create,
        "Creates a binding rule, which determines the permissions that a login grants.",
        _ABOUT,
        *_RULE,
    ),
    "binding-rule read": _command(reader("binding-rule"), "Shows a binding rule.", _ID),
    "binding-rule update": _command(
        rule_update, "Changes a binding rule.", _ID, _ABOUT, *_RULE, _NO_MERGE
    ),
    "binding-rule delete": _command(deleter("binding-rule"), "Deletes a binding rule.", _ID),
    "binding-rule list": _command(lister("binding-rule"), "Lists the binding rules.", _RULE[2]),
}
