"""The request and response message classes of each gRPC method."""

from __future__ import annotations

from typing import Final

from shoal.runtime.etcd_api.classes import MessageClass
from shoal.runtime.servers.etcd.messages import pb

# Methods whose messages are not named after the method.
_NAMES: Final = {
    "Compact": ("CompactionRequest", "CompactionResponse"),
    "Observe": ("LeaderRequest", "LeaderResponse"),
    "Check": ("HealthCheckRequest", "HealthCheckResponse"),
    "ServerReflectionInfo": ("ServerReflectionRequest", "ServerReflectionResponse"),
}


def classes_of(path: str) -> tuple[MessageClass, MessageClass]:
    """Return the request and response protobuf classes of the gRPC method at `path`.

    >>> [each.__name__ for each in classes_of("/etcdserverpb.Auth/UserAdd")]
    ['AuthUserAddRequest', 'AuthUserAddResponse']
    """
    service, _, method = path.rpartition("/")
    if service.endswith(".Auth") and not method.startswith("Auth"):
        method = f"Auth{method}"
    request, response = _NAMES.get(method, (f"{method}Request", f"{method}Response"))
    return getattr(pb, request), getattr(pb, response)
