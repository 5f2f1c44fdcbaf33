"""Encoding and decoding of the rows in each snapshot section."""

from __future__ import annotations

from typing import Any

import pytest

from kvstore.codec.packing import pack, pack_list
from kvstore.errors import DecodeError
from kvstore.snapshots.row_forms import decode_rows, encode_rows
from tests.kvstore.messages import POLICY, ROLE, TOKEN

ROWS: dict[str, list[Any]] = {
    "entries": [("a", b"1", 2**64 - 1, 2, 2, 1, (1, "s", 2, "", None), 0)],
    "sessions": [
        ("s", 10, "delete", 15, ("node:a", "check:b"), "n", (("k", "v"), ("l", "")), 4, 20),
        ("t", None, "release", 0, (), "", (), 4, None),
    ],
    "quotas": [("a/", 1, None), ("b/", None, 2)],
    "policies": [POLICY],
    "roles": [ROLE, ROLE],
    "tokens": [TOKEN],
}


@pytest.mark.parametrize("section", ROWS)
def test_rows_round_trip(section: str) -> None:
    assert decode_rows(section, b"".join(encode_rows(section, ROWS[section]))) == ROWS[section]
    assert decode_rows(section, b"") == []


def test_each_row_is_an_element_of_its_own() -> None:
    assert list(encode_rows("quotas", ROWS["quotas"])) == [pack(row) for row in ROWS["quotas"]]


SESSION = ("s", None, "release", 0, b"", "", b"", 4, None)


@pytest.mark.parametrize(
    ("section", "payload", "reason"),
    [
        ("entries", b"\xc1", "malformed"),
        ("entries", pack(("a", b"1"))[:-1], "malformed"),
        ("policies", pack(1), "malformed: Policy is not an array"),
        ("policies", pack(("",)), "bad-field: the fields are not those of a Policy"),
        ("sessions", pack(1), "malformed: a session row is not an array"),
        ("sessions", pack(SESSION[:6]), "malformed: a session row is not an array"),
        ("sessions", pack((*SESSION[:4], "", *SESSION[5:])), "bad-field: a session's bindings"),
        ("sessions", pack((*SESSION[:6], 5, 4)), "bad-field: a session's bindings and meta"),
        ("sessions", pack((*SESSION[:6], b"\xc1", 4)), "malformed"),
    ],
)
def test_invalid_row_is_refused_with_its_reason(section: str, payload: bytes, reason: str) -> None:
    with pytest.raises(DecodeError, match=reason):
        decode_rows(section, payload)


def test_fields_appended_by_a_later_version_are_ignored() -> None:
    entry = ("a", b"1", 0, 2, 2, 1, None, 0)
    changes = [
        (2, "a", (*entry, "later"), None, 0, -1, "later"),
        (3, "a", None, (*entry, "later"), 0, -1, "later"),
        (4, "a", entry, 1, 0, -1),
    ]

    assert decode_rows("sessions", pack_list([(*SESSION, "later")])) == [
        ("s", None, "release", 0, (), "", (), 4, None)
    ]
    assert decode_rows("entries", pack_list([entry, (*entry, "later")])) == [entry, entry]
    assert decode_rows("changes", pack_list(changes)) == [
        (2, "a", entry, None, 0, -1),
        (3, "a", None, entry, 0, -1),
        (4, "a", entry, 1, 0, -1),
    ]
    assert decode_rows("changes", pack_list([7, (1, 2)])) == [7, (1, 2)]
