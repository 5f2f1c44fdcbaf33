"""Encodes JSON responses without whitespace, as upstream etcd does.

Scripts depend on this format, for example with `grep '"health":"true"'`.
"""

from __future__ import annotations

import json
from typing import Any

from aiohttp import web


def compact(value: Any) -> bytes:
    """Return a value as JSON.

    >>> compact({"health": "true"})
    b'{"health":"true"}'
    """
    return json.dumps(value, separators=(",", ":")).encode()


def json_response(value: Any, status: int = 200) -> web.Response:
    """Return a JSON response."""
    return web.Response(body=compact(value), status=status, content_type="application/json")
