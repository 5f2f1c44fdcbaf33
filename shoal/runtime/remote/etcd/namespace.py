"""Confines a client to a key prefix, which is added to requests and removed from responses."""

from __future__ import annotations

from typing import Any

from shoal.runtime.remote.etcd.requests import EDGE, encode_key


class Namespace:
    """The keys under `PATH/`; all keys if `path` is empty. Both methods change the message."""

    def __init__(self, path: str) -> None:
        self.prefix = encode_key(path.removesuffix("/") + "/") if path else b""

    def enter(self, request: Any) -> Any:
        if self.prefix:
            for message in _with_keys(request):
                message.key = self.prefix + message.key
                if end := getattr(message, "range_end", b""):  # "0" is the byte after "/"
                    message.range_end = (
                        self.prefix[:-1] + b"0" if end == EDGE else self.prefix + end
                    )
        return request

    def leave(self, response: Any) -> Any:
        if self.prefix:
            for message in _with_keys(response):
                message.key = message.key.removeprefix(self.prefix)
        return response


def _with_keys(message: Any) -> list[Any]:
    """Return the parts of a message that have a key. An empty key stays empty, and is refused."""
    found = []
    for field, value in message.ListFields():
        if field.name == "key":
            found.append(message)
        elif field.message_type is not None:
            for each in (value,) if hasattr(value, "ListFields") else value:
                found += _with_keys(each)
    return found
