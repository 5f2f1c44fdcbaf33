"""The operations of etcd's Auth service, as functions that read or change a replica's state."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable
from typing import Any, Final

from kvstore.dialects.etcd.messages import Code
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state import rules
from shoal.runtime.servers.etcd.state.permissions import READ_AND_WRITE, Permission
from shoal.runtime.servers.etcd.state.state import Operation, Operations, Outcome, State
from shoal.runtime.servers.etcd.state.users import Users, refused


def _change(change: Callable[[Users, Any], None]) -> Operation:
    """Wrap `change`, which modifies the `Users` object, as an operation with an empty response."""

    def operate(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
        change(state.users, message)
        return state.etcd.revision, None

    return operate


def _read(read: Callable[[Users, Any], Any]) -> Operation:
    def operate(state: State, message: Any, now: int) -> Outcome:  # noqa: ARG001
        return state.etcd.revision, read(state.users, message)

    return operate


def _password(message: Any) -> bytes:
    """Return the password hash from the base64 field `hashedPassword` of a request.

    The server that received the request has already replaced the password with the hash.
    """
    try:
        return base64.b64decode(message.hashedPassword, validate=True)
    except binascii.Error:
        raise refused("invalid auth management", Code.INVALID_ARGUMENT) from None


def _grant(users: Users, message: Any) -> None:
    if not message.HasField("perm"):
        raise refused("permission not given", Code.INVALID_ARGUMENT)
    kind = min(message.perm.permType, READ_AND_WRITE)
    users.grant(message.name, Permission(kind, message.perm.key, message.perm.range_end))


def _status(users: Users, message: Any) -> Any:  # noqa: ARG001
    return pb.AuthStatusResponse(enabled=users.is_enabled, authRevision=users.revision)


def _role(users: Users, message: Any) -> Any:
    found = [
        pb.Permission(permType=each.kind, key=each.key, range_end=each.range_end)
        for each in users.permissions(message.role)
    ]
    return pb.AuthRoleGetResponse(perm=found)


_CHANGES: Final[dict[str, Callable[[Users, Any], None]]] = {
    "AuthEnable": lambda users, _: users.enable(),
    "AuthDisable": lambda users, _: users.disable(),
    "UserAdd": lambda users, each: users.add_user(each.name, _password(each)),
    "UserDelete": lambda users, each: users.delete_user(each.name),
    "UserChangePassword": lambda users, each: users.change_password(each.name, _password(each)),
    "UserGrantRole": lambda users, each: users.grant_role(each.user, each.role),
    "UserRevokeRole": lambda users, each: users.revoke_role(each.name, each.role),
    "RoleAdd": lambda users, each: users.add_role(each.name),
    "RoleDelete": lambda users, each: users.delete_role(each.role),
    "RoleGrantPermission": _grant,
    "RoleRevokePermission": lambda users, each: users.revoke(each.role, each.key, each.range_end),
}


def _kind(method: str) -> Any:
    return getattr(pb, f"Auth{method.removeprefix('Auth')}Request")


#: The Auth requests that modify the state, by method name.
CHANGES: Final[Operations] = {
    method: (_kind(method), rules.root, _change(change)) for method, change in _CHANGES.items()
}

#: The read-only requests.
READS: Final[Operations] = {
    "AuthStatus": (pb.AuthStatusRequest, rules.anybody, _read(_status)),
    "UserGet": (
        pb.AuthUserGetRequest,
        rules.own_user,
        _read(
            lambda users, each: pb.AuthUserGetResponse(roles=sorted(users.user(each.name).roles))
        ),
    ),
    "UserList": (
        pb.AuthUserListRequest,
        rules.root,
        _read(lambda users, _: pb.AuthUserListResponse(users=sorted(users.users))),
    ),
    "RoleGet": (pb.AuthRoleGetRequest, rules.own_role, _read(_role)),
    "RoleList": (
        pb.AuthRoleListRequest,
        rules.root,
        _read(lambda users, _: pb.AuthRoleListResponse(roles=sorted(users.roles))),
    ),
}
