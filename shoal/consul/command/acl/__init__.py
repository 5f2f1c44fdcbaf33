"""`shoal consul acl`: tokens, policies, roles, auth methods and binding rules."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from shoal.consul.command.acl.auth_methods import (
    method_create,
    method_read,
    method_update,
    rule_create,
    rule_update,
)
from shoal.consul.command.acl.policies import (
    policy_create,
    policy_update,
    role_create,
    role_update,
)
from shoal.consul.command.acl.records import deleter, lister, reader
from shoal.consul.command.acl.tokens import (
    bootstrap,
    set_agent_token,
    token_clone,
    token_create,
    token_update,
    translate_rules,
)
from shoal.consul.command.line import Command, Line, Option

ABOUT: Final = "Manages tokens, policies, roles, auth methods and binding rules."


_FORMAT: Final = Option("format", "pretty or json.", "format")
_META: Final = Option("meta", "Print the hash and the indexes, too.")
_ID: Final = Option("id", "The ID, or a unique prefix of the ID.", "id")
_NAME: Final = Option("name", "Its name.", "name")
_ABOUT: Final = Option("description", "Its description.", "text")
_NO_MERGE: Final = Option(
    "no-merge", "Replace the whole record instead of merging the given fields."
)
_RULES: Final = (
    Option("from-token", "Use the rules of this legacy (pre-1.4) token.", "id"),
    Option("rules", "The rules in HCL or JSON, @FILE, or - for standard input.", "rules"),
    Option("token-secret", "The token is identified by its secret ID."),
    Option("valid-datacenter", "Restrict to this datacenter; may be given several times.", "name"),
)
_LINKS: Final = (
    Option("node-identity", "Grants a node agent's permissions.", "node:datacenter"),
    Option("policy-id", "A policy; may be given several times.", "id"),
    Option("policy-name", "A policy by its name; may be given several times.", "name"),
    Option("service-identity", "Grants a service's permissions.", "service[:datacenters]"),
)
_ROLES: Final = (
    Option("role-id", "A role; may be given several times.", "id"),
    Option("role-name", "A role by its name; may be given several times.", "name"),
)
_METHOD: Final = (
    Option("config", "The configuration as JSON, @FILE, or - for standard input.", "json"),
    Option("display-name", "A human-readable name.", "name"),
    Option("kubernetes-ca-cert", "The CA of the Kubernetes API, or @FILE.", "pem"),
    Option("kubernetes-host", "The address of the Kubernetes API.", "url"),
    Option(
        "kubernetes-service-account-jwt", "The service account token for the Kubernetes API.", "jwt"
    ),
    Option("max-token-ttl", "The lifetime of the tokens that logins create.", "duration"),
    Option("token-locality", "Whether logins create local or global tokens.", "locality"),
    Option("type", "jwt or kubernetes.", "type"),
)
_RULE: Final = (
    Option("bind-name", "The name to bind to; ${...} inserts an attribute.", "name"),
    Option("bind-type", "The type to bind to: service, node or role.", "type"),
    Option("method", "The name of the auth method.", "name"),
    Option("selector", "An expression that selects logins; all by default.", "expression"),
)


def _command(run: Callable[[Line], int], about: str, *options: Option, takes: str = "") -> Command:
    options = (*options, _FORMAT, _META)
    return Command(run=run, about=about, takes=takes, options=options, reads=True)


COMMANDS: Final = {
    "bootstrap": _command(bootstrap, "Creates the first token, which has all permissions."),
    "set-agent-token": _command(
        set_agent_token,
        "Sets one of the agent's own tokens: default, agent, master or replication.",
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
        reader("token"), "Shows a token.", _ID, Option("self", "The token that this request uses.")
    ),
    "token update": _command(
        token_update,
        "Changes a token. The given policies replace its policies, and so do roles and "
        "identities; other fields are kept.",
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
        Option("replace", "Remove policies, roles and identities even if none is named."),
        Option("upgrade-legacy", "Remove the rules of a legacy (pre-1.4) token."),
    ),
    "token clone": _command(token_clone, "Creates a token with the same permissions.", _ID, _ABOUT),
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
        "Changes a role; named policies and identities are added to it.",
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
        rule_create, "Creates a binding rule: the permissions that a login grants.", _ABOUT, *_RULE
    ),
    "binding-rule read": _command(reader("binding-rule"), "Shows a binding rule.", _ID),
    "binding-rule update": _command(
        rule_update, "Changes a binding rule.", _ID, _ABOUT, *_RULE, _NO_MERGE
    ),
    "binding-rule delete": _command(deleter("binding-rule"), "Deletes a binding rule.", _ID),
    "binding-rule list": _command(lister("binding-rule"), "Lists the binding rules.", _RULE[2]),
}
