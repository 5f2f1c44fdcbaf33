"""The HTTP front: remote clients, keys, watches, a lock, and the readiness check."""

import asyncio
import json
from contextlib import suppress
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler

import kvstore as kv
import shoal
from shoal.drivers import RaftDriver, RequestError

WATCH: dict[str, Any] = {"may_lag": True, "progress_interval": 1.0, "actor": None}
LOCK_REQUESTS_MAX = 4


def accepted(data: bytes) -> Any:
    """Decode the store's result, and report a refusal to the client."""
    if isinstance(result := kv.decode_result(data), kv.Refusal):
        raise web.HTTPBadRequest(text=str(result))
    return result


def row(event: kv.Event) -> tuple[int, str, str | None]:
    """Return a change's revision, key and value, which is None for a deletion."""
    value = event.entry.value.decode(errors="replace") if event.entry else None
    return event.revision, event.key, value if event.kind == "put" else None


@web.middleware
async def report_failures(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except RequestError as error:  # Only a 503 is safe to retry.
        return web.Response(status=504 if error.indeterminate else 503, text=str(error))
    except (shoal.NoAnswer, shoal.LockTimeout, shoal.NotRunning) as error:
        return web.Response(status=503, text=str(error))
    except (shoal.OutcomeUnknown, shoal.LockLost) as error:
        return web.Response(status=504, text=str(error))
    except shoal.Refused as error:
        return web.Response(status=400, text=str(error))


def store_routes(server: RaftDriver[kv.Replica]) -> web.RouteTableDef:
    """Return the routes for clients."""
    routes = web.RouteTableDef()

    @routes.post("/execute")  # for `client.py`
    async def execute(request: web.Request) -> web.Response:
        return web.Response(body=await server.execute(await request.read()))

    @routes.get("/keys/{key:.+}")
    async def get(request: web.Request) -> web.Response:
        query = kv.encode_command(kv.Get(request.match_info["key"]))
        if (entry := accepted(await server.query(query)).entry) is None:
            raise web.HTTPNotFound
        return web.Response(body=entry.value, headers={"Revision": str(entry.mod_revision)})

    @routes.post("/keys/{key:.+}")  # Clients and proxies repeat a PUT, so it could apply twice.
    async def put(request: web.Request) -> web.Response:
        command = kv.Put(request.match_info["key"], await request.read())
        accepted(await server.submit(kv.encode_command(command)))
        return web.Response()

    @routes.get("/watch/{prefix:.*}")
    async def watch(request: web.Request) -> web.StreamResponse:
        try:
            first = int(request.query["from"]) if "from" in request.query else None
            spec = kv.WatchSpec(prefix=request.match_info["prefix"], from_revision=first, **WATCH)
        except ValueError as error:
            raise web.HTTPBadRequest(text=str(error)) from None
        async with server.watch(spec) as batches:
            await (response := web.StreamResponse()).prepare(request)
            with suppress(RequestError, ConnectionError):  # The client resumes at another server.
                rows: list[tuple[int, str, str | None]] = []
                async for batch in batches:
                    rows = [] if batch.final else [*rows, *map(row, batch.events)]
                    if not rows or rows[-1][0] <= batch.revision:  # A line has whole revisions.
                        line = json.dumps(["events" if rows else batch.kind, batch.revision, rows])
                        await response.write(f"{line}\n".encode())
                        rows = []
        return response

    return routes


def lock_routes(store: shoal.Coordinator) -> web.RouteTableDef:
    """Return a route that appends to a key under a lock, and responds with the fencing token."""
    routes = web.RouteTableDef()
    slots = asyncio.Semaphore(LOCK_REQUESTS_MAX)

    @routes.post("/append/{key:.+}")
    async def append(request: web.Request) -> web.Response:
        key, suffix = request.match_info["key"], await request.read()
        if slots.locked():  # Under overload, requests that waited here would time out halfway.
            raise web.HTTPServiceUnavailable(text="too many lock requests are in progress")
        async with slots, store.lock(f"locks/{key}", timeout=10) as hold:
            entry = await store.get(key)
            put = shoal.txn.put(key, (entry.value if entry else b"") + suffix)
            if not await store.transact(put, when=[shoal.txn.holding(hold)]):
                raise web.HTTPServiceUnavailable(text="the lock was lost")
        return web.Response(headers={"Fencing-Token": str(hold.fencing)})

    return routes


def ready_route(server: RaftDriver[Any]) -> web.RouteTableDef:
    """Return the route of the readiness check."""
    routes = web.RouteTableDef()

    @routes.get("/ready")
    async def ready(_: web.Request) -> web.Response:
        reason = server.why_not_ready()
        return web.Response(status=503 if reason else 200, text=reason)

    return routes
