r"""The key layout of Consul's internal records, such as nodes and services.

The records are in the same store as the keys of the KV API. Each record's key begins with NUL:

    \0consul/nodes/NAME             one key per record, grouped by table
    \0consul/services/NODE/ID
    \0consul/changed/nodes          rewritten whenever the table changes
    \0consul/changed/service/NAME   rewritten whenever the health of the service may have changed

A record's `CreateIndex` and `ModifyIndex` are the store indexes at which the record's key was
created and last modified. Rewriting a record with the same content keeps its `ModifyIndex`;
`Draft.put(..., is_change=True)` forces a new `ModifyIndex`. The `ModifyIndex` of a key under
`changed` is the index of the last change to that table or service. A blocking query on the catalog
watches only keys under `changed`, regardless of how many records the query reads.
"""

from __future__ import annotations

from typing import Any, Final, TypeAlias

import msgpack

#: A record, with Consul's own names for its fields.
Record: TypeAlias = dict[str, Any]

ROOT: Final = "\0consul/"

#: Names under `changed` that are not table names. `SERVICE` holds one marker key per service.
#: `VANISHED` is the marker key that is rewritten whenever a service loses its last instance.
SERVICE: Final = "service"
VANISHED: Final = "vanished"


def path(table: str, *names: str) -> str:
    r"""Return the store key of the record that `table` and `names` identify.

    If the last of `names` is "", the result ends with "/", and is the key prefix of all records
    under the preceding names.

    >>> path("services", "n/1", "web")
    '\x00consul/services/n%2F1/web'
    """
    return ROOT + "/".join((table, *map(escape, names)))


def table_of(key: str) -> str:
    """Return the name of the table that a record belongs to, given the record's store key.

    >>> table_of(path("services", "n1", "web"))
    'services'
    """
    return key[len(ROOT) : key.index("/", len(ROOT))]


def escape(name: str) -> str:
    """Percent-encode "%", "/" and NUL in `name`, for use as one component of a store key."""
    return name.replace("%", "%25").replace("/", "%2F").replace("\0", "%00")


def unescape(part: str) -> str:
    """Reverse `escape`.

    >>> unescape(escape("a/b%"))
    'a/b%'
    """
    return part.replace("%00", "\0").replace("%2F", "/").replace("%25", "%")


def encode(record: Record) -> bytes:
    """Encode a record as msgpack.

    Two equal records have the same encoding if their fields are in the same order and their values
    have the same types. For example, 1 and 1.0 are encoded differently.
    """
    return bytes(msgpack.packb(record))


def decode(data: bytes) -> Record:
    """Decode a record from the msgpack bytes that `encode` returned."""
    record: Record = msgpack.unpackb(data, strict_map_key=False)
    return record
