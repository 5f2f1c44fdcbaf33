"""ACL tokens, and requests that use them."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from shoal.consul.testing import Server

MASTER = "11111111-2222-3333-4444-555555555555"

#: Returns the status and the JSON of an answer, by the rights of a token.
Ask = Callable[..., tuple[int, Any]]


def asker(consul: Server) -> Ask:
    """Return what asks a server."""

    def answer(method: str, path: str, body: Any = None, token: str = MASTER) -> tuple[int, Any]:
        data = None if body is None else json.dumps(body).encode()
        request = Request(consul.url + path, data, {"X-Consul-Token": token}, method=method)
        try:
            with urlopen(request, timeout=60) as response:
                return response.status, json.loads(response.read() or "null")
        except HTTPError as error:
            return error.code, error.read().decode()

    return answer


def token(ask: Ask, rules: str, **more: Any) -> tuple[str, str]:
    """Make a token with some rules; return its accessor and its secret."""
    _, policy = ask("PUT", "/v1/acl/policy", {"Name": f"p{time.monotonic_ns()}", "Rules": rules})
    _, made = ask("PUT", "/v1/acl/token", {"Policies": [{"ID": policy["ID"]}]} | more)
    return made["AccessorID"], made["SecretID"]
