"""The JSON gateway: the gRPC methods as JSON over HTTP/1.1, as in etcd.

Source: etcd api/etcdserverpb/rpc.proto (its `google.api.http` options), and grpc-gateway's
runtime/errors.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Mapping
from contextlib import suppress
from typing import Any, Final

from aiohttp import web
from google.protobuf import json_format

from kvstore.dialects.etcd.messages import Code, EtcdError
from shoal.errors import ShoalError
from shoal.runtime.servers.etcd.messages.methods import classes_of
from shoal.runtime.servers.etcd.web.answers import compact, json_response
from shoal.runtime.servers.etcd.web.calls import Caller, Method, for_client
from shoal.runtime.servers.etcd.web.json_requests import parse, split_objects
from shoal.runtime.servers.etcd.web.origins import cors_headers

#: Each line has a URL path, without the version prefix such as `/v3/`, and the gRPC method that
#: serves the path.
_PATHS: Final = """
kv/range KV/Range
kv/put KV/Put
kv/deleterange KV/DeleteRange
kv/txn KV/Txn
kv/compaction KV/Compact
watch Watch/Watch
lease/grant Lease/LeaseGrant
lease/revoke Lease/LeaseRevoke
kv/lease/revoke Lease/LeaseRevoke
lease/keepalive Lease/LeaseKeepAlive
lease/timetolive Lease/LeaseTimeToLive
kv/lease/timetolive Lease/LeaseTimeToLive
lease/leases Lease/LeaseLeases
kv/lease/leases Lease/LeaseLeases
cluster/member/add Cluster/MemberAdd
cluster/member/remove Cluster/MemberRemove
cluster/member/update Cluster/MemberUpdate
cluster/member/list Cluster/MemberList
cluster/member/promote Cluster/MemberPromote
maintenance/alarm Maintenance/Alarm
maintenance/status Maintenance/Status
maintenance/defragment Maintenance/Defragment
maintenance/hash Maintenance/HashKV
maintenance/snapshot Maintenance/Snapshot
maintenance/downgrade Maintenance/Downgrade
maintenance/transfer-leadership Maintenance/MoveLeader
auth/enable Auth/AuthEnable
auth/disable Auth/AuthDisable
auth/status Auth/AuthStatus
auth/authenticate Auth/Authenticate
auth/user/add Auth/UserAdd
auth/user/get Auth/UserGet
auth/user/list Auth/UserList
auth/user/delete Auth/UserDelete
auth/user/changepw Auth/UserChangePassword
auth/user/grant Auth/UserGrantRole
auth/user/revoke Auth/UserRevokeRole
auth/role/add Auth/RoleAdd
auth/role/get Auth/RoleGet
auth/role/list Auth/RoleList
auth/role/delete Auth/RoleDelete
auth/role/grant Auth/RoleGrantPermission
auth/role/revoke Auth/RoleRevokePermission
lock/lock Lock/Lock
lock/unlock Lock/Unlock
election/campaign Election/Campaign
election/proclaim Election/Proclaim
election/leader Election/Leader
election/observe Election/Observe
election/resign Election/Resign
"""

#: The accepted version prefixes of a path. Older clients use `v3beta` or `v3alpha`.
VERSIONS: Final = ("v3", "v3beta", "v3alpha")

_PACKAGES: Final = {"Lock": "v3lockpb", "Election": "v3electionpb"}

_STATUS: Final = {
    Code.INVALID_ARGUMENT: 400,
    Code.NOT_FOUND: 404,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}


class Gateway:
    """Serves JSON requests.

    Args:
        methods: The gRPC methods, by gRPC request path.
        size_max: Maximum size of one JSON message in bytes.
    """

    def __init__(self, methods: Mapping[bytes, Method], size_max: int) -> None:
        self._size_max = size_max
        self._methods: dict[str, Method] = {}
        for line in _PATHS.strip().splitlines():
            path, name = line.split()
            package = _PACKAGES.get(name.partition("/")[0], "etcdserverpb")
            if (method := methods.get(f"/{package}.{name}".encode())) is not None:
                self._methods[path] = method

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse | None:
        """Serve a request; return None if its path does not belong to the gateway."""
        version, _, path = request.path.removeprefix("/").partition("/")
        method = self._methods.get(path) if version in VERSIONS else None
        if method is None:
            return None
        call = _JsonCall(request, method, self._size_max)
        if request.headers.get("Upgrade", "").lower() == "websocket":
            return await call.serve_websocket()
        if request.method != "POST":
            return _refusal(EtcdError(Code.UNIMPLEMENTED, "Method Not Allowed"))
        return await call.serve_http()


class _JsonCall:
    """One call of a gRPC method through the JSON gateway.

    Each response of a streaming method is sent as one line of the HTTP response body, or as one
    WebSocket message.
    """

    def __init__(self, request: web.BaseRequest, method: Method, size_max: int) -> None:
        self._request = request
        self._method = method
        self._size_max = size_max
        self._kind, self._response_kind = classes_of(method.path)
        self._chunks: AsyncIterable[bytes] = request.content.iter_any()
        self._response = web.StreamResponse(headers={"Content-Type": "application/json"})
        self._response.headers.update(cors_headers(request))
        # A proxy's certificate is not the client's, so only headers identify the caller.
        self._metadata = {
            name.lower().removeprefix("grpc-metadata-").encode(): text.encode(errors="replace")
            for name, text in request.headers.items()
        }
        self.caller = Caller(self._metadata)

    async def serve_http(self) -> web.StreamResponse:
        """Respond to a POST request."""
        try:
            if self._method.respond is not None:
                return json_response(await self._respond())
            assert self._method.stream is not None
            await self._method.stream(self)
        except (EtcdError, ShoalError) as error:
            if not self._response.prepared:
                return _refusal(for_client(error))
            await self._write({"error": _error(for_client(error))})
        await self._response.prepare(self._request)
        await self._response.write_eof()
        return self._response

    async def serve_websocket(self) -> web.StreamResponse:
        """Serve the call over a WebSocket, until the call ends or the client closes the socket."""
        # Browsers cannot set headers, so they send the token as the protocols "Bearer, TOKEN".
        scheme, _, token = self._metadata.get(b"sec-websocket-protocol", b"").partition(b",")
        if scheme == b"Bearer":
            self._metadata[b"authorization"] = token.strip()
        socket = web.WebSocketResponse(protocols=["Bearer"], max_msg_size=self._size_max)
        self._response = socket
        await socket.prepare(self._request)

        async def chunks() -> AsyncIterator[bytes]:
            async for message in socket:
                if isinstance(message.data, str | bytes):
                    yield message.data.encode() if isinstance(message.data, str) else message.data
            await socket.close()  # the connection ends, which cancels the call

        self._chunks = chunks()
        try:
            if self._method.stream is None:
                await self._write(await self._respond())
            else:
                await self._method.stream(self)
        except (EtcdError, ShoalError) as error:
            await self._write({"error": _error(for_client(error))})
        await socket.close()
        return socket

    async def messages(self) -> AsyncIterator[bytes]:
        """Yield the client's request messages. An empty POST body counts as one empty message."""
        is_empty = True
        async for text in split_objects(self._chunks, self._size_max):
            is_empty = False
            yield parse(text, self._kind)
        if is_empty and not self._response.prepared:
            yield b""

    async def send(self, message: bytes) -> None:
        """Send a response."""
        await self._write({"result": _fields(self._response_kind.FromString(message))})

    async def _respond(self) -> Any:
        assert self._method.respond is not None
        requests = self.messages()
        message = await anext(requests, None)
        is_websocket = self._response.prepared
        if message is None or (not is_websocket and await anext(requests, None) is not None):
            raise EtcdError(Code.INVALID_ARGUMENT, "the request must be exactly one JSON object")
        return _fields(
            self._response_kind.FromString(await self._method.respond(message, self.caller))
        )

    async def _write(self, value: Any) -> None:
        if isinstance(self._response, web.WebSocketResponse):
            with suppress(ConnectionError):  # the client has closed the socket
                await self._response.send_str(compact(value).decode())
        else:
            await self._response.prepare(self._request)
            await self._response.write(compact(value) + b"\n")


def _fields(message: Any) -> Any:
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


def _error(error: EtcdError) -> Any:
    return {"error": error.message, "code": int(error.code), "message": error.message}


def _refusal(error: EtcdError) -> web.Response:
    return json_response(_error(error), status=_STATUS.get(error.code, 500))
