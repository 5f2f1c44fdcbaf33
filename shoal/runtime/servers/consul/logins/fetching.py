"""Sends HTTP requests to the external token issuers that ACL auth methods specify."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from collections import defaultdict
from math import inf
from typing import Any, Final
from urllib.parse import urlsplit

import aiohttp
import jwt

from shoal.runtime.servers.common.tls import GO_VERIFY_FLAGS
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.logins.jwt import Settings

#: The timeout of a request in seconds, and the maximum size of its response in bytes.
_TIMEOUT: Final = 10.0
_ANSWER_MAX: Final = 1 << 20

#: `KEPT` is the number of seconds for which an issuer's keys are cached. `PAUSE` is the minimum
#: interval in seconds between two fetches of the same issuer's keys during logins.
KEPT: Final = 300.0
PAUSE: Final = 10.0


async def fetch(
    url: str,
    authority: str = "",
    *,
    token: str = "",
    body: Any = None,
) -> Any:
    """Send a request, and return the decoded JSON response.

    Args:
        url: The URL.
        authority: The CA certificate, in PEM, that verifies the server's certificate; "" for the
            system's CAs.
        token: The bearer token that authenticates this request.
        body: The value to send as JSON; None for a GET request.

    Raises:
        ConsulError: The URL is not HTTP or HTTPS, the request fails, the status is not
            200 or 201, or the response is not JSON.
    """
    if urlsplit(url).scheme not in {"http", "https"}:
        raise ConsulError(500, f"not an HTTP or HTTPS URL: {url}")
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    try:
        context = ssl.create_default_context(cadata=authority or None)
        context.verify_flags = GO_VERIFY_FLAGS
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(_TIMEOUT)) as session,
            session.request(
                "GET" if body is None else "POST",
                url,
                json=body,
                headers=headers,
                ssl=context,
                allow_redirects=False,  # send the token only to this server
            ) as answer,
        ):
            data = await answer.content.read(_ANSWER_MAX)
            while not answer.content.at_eof() and len(data) < _ANSWER_MAX:
                data += await answer.content.read(_ANSWER_MAX - len(data))
            if answer.status not in {200, 201}:
                raise ConsulError(500, f"error fetching {url}: HTTP status {answer.status}")
            return json.loads(data)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        reason = "the request timed out" if isinstance(error, TimeoutError) else str(error)
        raise ConsulError(500, f"error fetching {url}: {reason}") from None


class KeySets:
    """A cache of the public keys of JWT issuers, keyed by the issuer's URL and CA certificate."""

    def __init__(self) -> None:
        # The time of the last request, the time of the last response, and the keys by ID.
        self._known: dict[tuple[str, ...], tuple[float, float, dict[str, Any]]] = {}
        self._locks: defaultdict[tuple[str, ...], asyncio.Lock] = defaultdict(asyncio.Lock)

    async def keys(self, settings: Settings, token: str) -> list[Any]:
        """Return the public keys that may verify the signature of the JWT `token`.

        The issuer's keys are cached, and are fetched at most once every `PAUSE` seconds. The result
        is empty if no known key matches the token, which can happen just after the issuer has added
        a key.

        Raises:
            ConsulError: The keys cannot be fetched from the issuer, or the token is
                malformed.
        """
        if settings.keys:
            return list(settings.keys)
        try:
            name = jwt.get_unverified_header(token).get("kid")
        except jwt.PyJWTError as error:
            raise ConsulError(403, f"Permission denied: {error}") from None
        place = settings.keys_url, settings.discovery_url, settings.authority
        async with self._locks[place]:  # so that concurrent logins share one request
            asked_at, known_at, found = self._known.get(place, (-inf, -inf, {}))
            now = time.monotonic()
            if now > known_at + KEPT:
                found = {}
            # Anyone can attempt a login, so rate-limit the requests to an issuer, even if the
            # issuer is failing.
            if (not found or (name and name not in found)) and now > asked_at + PAUSE:
                self._known[place] = now, known_at, found
                found = await fetch_keys(settings)
                self._known[place] = now, now, found
        if not name:
            return list(found.values())
        return [found[name]] if name in found else []


async def fetch_keys(settings: Settings) -> dict[str, Any]:
    """Fetch a JWT issuer's current public keys, and return them keyed by key ID.

    Raises:
        ConsulError: The keys cannot be fetched.
    """
    url = settings.keys_url
    if settings.discovery_url:
        place = f"{settings.discovery_url}/.well-known/openid-configuration"
        told = await fetch(place, settings.authority)
        if not isinstance(told, dict) or told.get("issuer", "").rstrip("/") != (
            settings.discovery_url
        ):
            raise ConsulError(500, f"the issuer in {place} does not match OIDCDiscoveryURL")
        url = str(told.get("jwks_uri"))
    try:
        keys = jwt.PyJWKSet.from_dict(await fetch(url, settings.authority)).keys
    except (jwt.PyJWTError, AttributeError, TypeError, ValueError) as error:
        raise ConsulError(500, f"{url} did not return a JSON Web Key Set: {error}") from None
    return {key.key_id or str(number): key.key for number, key in enumerate(keys)}
