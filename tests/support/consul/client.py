"""A client of an in-process agent."""

from __future__ import annotations

import json
from http.client import HTTPConnection
from typing import Any

from shoal.consul.testing import Server

NODE = {"Node": "n", "Address": "10.0.0.1"}

#: Seconds after which there is no answer.
TIMEOUT = 60.0


class Client:
    """Asks a server."""

    def __init__(self, consul: Server) -> None:
        self._consul = consul

    def __call__(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Return the status and what the body says."""
        connection = HTTPConnection(self._consul.host, self._consul.port, timeout=TIMEOUT)
        connection.request(method, path, None if body is None else json.dumps(body))
        answer = connection.getresponse()
        text = answer.read().decode()
        connection.close()
        return answer.status, json.loads(text) if answer.status == 200 and text else text
