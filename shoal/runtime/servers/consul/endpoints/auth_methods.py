"""`/v1/acl/auth-method`, `/v1/acl/binding-rule`, login and logout."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from shoal.runtime.servers.consul.endpoints.acl import with_acl
from shoal.runtime.servers.consul.endpoints.common import need_write
from shoal.runtime.servers.consul.logins.bindings import check_rule
from shoal.runtime.servers.consul.logins.service import check_method, variables_of
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape, any_value, duration, map_of
from shoal.runtime.servers.consul.state import auth_methods
from shoal.runtime.servers.consul.web.reply import Reply
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_STAMPS: Final = {"CreateIndex": any_value, "ModifyIndex": any_value}
_METHOD: Final = Shape(
    "structs.ACLAuthMethod",
    {
        "Name": TEXT,
        "Type": TEXT,
        "DisplayName": TEXT,
        "Description": TEXT,
        "MaxTokenTTL": duration,
        "TokenLocality": TEXT,
        "Config": any_value,
    }
    | _STAMPS,
)
_RULE: Final = Shape(
    "structs.ACLBindingRule",
    dict.fromkeys(("ID", "Description", "AuthMethod", "Selector", "BindType", "BindName"), TEXT)
    | _STAMPS,
)
_LOGIN: Final = Shape(
    "structs.ACLLoginParams", {"AuthMethod": TEXT, "BearerToken": TEXT, "Meta": map_of(TEXT)}
)


def _found(reply: Reply) -> Response:
    if reply.value is None:
        return empty(404)
    return json_of(reply.value, headers=reply.headers)


# --- auth methods


@route("GET", "/v1/acl/auth-methods")
@with_acl
async def list_methods(agent: Agent, request: Request) -> Response:
    """List all auth methods."""
    reply = await agent.read(request, auth_methods.methods)
    return json_of(reply.value, headers=reply.headers)


def _method_name(request: Request) -> str:
    return request.named("Bad request: Missing auth method name")


@route("GET", "/v1/acl/auth-method/")
@with_acl
async def method(agent: Agent, request: Request) -> Response:
    """Return the ACL auth method whose name is in the URL path."""
    return _found(await agent.read(request, auth_methods.method, _method_name(request)))


@route("PUT", "/v1/acl/auth-method")
@route("PUT", "/v1/acl/auth-method/")
@with_acl
async def put_method(agent: Agent, request: Request) -> Response:
    """Create an auth method, or replace it."""
    body = request.decode(_METHOD, "Bad request: AuthMethod decoding failed: ")
    name = request.rest
    if name and body.setdefault("Name", name) != name:
        refuse(400, "Bad request: AuthMethod Name in URL and payload do not match")
    await need_write(agent, request)
    written: dict[str, Any] = {
        field: body.get(field, "")
        for field in ("Name", "Type", "DisplayName", "Description", "TokenLocality")
    }
    written |= {"MaxTokenTTL": body.get("MaxTokenTTL", 0), "Config": body.get("Config") or {}}
    auth_methods.check_name(written["Name"])
    known = (await agent.read(request, auth_methods.method, written["Name"])).value
    if known is not None:
        written["Type"] = written["Type"] or known["Type"]
        auth_methods.check_type(known, written)
    await check_method(written)
    return json_of(await agent.write(request, auth_methods.put_method, written))


@route("DELETE", "/v1/acl/auth-method/")
@with_acl
async def delete_method(agent: Agent, request: Request) -> Response:
    """Delete an auth method, its binding rules, and the tokens that it issued."""
    return json_of(await agent.write(request, auth_methods.delete_method, _method_name(request)))


# --- binding rules


@route("GET", "/v1/acl/binding-rules")
@with_acl
async def list_rules(agent: Agent, request: Request) -> Response:
    """List all binding rules, or the rules of one auth method."""
    reply = await agent.read(request, auth_methods.rules, request.get("authmethod"))
    return json_of(reply.value, headers=reply.headers)


def _rule_id(request: Request) -> str:
    return request.named("Bad request: Missing binding rule ID")


@route("GET", "/v1/acl/binding-rule/")
@with_acl
async def rule(agent: Agent, request: Request) -> Response:
    """Return a binding rule."""
    return _found(await agent.read(request, auth_methods.rule, _rule_id(request)))


@route("PUT", "/v1/acl/binding-rule")
@route("PUT", "/v1/acl/binding-rule/")
@with_acl
async def put_rule(agent: Agent, request: Request) -> Response:
    """Create a binding rule, or replace it."""
    body = request.decode(_RULE, "Bad request: BindingRule decoding failed: ")
    id_ = request.rest
    if body.get("ID", id_) not in {"", id_}:
        refuse(400, "Bad request: BindingRule ID in URL and payload do not match")
    await need_write(agent, request)
    written = {field: body.get(field, "") for field in _RULE.fields if field not in _STAMPS}
    written["ID"] = id_ or str(uuid4())
    if id_ and not written["AuthMethod"]:
        known = (await agent.read(request, auth_methods.rule, id_)).value
        written["AuthMethod"] = known["AuthMethod"] if known else ""
    elif not written["AuthMethod"]:
        refuse(500, "Invalid Binding Rule: no AuthMethod is set")
    found = (await agent.read(request, auth_methods.method, written["AuthMethod"])).value
    if found is not None:  # otherwise the write rejects the rule
        check_rule(written, found["Type"], variables_of(found))
    return json_of(await agent.write(request, auth_methods.put_rule, written, not id_))


@route("DELETE", "/v1/acl/binding-rule/")
@with_acl
async def delete_rule(agent: Agent, request: Request) -> Response:
    """Delete a binding rule."""
    return json_of(await agent.write(request, auth_methods.delete_rule, _rule_id(request)))


# --- logins


@route("POST", "/v1/acl/login", is_public=True)
@with_acl
async def login(agent: Agent, request: Request) -> Response:
    """Exchange an auth method's bearer token for a Consul token."""
    body = request.decode(_LOGIN, "Bad request: Failed to decode request body: ")
    if not agent.datacenters.is_here(request.datacenter):
        refuse(
            500,
            "Logins are not forwarded to other datacenters: send the request to an agent of the "
            "target datacenter",
        )
    method, token = body.get("AuthMethod", ""), body.get("BearerToken", "")
    return json_of(await agent.log_in(method, token, body.get("Meta", {})))


@route("POST", "/v1/acl/logout")
@with_acl
async def logout(agent: Agent, request: Request) -> Response:
    """Delete the ACL token that the request carries; the token must have come from a login."""
    await agent.write(request, auth_methods.log_out, agent.token(request))
    return empty()
