"""Forward compatibility: a snapshot with additions from a later minor version can be restored."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvstore.codec.packing import pack_list, unpack_list
from kvstore.config import FEATURE_LEVEL
from kvstore.errors import DecodeError
from kvstore.snapshots.export import SECTIONS
from kvstore.snapshots.frames import FOOTER, OPTIONAL, FrameReader, FrameWriter
from kvstore.snapshots.snapshot import HEADER, MINOR, SnapshotReader, SnapshotWriter
from kvstore.store import Store
from tests.support.kvstore.busy_store import busy_store

Edit = Callable[[int, list[Any]], list[Any]]


def rewritten(data: bytes, edit: Edit) -> bytes:
    """Write the frames of a snapshot again, with what an edit makes of the list in each."""
    writer, written = FrameWriter(), []
    written.append(writer.begin())
    for tag, payload in FrameReader().feed(data):
        elements = edit(tag, unpack_list(payload))
        if tag == FOOTER:
            written.append(writer.frame(99 | OPTIONAL, b"a section that may be skipped"))
            elements = [(name, writer.size if name == "bytes" else n) for name, n in elements]
            written.append(writer.end(pack_list(elements)))
        else:
            written.append(writer.frame(tag, pack_list(elements)))
    return b"".join(written)


def later(tag: int, elements: list[Any]) -> list[Any]:
    """Return what the next minor version might have in a frame."""
    if tag == HEADER:
        named = dict(elements) | {"snapshot.minor": MINOR + 1, "config.colour": "blue", "mood": 7}
        return sorted(named.items())
    if tag == FOOTER:
        # Its digest covers the new fields, too.
        return [*((name, 9 if name == "digest" else n) for name, n in elements), ("mood", 7)]
    rows = [(*row, ("later", 1), None) for row in elements]
    if tag == SECTIONS["changes"]:
        return [
            (*row[:2], *((*one, 5) if type(one) is tuple else one for one in row[2:4]), *row[4:])
            for row in rows
        ]
    return rows


def opened(data: bytes) -> Store:
    reader = SnapshotReader(Store.importer, verify=True)
    reader.feed(data)
    return reader.finish()


def test_a_snapshot_opens_with_extra_data_in_every_section() -> None:
    store = busy_store()
    data = b"".join(SnapshotWriter(store.view()))
    tags = {tag for tag, _ in FrameReader().feed(data)}

    copy = opened(rewritten(data, later))

    assert tags == {HEADER, FOOTER, *SECTIONS.values()}
    assert copy.digest() == store.digest()
    copy.check_invariants()


@pytest.mark.parametrize("section", SECTIONS)
def test_a_snapshot_opens_with_an_extra_field_in_the_rows_of_a_section(section: str) -> None:
    store = busy_store()

    def longer(tag: int, elements: list[Any]) -> list[Any]:
        return [(*row, 5) for row in elements] if tag == SECTIONS[section] else elements

    copy = opened(rewritten(b"".join(SnapshotWriter(store.view())), longer))

    assert copy.digest() == store.digest()


def test_a_snapshot_with_a_newer_feature_level_is_rejected() -> None:
    def demanding(tag: int, elements: list[Any]) -> list[Any]:
        level = {"config.feature_level": FEATURE_LEVEL + 1}
        return sorted((dict(elements) | level).items()) if tag == HEADER else elements

    data = rewritten(b"".join(SnapshotWriter(busy_store().view())), demanding)

    with pytest.raises(DecodeError, match=f"the feature level is {FEATURE_LEVEL + 1}"):
        opened(data)


def test_a_row_with_missing_fields_is_rejected() -> None:
    def shorter(tag: int, elements: list[Any]) -> list[Any]:
        return [row[:-1] for row in elements] if tag == SECTIONS["entries"] else elements

    with pytest.raises(DecodeError, match="not a tuple of eight"):
        opened(rewritten(b"".join(SnapshotWriter(busy_store().view())), shorter))
