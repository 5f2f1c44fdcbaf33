"""`/v1/acl/`: tokens, policies and roles."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from shoal.base.parsing.durations import SECOND
from shoal.runtime.servers.consul.endpoints.common import change, check_rules
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.policies import BadRules, translate
from shoal.runtime.servers.consul.rules.shapes import (
    FLAG,
    TEXT,
    Shape,
    any_value,
    duration,
    moment,
    objects,
    texts,
    unsigned,
)
from shoal.runtime.servers.consul.state import policies, tokens
from shoal.runtime.servers.consul.state.access import READ, WRITE
from shoal.runtime.servers.consul.web.reply import Reply
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of, text_of
from shoal.runtime.servers.consul.web.routes import route

#: The replication status that an agent reports if the agent does not replicate ACLs.
NOT_REPLICATED: Final = {
    "Enabled": False,
    "Running": False,
    "SourceDatacenter": "",
    "ReplicationType": "",
    "ReplicatedIndex": 0,
    "ReplicatedRoleIndex": 0,
    "ReplicatedTokenIndex": 0,
    "LastSuccess": "0001-01-01T00:00:00Z",
    "LastError": "0001-01-01T00:00:00Z",
}

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_LINK: Final = Shape("ACLLink", {"ID": TEXT, "Name": TEXT})
_SERVICE: Final = Shape("ACLServiceIdentity", {"ServiceName": TEXT, "Datacenters": texts})
_NODE: Final = Shape("ACLNodeIdentity", {"NodeName": TEXT, "Datacenter": TEXT})
_IDENTITIES: Final = {"ServiceIdentities": objects(_SERVICE), "NodeIdentities": objects(_NODE)}
_STAMPS: Final = {"Hash": any_value, "CreateIndex": unsigned, "ModifyIndex": unsigned}

_POLICY: Final = Shape(
    "structs.ACLPolicy",
    {"ID": TEXT, "Name": TEXT, "Description": TEXT, "Rules": TEXT, "Datacenters": texts} | _STAMPS,
)
_ROLE: Final = Shape(
    "structs.ACLRole",
    {"ID": TEXT, "Name": TEXT, "Description": TEXT, "Policies": objects(_LINK)}
    | _IDENTITIES
    | _STAMPS,
)
_TOKEN: Final = Shape(
    "structs.ACLToken",
    {
        "AccessorID": TEXT,
        "SecretID": TEXT,
        "Description": TEXT,
        "Policies": objects(_LINK),
        "Roles": objects(_LINK),
        "Local": FLAG,
        "ExpirationTTL": duration,
        "ExpirationTime": moment,
        "CreateTime": any_value,
        "Legacy": FLAG,
        "Rules": TEXT,
        "AuthMethod": TEXT,
    }
    | _IDENTITIES
    | _STAMPS,
)

Endpoint = Callable[["Agent", Request], Awaitable[Response]]


def with_acl(endpoint: Endpoint) -> Endpoint:
    """Wrap an endpoint so that every request is rejected with 401 while ACLs are disabled."""

    @wraps(endpoint)
    async def answer(agent: Agent, request: Request) -> Response:
        if not agent.settings.acl_enabled:
            raise ConsulError(401, "ACL support disabled")
        return await endpoint(agent, request)

    return answer


def present(reply: Reply) -> Response:
    """Return the reply's value as JSON; raise 403 "ACL not found" if the value is None."""
    if reply.value is None:
        raise ConsulError(403, "ACL not found", reply.headers)
    return json_of(reply.value, headers=reply.headers)


def _decode(request: Request, shape: Shape, what: str) -> dict[str, Any]:
    body = request.decode(shape, f"Bad request: {what} decoding failed: ")
    return {name: value for name, value in body.items() if name not in _STAMPS}


def _named(request: Request, what: str) -> str:
    return request.named(f"Bad request: Missing {what} ID")


def _same(request: Request, body: dict[str, Any], field: str, what: str) -> str:
    """Return the ID in the URL path; reject the request if `body[field]` is a different ID."""
    id_ = _named(request, what)
    if body.get(field, id_) not in {"", id_}:
        refuse(400, f"Bad request: {what.capitalize()} ID in URL and payload do not match")
    return id_


# --- bootstrap and replication


@route("PUT", "/v1/acl/bootstrap")
@with_acl
async def bootstrap(agent: Agent, request: Request) -> Response:
    """Create the first management token."""
    made = str(uuid4()), str(uuid4())
    reset, replica = agent.bootstrap_reset(), agent.node.replica_here
    if reset and replica is not None and agent.datacenters.is_here(request.datacenter):
        request = request.by(replica.secret)
    return json_of(await agent.write(request, tokens.bootstrap, *made, reset))


@route("GET", "/v1/acl/replication", is_public=True)
@with_acl
async def replication(agent: Agent, request: Request) -> Response:  # noqa: ARG001
    """Return the status of ACL replication from the primary datacenter."""
    copying = agent.replication
    return json_of(NOT_REPLICATED if copying is None else copying.describe())


# --- policies


@route("GET", "/v1/acl/policies")
@with_acl
async def list_policies(agent: Agent, request: Request) -> Response:
    """List all policies."""
    reply = await agent.read(request, policies.policies)
    return json_of(reply.value, headers=reply.headers)


def _policy(body: dict[str, Any], id_: str) -> dict[str, Any]:
    return {
        "ID": id_,
        "Name": body.get("Name", ""),
        "Description": body.get("Description", ""),
        "Rules": body.get("Rules", ""),
        "Datacenters": body.get("Datacenters") or None,
    }


@route("PUT", "/v1/acl/policy")
@with_acl
async def create_policy(agent: Agent, request: Request) -> Response:
    """Create a policy."""
    body = _decode(request, _POLICY, "Policy")
    if body.get("ID"):
        refuse(400, "Bad request: Cannot specify the ID when creating a new policy")
    policy = _policy(body, str(uuid4()))
    await check_rules(agent, request, policy["Rules"])
    return json_of(await change(agent, request, policies.put_policy, policy, True))


@route("GET", "/v1/acl/policy/name/")
@with_acl
async def policy_by_name(agent: Agent, request: Request) -> Response:
    """Return a policy, given its name."""
    name = request.named("Bad request: Missing policy Name")
    return present(await agent.read(request, policies.policy, "", name))


@route("GET", "/v1/acl/policy/")
@with_acl
async def policy(agent: Agent, request: Request) -> Response:
    """Return a policy, given its ID."""
    return present(await agent.read(request, policies.policy, _named(request, "policy"), ""))


@route("PUT", "/v1/acl/policy/")
@with_acl
async def update_policy(agent: Agent, request: Request) -> Response:
    """Replace a policy."""
    body = _decode(request, _POLICY, "Policy")
    id_ = _same(request, body, "ID", "policy")
    await check_rules(agent, request, body.get("Rules", ""))
    return json_of(await change(agent, request, policies.put_policy, _policy(body, id_), False))


@route("DELETE", "/v1/acl/policy/")
@with_acl
async def delete_policy(agent: Agent, request: Request) -> Response:
    """Delete a policy."""
    return json_of(await change(agent, request, policies.delete_policy, _named(request, "policy")))


# --- roles


@route("GET", "/v1/acl/roles")
@with_acl
async def list_roles(agent: Agent, request: Request) -> Response:
    """List all roles or, with `?policy=`, the roles that have that policy."""
    reply = await agent.read(request, policies.roles, request.get("policy"))
    return json_of(reply.value, headers=reply.headers)


def _role(body: dict[str, Any], id_: str) -> dict[str, Any]:
    links = ("Policies", "ServiceIdentities", "NodeIdentities")
    fields = {"ID": id_, "Name": body.get("Name", ""), "Description": body.get("Description", "")}
    return fields | {name: body.get(name, []) for name in links}


@route("PUT", "/v1/acl/role")
@with_acl
async def create_role(agent: Agent, request: Request) -> Response:
    """Create a role."""
    body = _decode(request, _ROLE, "Role")
    if body.get("ID"):
        refuse(400, "Bad request: Cannot specify the ID when creating a new role")
    return json_of(await change(agent, request, policies.put_role, _role(body, str(uuid4())), True))


@route("GET", "/v1/acl/role/name/")
@with_acl
async def role_by_name(agent: Agent, request: Request) -> Response:
    """Return a role, given its name."""
    name = request.named("Bad request: Missing role Name")
    reply = await agent.read(request, policies.role, "", name)
    return empty(404) if reply.value is None else json_of(reply.value, headers=reply.headers)


@route("GET", "/v1/acl/role/")
@with_acl
async def role(agent: Agent, request: Request) -> Response:
    """Return a role, given its ID."""
    reply = await agent.read(request, policies.role, _named(request, "role"), "")
    return empty(404) if reply.value is None else json_of(reply.value, headers=reply.headers)


@route("PUT", "/v1/acl/role/")
@with_acl
async def update_role(agent: Agent, request: Request) -> Response:
    """Replace a role."""
    body = _decode(request, _ROLE, "Role")
    id_ = _same(request, body, "ID", "role")
    return json_of(await change(agent, request, policies.put_role, _role(body, id_), False))


@route("DELETE", "/v1/acl/role/")
@with_acl
async def delete_role(agent: Agent, request: Request) -> Response:
    """Delete a role."""
    return json_of(await change(agent, request, policies.delete_role, _named(request, "role")))


# --- tokens


@route("GET", "/v1/acl/tokens")
@with_acl
async def list_tokens(agent: Agent, request: Request) -> Response:
    """List the tokens, optionally filtered by `?policy=`, `?role=` and `?authmethod=`."""
    wanted = request.get("policy"), request.get("role")
    reply = await agent.read(request, tokens.tokens, *wanted)
    method = request.get("authmethod")
    shown = [each for each in reply.value if not method or each.get("AuthMethod") == method]
    return json_of(shown, headers=reply.headers)


@route("PUT", "/v1/acl/token")
@with_acl
async def create_token(agent: Agent, request: Request) -> Response:
    """Create a token."""
    body = _decode(request, _TOKEN, "Token")
    _check_method(body)
    if body.get("Rules"):
        refuse(500, "Rules cannot be specified for this token")
    _check_places(body)
    expiry = body.get("ExpirationTTL", 0), body.get("ExpirationTime", 0.0)
    for field in ("AccessorID", "SecretID"):
        body[field] = body.get(field) or str(uuid4())
    return json_of(await change(agent, request, tokens.create, _token(body), *expiry))


def _check_method(body: dict[str, Any]) -> None:
    """Reject a token that sets `AuthMethod`, which only a login may set."""
    if body.get("AuthMethod"):
        refuse(500, "AuthMethod field is disallowed outside of Login")


def _check_places(body: dict[str, Any]) -> None:
    """Reject a local ACL token if one of its service identities has a `Datacenters` list.

    A local token is valid only in one datacenter.
    """
    for identity in body.get("ServiceIdentities", ()) if body.get("Local") else ():
        if identity.get("Datacenters"):
            name = identity.get("ServiceName", "")
            reason = "cannot specify a list of datacenters on a local token"
            refuse(500, f'Service identity "{name}" {reason}')


def _token(body: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in body.items() if name in tokens.EMPTY}


@route("GET", "/v1/acl/token/self")
@with_acl
async def own_token(agent: Agent, request: Request) -> Response:
    """Return the token with which the request was made."""
    return present(await agent.read(request, tokens.own, agent.token(request)))


@route("GET", "/v1/acl/token/")
@with_acl
async def token(agent: Agent, request: Request) -> Response:
    """Return the ACL token whose accessor ID is in the path."""
    return present(await agent.read(request, tokens.token, _named(request, "token")))


@route("PUT", "/v1/acl/token/")
@with_acl
async def update_token(agent: Agent, request: Request) -> Response:
    """Update a token; if the path ends with `/clone`, create a copy of the token instead."""
    body = _decode(request, _TOKEN, "Token")
    if request.rest.endswith("/clone"):
        source = request.rest.removesuffix("/clone")
        made = str(uuid4()), str(uuid4()), body.get("Description", "")
        return json_of(await change(agent, request, tokens.clone, source, *made))
    accessor = _same(request, body, "AccessorID", "token")
    if body.get("Rules"):
        refuse(500, "Rules cannot be specified for this token")
    token = _token(body) | {"AccessorID": accessor}
    expires = body.get("ExpirationTime", 0.0)
    if ttl := body.get("ExpirationTTL"):
        expires = time.time() + ttl / SECOND
    return json_of(await change(agent, request, tokens.update, token, expires))


@route("DELETE", "/v1/acl/token/")
@with_acl
async def delete_token(agent: Agent, request: Request) -> Response:
    """Delete a token.

    A request cannot delete its own token, because that token might be the only remaining token that
    can manage ACLs.
    """
    accessor, access = _named(request, "token"), await agent.access(request)
    reply = await agent.read(request, tokens.own, agent.token(request))
    own = reply.value or {}
    if own.get("AccessorID") == accessor and access.allows("acl", "", WRITE):
        refuse(500, "Deletion of the request's authorization token is not permitted")
    return json_of(await change(agent, request, tokens.delete, accessor))


# --- rules


@route("POST", "/v1/acl/rules/translate")
@with_acl
async def translate_rules(agent: Agent, request: Request) -> Response:
    """Translate legacy rules (before Consul 1.4) into the current syntax."""
    access = await agent.access(request)
    if not access.allows("acl", "", READ):
        raise denied()
    try:
        return text_of(translate(request.body.decode(errors="replace")))
    except BadRules as error:
        refuse(400, f"Bad request: {error}")
