"""The web UI at `/ui/`, which consists of static files.

| file | responsibility |
|---|---|
| index.html | the page layout: navigation, token field and datacenter selector |
| style.css | the light and dark themes |
| main.js | view selection, and the controls of the page layout |
| agent.js | requests to the agent, including blocking queries that wait for changes |
| dom.js | DOM elements; user-supplied text is never parsed as markup |
| views/*.js | the views of services, nodes, keys, servers and the network map |

There is no build step, and the browser loads nothing from other servers.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Final

from shoal.runtime.servers.consul.web.response import Response, empty

PATH: Final = "/ui/"

_FILES: Final = Path(__file__).parent / "files"
_KINDS: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_HEADERS: Final = {
    "Content-Security-Policy": "default-src 'self'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}


@cache
def _contents() -> dict[str, Response]:
    """Return a mapping from URL path to HTTP response for the web UI's static files."""
    found = {
        f"{PATH}{file.relative_to(_FILES).as_posix()}": Response(
            body=file.read_bytes(), kind=_KINDS[file.suffix], headers=_HEADERS
        )
        for file in _FILES.rglob("*.*")
    }
    return found | {PATH: found[f"{PATH}index.html"]}


def answer(path: str, method: str) -> Response:
    """Return the response for a static file under `/ui/`, or an error response (404 or 405)."""
    if method not in {"GET", "HEAD"}:
        return empty(405, headers={"Allow": "GET,HEAD"})
    return _contents().get(path) or empty(404)
