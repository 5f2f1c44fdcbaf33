"""The Auth service: users, roles and passwords.

The server that receives a password hashes it; the other servers see only the hash.

Source: etcd server/etcdserver/api/v3rpc/auth.go, server/auth/store.go.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Iterable
from typing import Any, Final

import bcrypt

from kvstore.dialects.etcd.messages import Code
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.backend import Backend, encoded, parsed
from shoal.runtime.servers.etcd.state.replica import CHANGES, READS
from shoal.runtime.servers.etcd.state.users import refused
from shoal.runtime.servers.etcd.web.calls import Caller, Method

#: The maximum password length that bcrypt uses, in bytes.
_PASSWORD_BYTES: Final = 72


class Auth:
    """The Auth service of one server.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
        cost: The bcrypt cost factor for password hashes.
    """

    def __init__(self, backend: Backend, cost: int) -> None:
        self._backend = backend
        self._cost = cost
        self._nobody = b""

    def methods(self) -> Iterable[Method]:
        """Yield the gRPC methods of the Auth service."""
        yield Method("/etcdserverpb.Auth/Authenticate", self.authenticate)
        for name, (kind, _, _) in (CHANGES | READS).items():
            if kind.__name__.startswith("Auth"):
                yield Method(f"/etcdserverpb.Auth/{name}", self._respond(name, kind))

    async def authenticate(self, message: bytes, caller: Caller) -> bytes:  # noqa: ARG002
        """Verify a user's name and password, and return a token."""
        request = parsed(pb.AuthenticateRequest, message)
        await self._backend.catch_up()
        users = self._backend.users
        if not users.is_enabled:
            raise refused("authentication is not enabled")
        user = users.users.get(request.name)
        known = b"" if user is None else user.password
        # An unknown name takes as long as a wrong password, so timing does not reveal
        # names.
        self._nobody = self._nobody or await self._hash("")
        given = request.password.encode()[:_PASSWORD_BYTES]
        is_right = await asyncio.to_thread(bcrypt.checkpw, given, known or self._nobody)
        if not known or not is_right:
            words = "authentication failed, invalid user ID or password"
            raise refused(words, Code.INVALID_ARGUMENT)
        token = self._backend.tokens.make(request.name)
        return encoded(pb.AuthenticateResponse(header=self._backend.header(), token=token))

    def _respond(self, name: str, kind: Any) -> Any:
        if name in READS:
            return self._backend.reading(name)
        if name not in ("UserAdd", "UserChangePassword"):
            return self._backend.administering(name)

        async def with_password(message: bytes, caller: Caller) -> bytes:
            """Hash the request's password, then apply the request through Raft."""
            request = parsed(kind, message)
            if not request.hashedPassword and not (
                name == "UserAdd" and request.options.no_password
            ):
                hashed = await self._hash(request.password)
                request.hashedPassword = base64.b64encode(hashed).decode()
            request.ClearField("password")
            return await self._backend.administering(name)(encoded(request), caller)

        return with_password

    async def _hash(self, password: str) -> bytes:
        given, salt = password.encode()[:_PASSWORD_BYTES], bcrypt.gensalt(self._cost)
        return await asyncio.to_thread(bcrypt.hashpw, given, salt)
