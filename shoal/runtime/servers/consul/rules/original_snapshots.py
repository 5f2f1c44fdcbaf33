"""Reads the importable records of HashiCorp Consul snapshots.

A snapshot consists of a header and the records. Each record is a type byte followed by a
MessagePack value.

Source: Consul agent/consul/fsm/{snapshot,snapshot_oss}.go, agent/structs/structs.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgpack

from shoal.runtime.servers.consul.rules.archives import BadArchive

#: The record types that are imported, by type byte. Sessions are not imported, because a session is
#: valid only in the cluster that created it. All other record types are skipped too, such as
#: coordinates and the types in `_OMITTED`.
_TYPES: Final = {
    0: "registrations",
    2: "keys",
    7: "queries",
    17: "tokens",
    19: "policies",
    23: "roles",
}

#: The record types that an operator configures but that are not imported, by type byte.
_OMITTED: Final = {
    27: "auth methods",
    25: "binding rules",
    12: "intentions",
    22: "config entries",
    9: "autopilot",
}

#: The first bytes of the header, which is a map with one field.
_HEADER: Final = b"\x81\xa9LastIndex"


def is_original(state: bytes) -> bool:
    """Return whether a snapshot was written by HashiCorp Consul."""
    return state.startswith(_HEADER)


def read_records(state: bytes) -> dict[str, list[dict[str, Any]]]:
    """Return the importable records of a HashiCorp Consul snapshot, grouped by record type.

    The values of KV entries are converted to bytes.

    Raises:
        BadArchive: `state` is damaged.
    """
    return _read(state, _TYPES)


def read_omitted(state: bytes) -> dict[str, list[Any]]:
    """Return the operator-configured records that a snapshot import skips, grouped by record type.

    These records are auth methods, binding rules, intentions, config entries and the autopilot
    configuration.

    Raises:
        BadArchive: `state` is damaged.
    """
    return _read(state, _OMITTED)


def _read(state: bytes, types: Mapping[int, str]) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {kind: [] for kind in types.values()}
    unpacker = msgpack.Unpacker(unicode_errors="surrogateescape", max_buffer_size=0)
    unpacker.feed(state)
    try:
        unpacker.unpack()
        while type_ := unpacker.read_bytes(1):
            record = unpacker.unpack()
            kind = types.get(type_[0])
            if kind == "keys":
                value = record["Value"] or ""
                record["Value"] = value.encode(errors="surrogateescape")
            if kind is not None:
                found[kind].append(record)
    except (ValueError, TypeError, KeyError, AttributeError, msgpack.OutOfData) as error:
        raise BadArchive(f"the snapshot is damaged: {type(error).__name__}") from None
    return found
