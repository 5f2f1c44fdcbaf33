"""`/v1/kv/`: the key-value store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from shoal.runtime.servers.consul.state import keys
from shoal.runtime.servers.consul.state.tree import Record
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

#: Headers that prevent a browser from running a value as a page or a script.
_RAW: Final = {"X-Content-Type-Options": "nosniff", "Content-Security-Policy": "sandbox"}


@route("GET", "/v1/kv/")
async def get(agent: Agent, request: Request) -> Response:
    """Return one KV entry, all entries under a prefix (`?recurse`), or their keys (`?keys`)."""
    if request.has("keys") or request.has("recurse"):
        return await _list(agent, request)
    if not request.rest:
        request.reading()  # Consul reports invalid parameters before a missing name
    key = request.named("Missing key name")
    if request.has("raw"):
        reply = await agent.read(request, keys.get, key)
    else:
        reply = await agent.read_json(request, _as_list, keys.get, key)
    if not reply.value:
        return empty(404, headers=reply.headers)
    if request.has("raw"):
        headers = {**reply.headers, **_RAW}
        return Response(body=reply.value["Value"] or b"", kind="text/plain", headers=headers)
    return json_of(reply.value, headers=reply.headers)


def _as_list(entry: Record | None) -> list[Record]:
    return [] if entry is None else [entry]


async def _list(agent: Agent, request: Request) -> Response:
    """Return the entries under a prefix or, with `?keys`, only their key names."""
    if request.has("keys"):
        separator = request.get("separator") or request.get("seperator")
        reply = await agent.read_json(request, None, keys.names, request.rest, separator)
        is_there = reply.value or not request.rest
    else:
        reply = await agent.read_json(request, None, keys.tree, request.rest)
        is_there = reply.value
    if not is_there:
        return empty(404, headers=reply.headers)
    return json_of(reply.value, headers=reply.headers)


@route("PUT", "/v1/kv/")
async def put(agent: Agent, request: Request) -> Response:
    """Write a key; `?cas=`, `?acquire=` or `?release=` makes the write conditional."""
    request.reading()  # Consul rejects invalid read parameters for writes too
    key = request.named("Missing key name")
    _check_conflict(request, "cas", "acquire", "release")
    acquire = request.get("acquire") if request.has("acquire") else None
    release = request.get("release") if request.has("release") else None
    flags, cas = request.number("flags") or 0, request.number("cas")
    done = await agent.write(request, keys.put, key, request.body, flags, cas, acquire, release)
    return json_of(done)


@route("DELETE", "/v1/kv/")
async def delete(agent: Agent, request: Request) -> Response:
    """Delete a key or, with `?recurse`, all keys under a prefix."""
    request.reading()
    _check_conflict(request, "recurse", "cas")
    if request.has("recurse"):
        return json_of(await agent.write(request, keys.delete_tree, request.rest))
    key = request.named("Missing key name")
    return json_of(await agent.write(request, keys.delete, key, request.number("cas")))


def _check_conflict(request: Request, *options: str) -> None:
    """Reject a request that has more than one of the query parameters in `options`."""
    given = [name for name in sorted(options) if request.has(name)]
    if len(given) > 1:
        text = "&".join(f"{name}={request.get(name)}" for name in given)
        refuse(400, f"Conflicting flags: {text}")
