"""The login service, which exchanges a bearer token for a Consul token.

Only servers run the service, because only servers have the auth method settings and may create
tokens. Client agents forward logins to a server.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final, TypeAlias
from uuid import uuid4

import msgpack

from shoal.runtime.node.wire.responses import Answer, Done, Refused
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.logins import jwt, kubernetes
from shoal.runtime.servers.consul.logins.bindings import FIELDS, Identity, bind
from shoal.runtime.servers.consul.logins.fetching import KeySets, fetch_keys
from shoal.runtime.servers.consul.rules.shapes import Malformed
from shoal.runtime.servers.consul.state import auth_methods
from shoal.runtime.servers.consul.state.tree import Record
from shoal.runtime.servers.consul.web.request import Reading

LOGGER = logging.getLogger("shoal.consul.logins")

#: An async function that handles an encoded request from another agent; see `wan.relay`.
Relay: TypeAlias = Callable[[bytes], Awaitable[Answer]]

#: The maximum length of a bearer token, in characters.
TOKEN_MAX: Final = 1 << 16


class LoginService:
    """Handles logins on one server.

    Args:
        datacenter: The name of the local datacenter.
        link: The client that reads and writes the replicated state.
        node: The local server. Its replica holds the internal ACL token that the servers use for
            their own requests. The service uses that token to read auth methods and to create new
            tokens.
    """

    def __init__(self, datacenter: str, link: StateClient, node: ConsulNode) -> None:
        self._datacenter = datacenter
        self._link = link
        self._node = node
        self._keys = KeySets()

    async def log_in(self, method: str, token: str, meta: dict[str, str]) -> Record:
        """Verify a bearer token, and create and return a new Consul token.

        Args:
            method: The name of the auth method.
            token: The bearer token to present to the auth method.
            meta: Metadata for the description of the new token.

        Raises:
            ConsulError: The login fails. For example, the auth method is unknown, the bearer token
                is invalid, or the binding rules grant no role or identity.
        """
        replica = self._node.replica_here
        assert replica is not None, "only servers have a login service"
        secret = replica.secret
        reply = await self._link.read(secret, Reading(), auth_methods.with_rules, method)
        if reply.value is None:
            raise ConsulError(403, f'ACL not found: auth method "{method}" not found')
        known, rules = reply.value
        if len(token) > TOKEN_MAX:
            raise ConsulError(403, "Permission denied: the bearer token is too long")
        identity = await self._identify(known, token)
        links = bind(rules, known["Type"], identity, self._datacenter)
        about = "token created via login"
        if meta:
            about += f": {json.dumps(meta, sort_keys=True, separators=(',', ':'))}"
        fields = {"AccessorID": str(uuid4()), "SecretID": str(uuid4()), "Description": about}
        return await self._link.write(secret, auth_methods.log_in, method, fields | links)

    def wrap_relay(self, others: Relay | None) -> Relay:
        """Return a handler for the requests that other agents forward to this server.

        The handler executes login requests, and passes all other requests to the handler `others`.
        If `others` is None, those requests are rejected.
        """

        async def answer(data: bytes) -> Answer:
            try:
                asked = msgpack.unpackb(data)
            except (ValueError, TypeError):
                asked = None
            match asked:
                case ["login", str(method), str(token), dict(meta)] if _has_texts(meta):
                    value: tuple[int, Any]
                    try:
                        value = 200, await self.log_in(method, token, meta)
                    except ConsulError as error:
                        value = error.status, error.text
                    return Done(bytes(msgpack.packb(value)))
            if others is None:
                return Refused("this server is not in a WAN pool")
            return await others(data)

        return answer

    async def _identify(self, method: Record, token: str) -> Identity:
        try:
            if method["Type"] == "kubernetes":
                return await kubernetes.verify(token, method["Config"])
            settings = jwt.read_settings(method["Config"])
            keys = await self._keys.keys(settings, token)
            return jwt.identity_of(jwt.verify(token, keys, settings), settings)
        except (ValueError, OverflowError, RecursionError):
            raise ConsulError(403, "Permission denied: the bearer token is malformed") from None
        except ConsulError as error:
            if error.status != 500:
                raise
            # Do not reveal the issuer's address to an unauthenticated client.
            LOGGER.warning("a login with the auth method %s failed: %s", method["Name"], error.text)
            raise ConsulError(
                500, "the request to the token issuer failed; see the server's log"
            ) from None


def _has_texts(meta: dict[Any, Any]) -> bool:
    return all(isinstance(text, str) for pair in meta.items() for text in pair)


def encode_login(method: str, token: str, meta: dict[str, str]) -> bytes:
    """Encode a login request for a server's login service."""
    return bytes(msgpack.packb(("login", method, token, meta)))


async def check_method(method: Record) -> None:
    """Validate the `Type` and `Config` of an auth method.

    For a `jwt` method with a JWKS or OIDC discovery URL, also check that the issuer's public keys
    can be fetched.

    Raises:
        ConsulError: `Type` or `Config` is invalid, or the issuer's public keys cannot be fetched.
    """
    if method["Type"] not in FIELDS:
        raise invalid(f"Type should be one of: [{' '.join(FIELDS)}]")
    try:
        if method["Type"] == "kubernetes":
            kubernetes.check_config(method["Config"])
            return
        settings = jwt.read_settings(method["Config"])
    except Malformed as error:
        raise invalid(f"error decoding config: {error}") from None
    except ValueError as error:
        raise invalid(str(error)) from None
    if not settings.keys:
        await fetch_keys(settings)


def variables_of(method: Record) -> Iterable[str]:
    """Return the names of the variables that binding rules of an auth method may use."""
    if method["Type"] == "kubernetes":
        return [f"serviceaccount.{name}" for name in ("namespace", "name", "uid")]
    return [f"value.{name}" for name in jwt.read_settings(method["Config"]).claims.values()]


def invalid(reason: str) -> ConsulError:
    """Return the error for an invalid auth method."""
    return ConsulError(500, f"Invalid Auth Method: {reason}")
