"""The HTTP endpoints `/health`, `/livez`, `/readyz`, `/version` and `/metrics`.

Source: etcd server/etcdserver/api/etcdhttp/{health,version}.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from aiohttp import web

from kvstore.dialects.etcd.messages import EtcdError
from shoal.errors import ShoalError
from shoal.metrics import CONTENT_TYPE
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.backend import VERSION, Backend
from shoal.runtime.servers.etcd.web.answers import json_response
from shoal.runtime.servers.etcd.web.calls import for_client

#: The protobuf descriptors of etcd's alarm types, by enum number.
ALARMS: Final = pb.AlarmRequest.DESCRIPTOR.fields_by_name["alarm"].enum_type.values_by_number

_TRUE: Final = ("true", "1", "t", "T", "TRUE", "True")


async def answer_page(
    backend: Backend, metrics: Callable[[], str], request: web.BaseRequest
) -> web.Response | None:
    """Serve `/version`, `/health`, `/livez`, `/readyz` or `/metrics`; return None for other paths.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
        metrics: Returns the metrics in the format that Prometheus reads.
        request: The request.
    """
    if request.path == "/version":
        cluster = f"{VERSION.rpartition('.')[0]}.0"
        return json_response({"etcdserver": VERSION, "etcdcluster": cluster})
    if request.path == "/health":
        is_local = request.query.get("serializable") in _TRUE
        # Kubernetes probes ignore a full database, because a restart would not help.
        alarm = _alarm(backend, request.query.getall("exclude", []))
        trouble = alarm or await _trouble(backend, is_local=is_local)
        health = {"health": "false" if trouble else "true", "reason": trouble}
        return json_response(health, status=503 if trouble else 200)
    if request.path in ("/livez", "/readyz"):
        is_local = request.path == "/livez"
        alarm = "" if is_local else _alarm(backend, ("NOSPACE",))
        trouble = alarm or await _trouble(backend, is_local=is_local)
        return web.Response(text=f"{trouble or 'ok'}\n", status=503 if trouble else 200)
    if request.path == "/metrics":
        await until_readable(backend.copy)
        try:
            return web.Response(body=metrics().encode(), headers={"Content-Type": CONTENT_TYPE})
        except ShoalError as error:
            return web.Response(text=f"{for_client(error).message}\n", status=503)
    return None


def _alarm(backend: Backend, excluded: Sequence[str]) -> str:
    """Return `ALARM <name>` for an active alarm that is not in `excluded`; otherwise ""."""
    names = {ALARMS[kind].name for _, kind in backend.copy.state.alarms}
    return "".join(f"ALARM {name}" for name in sorted(names - {*excluded})[:1])


async def _trouble(backend: Backend, *, is_local: bool) -> str:
    """Return the reason why a linearizable read fails, or "" if the read succeeds.

    If `is_local` is true, the health check concerns only this server, as for `/livez`. In that
    case, skip the read and return "".
    """
    if is_local:
        return ""
    if backend.node.problem:
        return backend.node.problem
    if not backend.node.raft.leader:
        return "RAFT NO LEADER"
    try:
        await backend.catch_up()
    except EtcdError as error:
        return f"QGET ERROR:{error.message}"
    return ""
