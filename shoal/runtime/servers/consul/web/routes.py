"""The request handlers, by path and method.

The `route` decorator registers an endpoint:

    @route("GET", "/v1/catalog/nodes")
    @route("GET", "/v1/catalog/node/")
    @route("GET", "/v1/query/*/execute")

A route that ends with a slash also matches longer paths, and the endpoint receives the rest of the
path in `request.rest`. If a route contains a star, the endpoint instead receives the path segment
that matches the star.

An endpoint must check a permission. A call of `agent.read` or `agent.write` counts as a check,
because the state function that it runs is responsible for checking the token. For any other check,
the endpoint gets the token's permissions from `agent.access`. If no permission was checked, the
server replaces a successful, non-empty response with status 403, unless the route is declared
public:

    @route("GET", "/v1/status/leader", is_public=True)
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import Response

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

Endpoint: TypeAlias = "Callable[[Agent, Request], Awaitable[Response]]"

#: The endpoints by path, then by method. A path that ends with a slash also matches all paths below
#: it.
ROUTES: Final[dict[str, dict[str, Endpoint]]] = {}


#: The methods and paths that need no permission.
PUBLIC: Final[set[tuple[str, str]]] = set()


def route(method: str, path: str, *, is_public: bool = False) -> Callable[[Endpoint], Endpoint]:
    """Return a decorator that registers an endpoint for `method` and `path`.

    The server normally replaces a successful, non-empty response with a 403 error if the endpoint
    checked no ACL permission. `is_public` exempts the endpoint from this safeguard.
    """

    def register(endpoint: Endpoint) -> Endpoint:
        methods = ROUTES.setdefault(path, {})
        assert method not in methods, f"{method} {path} is registered twice"
        methods[method] = endpoint
        if is_public:
            PUBLIC.add((method, path))
        return endpoint

    return register


def find(path: str) -> str | None:
    """Return the registered route that matches the URL path `path`, or None if none matches."""
    if path in ROUTES:
        return path
    above, _, last = path.rpartition("/")
    if (starred := f"{above[: above.rfind('/') + 1]}*/{last}") in ROUTES:
        return starred
    at = path.rfind("/")
    while at > 0:
        if (above := path[: at + 1]) in ROUTES:
            return above
        at = path.rfind("/", 0, at)
    return None


def allowed(path: str) -> str:
    """Return a route's `Allow` header: OPTIONS, then its methods in registration order."""
    return ",".join(("OPTIONS", *ROUTES[path]))
