"""The extra fields of a cluster configuration: the cluster ID, addresses and metadata."""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, KeysView, Mapping
from typing import Final, TypeVar

CLUSTER_ID_BYTES_MAX: Final = 64
"""Maximum size of a cluster ID in bytes, encoded as UTF-8."""

ADDRESS_BYTES_MAX: Final = 1024
"""Maximum size of a server's address in bytes, encoded as UTF-8."""

METADATA_BYTES_MAX: Final = 4096
"""Maximum size of a server's metadata, in bytes."""

_Value = TypeVar("_Value", str, bytes)


def _check_text(value: str, name: str, size_max: int) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{name} must be a str, not {type(value).__name__}")
    if len(value.encode()) > size_max:
        raise ValueError(f"{name} must have at most {size_max} bytes, not {len(value.encode())}")
    return value


def check_cluster_id(cluster_id: str) -> str:
    """Validate and return a cluster ID. The empty string means that there is no ID."""
    return _check_text(cluster_id, "a cluster ID", CLUSTER_ID_BYTES_MAX)


def check_address(address: str) -> str:
    """Check the type and size of a server's address, and return it. Any format is accepted."""
    return _check_text(address, "an address", ADDRESS_BYTES_MAX)


def check_metadata(metadata: bytes) -> bytes:
    """Check the type and size of a server's metadata, and return it. Any format is accepted."""
    if not isinstance(metadata, bytes):
        raise TypeError(f"metadata must be bytes, not {type(metadata).__name__}")
    if len(metadata) > METADATA_BYTES_MAX:
        raise ValueError(
            f"metadata must have at most {METADATA_BYTES_MAX} bytes, not {len(metadata)}"
        )
    return metadata


class ByServer(Mapping[str, _Value]):
    """An immutable, hashable mapping from server IDs to non-empty values, sorted by ID."""

    def __init__(self, values: Mapping[str, _Value]) -> None:
        self._values: dict[str, _Value] = {
            server: value for server, value in sorted(values.items()) if value
        }

    def __getitem__(self, server: str) -> _Value:
        return self._values[server]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def keys(self) -> KeysView[str]:
        return self._values.keys()  # The inherited views are several times slower.

    def items(self) -> ItemsView[str, _Value]:
        return self._values.items()

    def __hash__(self) -> int:
        return tuple(self._values).__hash__()

    def __repr__(self) -> str:
        return repr(self._values)
