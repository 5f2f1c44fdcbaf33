"""The result of a read from Consul's state, and the HTTP response headers for that result."""

from __future__ import annotations

from typing import Any, Final

from attrs import frozen

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.reader import Found

#: The headers of the error response to a read, except on the paths in `_SILENT`.
REFUSED: Final = {
    "X-Consul-Index": "1",
    "X-Consul-KnownLeader": "false",
    "X-Consul-LastContact": "0",
}

#: The path prefixes whose error responses lack the `REFUSED` headers.
_SILENT: Final = (
    "/v1/agent/",
    "/v1/kv/",
    "/v1/health/",
    "/v1/txn",
    "/v1/operator/",
    "/v1/snapshot",
)


def refused(error: ConsulError, route: str) -> ConsulError:
    """Return `error` with the HTTP headers that Consul sends when a read on `route` fails.

    The headers include `X-Consul-Index`. Routes that start with a prefix in `_SILENT` get no
    headers.
    """
    if route.startswith(_SILENT):
        return error
    return ConsulError(error.status, error.text, REFUSED)


@frozen
class Reply:
    """The result of a read, with the consistency information for the response headers.

    Attributes:
        found: The value that was read, and the index for the `X-Consul-Index` header.
        consistency: "leader" (the default mode), "consistent" or "stale".
        last_contact: Milliseconds since the responding server's last contact with the
            leader.
        knows_leader: Whether the responding server knows a leader.
        version: For a cacheable read, a value that changes whenever the result may have changed.
    """

    found: Found
    consistency: str = "leader"
    last_contact: int = 0
    knows_leader: bool = True
    version: object = None

    @property
    def value(self) -> Any:
        """The value that was read from the replicated state; short for `found.value`."""
        return self.found.value

    @property
    def headers(self) -> dict[str, str]:
        """The headers `X-Consul-Index`, `X-Consul-KnownLeader` and `X-Consul-LastContact`."""
        return {
            "X-Consul-Index": str(self.found.index or 1),
            "X-Consul-KnownLeader": "true" if self.knows_leader else "false",
            "X-Consul-LastContact": str(self.last_contact),
        }

    @property
    def all_headers(self) -> dict[str, str]:
        """The response headers, including `X-Consul-Effective-Consistency`.

        The catalog, health and query endpoints send these headers instead of `headers`.
        """
        return self.headers | {"X-Consul-Effective-Consistency": self.consistency}
