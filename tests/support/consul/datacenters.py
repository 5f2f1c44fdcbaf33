"""Requests across datacenters."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import Any

from shoal.consul.testing import Server


def ask(consul: Server, method: str, path: str, value: Any = None) -> Any:
    """Return an answer's value, or its text where it refuses."""
    body = None if value is None else json.dumps(value).encode()
    request = urllib.request.Request(consul.url + path, body, method=method)
    try:
        with urllib.request.urlopen(request) as answer:
            return json.loads(answer.read() or "null")
    except urllib.error.HTTPError as error:
        return error.read().decode()
