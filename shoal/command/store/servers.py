"""Sends `GET` requests to single servers. `connect` would choose a server itself."""

from __future__ import annotations

import argparse
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus

import aiohttp

from shoal.base.net.addresses import format_address
from shoal.base.net.certificates import read_tls
from shoal.command.flags import read_credentials
from shoal.drivers.http.client.names import Names
from shoal.drivers.http.client.pool import describe_failure
from shoal.drivers.http.wire.bodies import TooLarge, read_body
from shoal.drivers.http.wire.security import authorization, raise_unchained, without_secret
from shoal.errors import describe_os_error
from shoal.remote.https_factory import check_credentials
from shoal.remote.url import Url, parse_url

#: The bytes of an error's text that are read, and the characters that are shown.
_BODY_MAX, _TEXT_MAX = 1 << 16, 300


class Failed(Exception):
    """A server gave no usable response. The message is the reason."""


class Denied(Failed):
    """A server has refused the token, or the lack of one."""


class Servers:
    """The servers that the flags of `add_cluster` name.

    Raises:
        argparse.ArgumentTypeError, ValueError: The flags are invalid.
    """

    def __init__(self, options: argparse.Namespace) -> None:
        url, credentials = parse_url(options.at), read_credentials(options)
        assert isinstance(url, Url)
        check_credentials(url, tls := credentials["tls"], credentials["key"])
        self.addresses = list(map(format_address, url.addresses))
        self.timeout: float = options.timeout
        self._scheme = url.scheme
        self._headers = {"Accept-Encoding": "identity", "Cache-Control": "no-cache"}
        self._headers |= authorization(credentials["token"])
        self._context = None if tls is None else read_tls(tls, serves=False).contexts()[1]

    @asynccontextmanager
    async def get(self, address: str, path: str) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield a successful response. `timeout` limits each silence, not the whole transfer.

        Raises:
            Failed: The request has failed, or the block could not read the body.
        """
        try:
            async with (
                aiohttp.ClientSession(
                    connector=aiohttp.TCPConnector(ssl=self._context or True, resolver=Names()),
                    timeout=aiohttp.ClientTimeout(connect=self.timeout, sock_read=self.timeout),
                    headers=self._headers,
                ) as session,
                session.get(f"{self._scheme}://{address}{path}", allow_redirects=False) as response,
            ):
                if response.status != HTTPStatus.OK:
                    kind = Denied if response.status == HTTPStatus.FORBIDDEN else Failed
                    raise kind(without_secret(await _refusal(response), self._headers)[:_TEXT_MAX])
                yield response
        except TimeoutError:
            raise_unchained(Failed(f"no answer within {self.timeout:g} s"))
        except aiohttp.ClientError as error:
            raise_unchained(Failed(self._explain(error)))

    def _explain(self, error: aiohttp.ClientError) -> str:
        match error:
            case aiohttp.ClientConnectorCertificateError():
                return f"TLS: {error.certificate_error}"
            case aiohttp.ClientConnectorError():
                return f"{type(error.os_error).__name__}: {describe_os_error(error.os_error)}"
            case aiohttp.ClientPayloadError() | aiohttp.ClientResponseError():
                return describe_failure(error)
        advice = "accept this client's certificate" if self._context else "need https://"
        return f"the connection was closed: does the server {advice}?"


async def _refusal(response: aiohttp.ClientResponse) -> str:
    if response.status == HTTPStatus.NOT_FOUND:
        return f"this port has no route {response.url.path}: use the server's admin.sock"
    body = b""
    if response.content_type == "text/plain":  # A proxy's page would be unreadable.
        with suppress(TooLarge):  # A part of the body could end with a part of the secret.
            body = await read_body(response.content, _BODY_MAX)
    return body.decode(errors="replace").strip() or f"HTTP {response.status} {response.reason}"
