"""`shoal consul acl policy` and `shoal consul acl role`."""

from __future__ import annotations

from shoal.runtime.servers.consul.command.acl.options import (
    id_of,
    links_of,
    merged,
    named,
    read_value,
)
from shoal.runtime.servers.consul.command.acl.output import (
    Record,
    describe_policy,
    describe_role,
    show,
)
from shoal.runtime.servers.consul.command.acl.tokens import rules_of_token
from shoal.runtime.servers.consul.command.line import CommandError, Line


def _policy(line: Line, known: Record) -> Record:
    """Return a copy of the ACL policy `known`, with the command-line options applied."""
    sent = known | named(line, "policy", known)
    if line.get("from-token"):
        if line.get("rules"):
            raise CommandError("Cannot specify both -rules and -from-token")
        is_secret = line.has("token-secret")
        sent["Rules"] = rules_of_token(
            line, read_value(line.get("from-token"), "-from-token"), is_secret=is_secret
        )
    elif "rules" in line.values:
        sent["Rules"] = read_value(line.get("rules"), "rules")
    if "valid-datacenter" in line.values:
        sent["Datacenters"] = line.values["valid-datacenter"]
    return sent


def policy_create(line: Line) -> int:
    """Create a policy."""
    return show(line, line.client.put("/v1/acl/policy", _policy(line, {})), describe_policy)


def policy_update(line: Line) -> int:
    """Change a policy."""
    id_ = id_of(line, "policy")
    known = {} if line.has("no-merge") else line.client.get(f"/v1/acl/policy/{id_}")
    sent = _policy(line, known) | {"ID": id_}
    return show(line, line.client.put(f"/v1/acl/policy/{id_}", sent), describe_policy)


def role_create(line: Line) -> int:
    """Create a role."""
    sent = named(line, "role", {}) | links_of(line)
    return show(line, line.client.put("/v1/acl/role", sent), describe_role)


def role_update(line: Line) -> int:
    """Change a role."""
    id_ = id_of(line, "role")
    role = {} if line.has("no-merge") else line.client.get(f"/v1/acl/role/{id_}")
    role |= named(line, "role", role) | {"ID": id_}
    role |= {field: merged(role.get(field), new) for field, new in links_of(line).items()}
    return show(line, line.client.put(f"/v1/acl/role/{id_}", role), describe_role)
