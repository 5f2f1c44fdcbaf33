"""The exception for a rejected or failed request: an HTTP status code and an error message."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.errors import reduce_error


class ConsulError(Exception):
    """A request that was rejected or that failed.

    A rejected request has changed nothing. A write that fails with "No cluster leader" may still
    have been applied.

    Attributes:
        status: The HTTP status code.
        text: The response body.
        headers: Additional response headers.
    """

    def __init__(self, status: int, text: str, headers: Mapping[str, str] | None = None) -> None:
        super().__init__(text)
        self.status = status
        self.text = text
        self.headers = headers or {}

    __reduce__ = reduce_error


def denied(why: str = "") -> ConsulError:
    """Return the error for a request without the necessary permission.

    >>> denied("Missing service:write on web").text
    'Permission denied: Missing service:write on web'
    """
    return ConsulError(403, f"Permission denied: {why}" if why else "Permission denied")
