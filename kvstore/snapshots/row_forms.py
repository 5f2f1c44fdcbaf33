"""The encoding of the rows of a snapshot's sections, as concatenated msgpack elements.

Most rows are tuples and are encoded directly. Policies, roles and tokens have the same encoding as
in commands. In a session row, the lists `bindings` and `meta` are each packed into a nested byte
string.

A later minor version of the snapshot format may append fields to a row, and this decoder drops the
unknown fields. Unknown fields are dropped only from the row itself, and from the key-value entries
in a "changes" row. The decoder does not drop extra fields from a nested list, or from an entry's
nested lock and TTL data.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from kvstore.codec.packing import pack_list, packer, unpack_list
from kvstore.codec.value_forms import POLICY_FORM, ROLE_FORM, TOKEN_FORM
from kvstore.codec.wire import Form
from kvstore.errors import DecodeError

# Sections whose rows are single values.
_VALUES: Final[Mapping[str, Form[Any]]] = {
    "policies": POLICY_FORM,
    "roles": ROLE_FORM,
    "tokens": TOKEN_FORM,
}
# The number of fields in a row of the other sections.
_WIDTHS: Final[Mapping[str, int]] = {
    "entries": 8,
    "deadlines": 2,
    "sessions": 9,
    "delays": 2,
    "sequences": 2,
    "directories": 2,
    "quotas": 3,
    "marks": 2,
    "changes": 6,
}
# The positions of the list fields in a session row: the bindings and `meta`.
_BINDINGS: Final = 4
_META: Final = 6


def encode_rows(section: str, rows: Iterable[Any]) -> Iterator[bytes]:
    """Encode each row of the snapshot section named `section`, such as "sessions"."""
    if section in _VALUES:
        rows = map(_VALUES[section].write, rows)
    elif section == "sessions":
        rows = map(_session_out, rows)
    return map(packer(), rows)


def decode_rows(section: str, payload: bytes) -> list[Any]:
    """Return the rows that are concatenated in a payload.

    Raises:
        DecodeError: The payload is invalid or unsupported msgpack, or a session, policy, role or
            token cannot be decoded. The importer validates the rows of the other sections.
    """
    rows = unpack_list(payload)
    if section in _VALUES:
        form = _VALUES[section]
        return [form.read_any(form.known(row) if type(row) is tuple else row) for row in rows]
    rows = _known(rows, _WIDTHS[section])
    if section == "changes":
        _truncate_entries(rows)
    if section == "sessions":
        return [_session_in(row) for row in rows]
    return rows


def _known(rows: list[Any], width: int) -> list[Any]:
    """Truncate each row to `width` fields, to drop fields added by a later snapshot version."""
    if set(map(type, rows)) == {tuple} and max(map(len, rows)) > width:
        return [row[:width] for row in rows]
    return rows


def _truncate_entries(rows: list[Any]) -> None:
    """Drop unknown trailing fields from the key records in a snapshot's "changes" section."""
    row_width, width = _WIDTHS["changes"], _WIDTHS["entries"]
    for at, row in enumerate(rows):
        if type(row) is not tuple or len(row) != row_width:
            continue
        revision, key, new, old, cause, link = row
        if (type(new) is tuple and len(new) > width) or (type(old) is tuple and len(old) > width):
            new, old = (entry[:width] if type(entry) is tuple else entry for entry in (new, old))
            rows[at] = revision, key, new, old, cause, link


def _session_out(row: tuple[Any, ...]) -> tuple[Any, ...]:
    fields = list(row)
    fields[_BINDINGS], fields[_META] = pack_list(row[_BINDINGS]), pack_list(row[_META])
    return tuple(fields)


def _session_in(row: Any) -> tuple[Any, ...]:
    if type(row) is not tuple or len(row) <= _META:
        raise DecodeError("malformed", "a session row is not an array, or is too short")
    fields = list(row)
    for at in (_BINDINGS, _META):
        if type(row[at]) is not bytes:
            raise DecodeError("bad-field", "a session's bindings and meta must be packed lists")
        fields[at] = tuple(unpack_list(row[at]))
    return tuple(fields)
