"""`/v1/snapshot`: saves the servers' whole state to a file, and restores it."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING
from uuid import uuid4

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.archives import BadArchive, pack, unpack
from shoal.runtime.servers.consul.state import snapshots
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, in_turns
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


@route("GET", "/v1/snapshot")
async def save(agent: Agent, request: Request) -> Response:
    """Return a snapshot of the whole replicated state, as a gzip-compressed archive."""
    reply = await agent.read(request, snapshots.save)
    index, data = reply.found.index, reply.value
    if not isinstance(data, bytes):  # the snapshot comes from the local replica
        with data as writer:
            replica = agent.node.replica_here
            assert replica is not None
            pieces = iter(lambda: next(writer, None) if replica.read_gate.is_open else b"", None)
            data = b"".join([piece async for piece in in_turns(pieces)])
    meta = {
        "Version": 1,
        "ID": f"1-{index}-{int(time.time() * 1000)}",
        "Index": index,
        "Term": 1,
        "Size": len(data),
    }
    archive = await asyncio.to_thread(pack, meta, data)
    return Response(body=archive, kind="application/x-gzip", headers=reply.headers)


@route("PUT", "/v1/snapshot")
async def restore(agent: Agent, request: Request) -> Response:
    """Replace the state with a snapshot; see `state.snapshots.restore`.

    `web.server` has already checked the request's permission before this handler runs.
    """
    try:
        _, data = await asyncio.to_thread(unpack, request.body)
    except BadArchive as error:
        refuse(500, str(error))
    id_ = str(uuid4())
    try:
        for place, at in enumerate(range(0, len(data), snapshots.PART)):
            part = data[at : at + snapshots.PART]
            await agent.write(request, snapshots.stage, id_, place, part)
        await agent.write(request, snapshots.restore, id_)
    except ConsulError:
        await agent.write(request, snapshots.give_up, id_)
        raise
    return empty()
