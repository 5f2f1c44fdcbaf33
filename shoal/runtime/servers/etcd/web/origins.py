"""`--cors` and `--host-whitelist`: which web pages may use the server from a browser.

Source: etcd server/embed/serve.go.
"""

from __future__ import annotations

import re

from aiohttp import web

from shoal.runtime.servers.etcd.settings import Settings


def refusal(settings: Settings, request: web.BaseRequest) -> web.Response | None:
    """Return an error response if the `Host` or `Origin` header is not allowed; otherwise None."""
    host = re.sub(r":\d+$", "", request.headers.get("Host", "")).strip("[]").lower()
    if settings.host_whitelist and not request.secure and host not in settings.host_whitelist:
        return web.Response(status=421, text="the Host header is not in --host-whitelist\n")
    origin = request.headers.get("Origin")
    if settings.cors and origin is not None and origin.lower() not in settings.cors:
        return web.Response(status=403, text="the Origin header is not in --cors\n")
    return None


def cors_headers(request: web.BaseRequest) -> dict[str, str]:
    """Return the CORS response headers for a request whose origin is allowed."""
    if "Origin" not in request.headers:
        return {}
    return {
        "Access-Control-Allow-Origin": request.headers["Origin"],
        "Access-Control-Allow-Methods": "POST, GET, OPTIONS, PUT, DELETE",
        "Access-Control-Allow-Headers": "accept, content-type, authorization",
        "Vary": "Origin",
    }
