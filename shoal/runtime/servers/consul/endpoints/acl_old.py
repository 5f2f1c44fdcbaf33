"""`/v1/acl/create` and related endpoints: legacy tokens (before Consul 1.4)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from shoal.runtime.servers.consul.endpoints.acl import with_acl
from shoal.runtime.servers.consul.endpoints.common import change, check_rules, need_write
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape
from shoal.runtime.servers.consul.state import old_tokens
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_TOKEN: Final = Shape(
    "structs.ACL", {"ID": TEXT, "Name": TEXT, "Type": TEXT, "Rules": TEXT}, is_open=True
)


async def _put(agent: Agent, request: Request, *, is_new: bool) -> Response:
    body = request.decode(_TOKEN) if request.body else {}
    if not is_new and not body.get("ID"):
        refuse(400, "ACL ID must be set")
    token: dict[str, Any] = {
        "ID": body.get("ID") or str(uuid4()),
        "Name": body.get("Name", ""),
        "Type": body.get("Type", "client"),
        "Rules": body.get("Rules", ""),
    }
    await check_rules(agent, request, token["Rules"], legacy=True)
    return json_of({"ID": await change(agent, request, old_tokens.put, token, str(uuid4()))})


@route("PUT", "/v1/acl/create")
@with_acl
async def create(agent: Agent, request: Request) -> Response:
    """Create a legacy ACL token, or replace the token whose ID is in the request body."""
    return await _put(agent, request, is_new=True)


@route("PUT", "/v1/acl/update")
@with_acl
async def update(agent: Agent, request: Request) -> Response:
    """Replace a legacy ACL token, or create the token if it does not exist."""
    return await _put(agent, request, is_new=False)


@route("PUT", "/v1/acl/destroy/")
@with_acl
async def destroy(agent: Agent, request: Request) -> Response:
    """Delete the legacy ACL token whose secret is in the path."""
    secret = request.named("Missing ACL")
    return json_of(await change(agent, request, old_tokens.delete, secret))


@route("PUT", "/v1/acl/clone/")
@with_acl
async def clone(agent: Agent, request: Request) -> Response:
    """Create a copy of a legacy ACL token."""
    await need_write(agent, request)
    reply = await agent.read(request, old_tokens.token, request.named("Missing ACL"))
    if reply.value is None:
        refuse(404, "Target ACL not found")
    copy = {name: reply.value[name] for name in ("Name", "Type", "Rules")} | {"ID": str(uuid4())}
    id_ = await change(agent, request, old_tokens.put, copy, str(uuid4()))
    return json_of({"ID": id_}, headers=reply.headers)


@route("GET", "/v1/acl/info/")
@with_acl
async def info(agent: Agent, request: Request) -> Response:
    """Return the token whose secret is in the path, in the legacy format.

    The response is a list with one element. The list is empty instead if the token is unknown, or
    if the legacy format cannot represent the token.
    """
    reply = await agent.read(request, old_tokens.token, request.named("Missing ACL"))
    return json_of([] if reply.value is None else [reply.value], headers=reply.headers)


@route("GET", "/v1/acl/list")
@with_acl
async def every(agent: Agent, request: Request) -> Response:
    """List the ACL tokens that the legacy token format can represent."""
    reply = await agent.read(request, old_tokens.tokens)
    return json_of(reply.value, headers=reply.headers)
