"""The same methods as JSON over HTTP/1.1, as etcd's gateway has them.

Source: etcd api/etcdserverpb/rpc.proto (its `google.api.http` options), and grpc-gateway's
runtime/errors.go.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any, Final

from aiohttp import web
from google.protobuf import json_format

from kvstore.dialects.etcd.messages import Code, EtcdError
from shoal.etcd.messages.methods import classes_of
from shoal.etcd.web.answers import compact, json_response
from shoal.etcd.web.calls import Caller, Method

#: The path of each method, behind that of the version.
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

#: The versions of the paths; earlier ones are those of older clients.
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
    """Answers JSON.

    Args:
        methods: The methods of gRPC by their paths.
    """

    def __init__(self, methods: Mapping[bytes, Method]) -> None:
        self._methods: dict[str, Method] = {}
        for line in _PATHS.strip().splitlines():
            path, name = line.split()
            package = _PACKAGES.get(name.partition("/")[0], "etcdserverpb")
            if (method := methods.get(f"/{package}.{name}".encode())) is not None:
                self._methods[path] = method

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse | None:
        """Answer a request; None if its path is not one of the gateway's."""
        version, _, path = request.path.removeprefix("/").partition("/")
        method = self._methods.get(path) if version in VERSIONS else None
        if method is None:
            return None
        if request.method != "POST":
            return _refusal(EtcdError(Code.UNIMPLEMENTED, "Method Not Allowed"))
        # A proxy's certificate is not the client's.
        headers = {name.lower().encode(): text.encode() for name, text in request.headers.items()}
        caller = Caller(headers)
        kind, answer_kind = classes_of(method.path)
        body = await request.read()
        try:
            # As etcd does, it passes over fields that it doesn't know.
            parsed = json_format.Parse(body or b"{}", kind(), ignore_unknown_fields=True)
            message = parsed.SerializeToString()
            if method.respond is not None:
                answer = answer_kind.FromString(await method.respond(message, caller))
                return json_response(_fields(answer))
        except (json_format.ParseError, UnicodeDecodeError) as error:
            return _refusal(EtcdError(Code.INVALID_ARGUMENT, str(error)))
        except EtcdError as error:
            return _refusal(error)
        return await _stream(request, method, _JsonCall(request, caller, message, answer_kind))


class _JsonCall:
    """A call with a stream of answers: each is a line. The client sends one message."""

    def __init__(self, request: web.BaseRequest, caller: Caller, message: bytes, kind: Any) -> None:
        self.caller = caller
        self.response = web.StreamResponse(headers={"Content-Type": "application/json"})
        self._request = request
        self._message = message
        self._kind = kind

    async def messages(self) -> AsyncIterator[bytes]:
        """Return the client's message, and wait for no other."""
        yield self._message

    async def send(self, message: bytes) -> None:
        """Send an answer."""
        await self.write({"result": _fields(self._kind.FromString(message))})

    async def write(self, line: Any) -> None:
        """Send a line."""
        if not self.response.prepared:
            await self.response.prepare(self._request)
        await self.response.write(compact(line) + b"\n")


async def _stream(request: web.BaseRequest, method: Method, call: _JsonCall) -> web.StreamResponse:
    assert method.stream is not None
    try:
        await method.stream(call)
    except EtcdError as error:
        if not call.response.prepared:
            return _refusal(error)
        await call.write({"error": _error(error)})
    if not call.response.prepared:
        await call.response.prepare(request)
    await call.response.write_eof()
    return call.response


def _fields(message: Any) -> Any:
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


def _error(error: EtcdError) -> Any:
    return {"error": error.message, "code": int(error.code), "message": error.message}


def _refusal(error: EtcdError) -> web.Response:
    return json_response(_error(error), status=_STATUS.get(error.code, 500))
