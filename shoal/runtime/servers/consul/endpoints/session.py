"""`/v1/session/`: sessions, which can hold locks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from shoal.base.parsing.durations import SECOND
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape, delay, objects, texts
from shoal.runtime.servers.consul.state import sessions
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_SERVICE_CHECK: Final = Shape("ServiceCheck", {"ID": TEXT, "Namespace": TEXT}, is_open=True)

_SESSION: Final = Shape(
    "struct { LockDelay interface {}; *structs.Alias }",
    {
        "Name": TEXT,
        "Node": TEXT,
        "LockDelay": delay,
        "Behavior": TEXT,
        "TTL": TEXT,
        "NodeChecks": texts,
        "ServiceChecks": objects(_SERVICE_CHECK),
        "Checks": texts,
    },
    is_open=True,
)


@route("PUT", "/v1/session/create")
async def create(agent: Agent, request: Request) -> Response:
    """Create a session, by default for this agent's node."""
    given = request.decode(_SESSION) if request.body else {}
    session: dict[str, Any] = {
        "ID": str(uuid4()),
        "Name": "",
        "Node": agent.settings.node_name,
        "LockDelay": 15 * SECOND,
        "Behavior": "release",
        "TTL": "",
        "NodeChecks": ["serfHealth"],
        "ServiceChecks": None,
    }
    session |= given
    if session["ServiceChecks"]:
        session["ServiceChecks"] = [
            {"ID": check.get("ID", ""), "Namespace": check.get("Namespace", "")}
            for check in session["ServiceChecks"]
        ]
    if session.get("Checks") == []:
        session["NodeChecks"] = []  # an empty list in either field means no checks
    if not session["NodeChecks"] or session.get("Checks") == ["serfHealth"]:
        session.pop("Checks", None)  # the old name of `NodeChecks`; redundant here
    ttl_min = int(agent.settings.session_ttl_min * SECOND)
    return json_of({"ID": await agent.write(request, sessions.create, session, ttl_min)})


@route("PUT", "/v1/session/destroy/")
async def destroy(agent: Agent, request: Request) -> Response:
    """Destroy a session."""
    id_ = request.named("Missing session")
    return json_of(await agent.write(request, sessions.destroy, id_))


@route("PUT", "/v1/session/renew/")
async def renew(agent: Agent, request: Request) -> Response:
    """Renew a session, which resets its TTL timer."""
    id_ = request.named("Missing session")
    session = await agent.write(request, sessions.renew, id_)
    if session is None:
        refuse(404, f"Session id '{id_}' not found")
    return json_of([session])


@route("GET", "/v1/session/info/")
async def info(agent: Agent, request: Request) -> Response:
    """Return a one-item list with the session whose ID is in the URL path.

    The list is empty if the session is unknown, or if the request may not read the session.
    """
    reply = await agent.read_json(request, None, sessions.info, request.named("Missing session"))
    return json_of(reply.value, headers=reply.headers)


@route("GET", "/v1/session/node/")
async def of_node(agent: Agent, request: Request) -> Response:
    """List the sessions of a node."""
    reply = await agent.read_json(
        request, None, sessions.sessions, request.named("Missing node name")
    )
    return json_of(reply.value, headers=reply.headers)


@route("GET", "/v1/session/list")
async def every(agent: Agent, request: Request) -> Response:
    """List the sessions that the request may read."""
    reply = await agent.read_json(request, None, sessions.sessions, "")
    return json_of(reply.value, headers=reply.headers)
