"""Reads a bbolt file, and raises `NotBolt` if it detects that the file is damaged."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final

from shoal.runtime.servers.etcd.snapshots.bolt_pages import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    BUCKET_ROOT,
    CHECKSUM,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    META_FIELDS,
    PAGE,
    VERSION,
    checksum,
)

#: The supported page sizes in bytes; the page size depends on the host that wrote the file. Each
#: size is also a possible offset of the second meta page.
_PAGE_SIZES: Final = (4096, 8192, 16_384, 65_536)

#: The maximum tree depth, far above the depth of any real database.
_DEPTH_MAX: Final = 64


class NotBolt(ValueError):
    """The file is damaged, or is not a bbolt file."""


class BoltReader:
    """Reads the key-value pairs in the buckets of a bbolt database file.

    Args:
        data: The contents of the bbolt file.

    Raises:
        NotBolt: The file has no valid metadata.
    """

    def __init__(self, data: bytes) -> None:
        self._data = data
        found = [meta for at in (0, *_PAGE_SIZES) if (meta := self._meta(at)) is not None]
        if not found:
            raise NotBolt("the file is damaged, or not an etcd snapshot")
        _, self._page_size, self._root = max(found)

    def _meta(self, at: int) -> tuple[int, int, int] | None:
        """Parse the meta page at the byte offset `at`; return None if the page is invalid.

        The result is the transaction ID, the page size in bytes and the root page number.
        """
        page = self._data[at : at + PAGE.size + META_FIELDS.size + CHECKSUM.size]
        if len(page) < PAGE.size + META_FIELDS.size + CHECKSUM.size:
            return None
        fields = page[PAGE.size : -CHECKSUM.size]
        magic, version, page_size, _, root, _, _, _, transaction = META_FIELDS.unpack(fields)
        is_valid = (
            PAGE.unpack_from(page)[1] & META
            and (magic, version) == (MAGIC, VERSION)
            and CHECKSUM.unpack(page[-CHECKSUM.size :])[0] == checksum(fields)
            and page_size in _PAGE_SIZES
        )
        return (transaction, page_size, root) if is_valid else None

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the key-value pairs of a bucket in order. A missing bucket is treated as empty.

        Raises:
            NotBolt: The bucket's pages are damaged.
        """
        try:
            for key, value, flags in self._rows(self._root * self._page_size, 0):
                if key == name and flags & BUCKET:
                    root, _ = BUCKET_ROOT.unpack_from(value)
                    source = self if root else _inline(value[BUCKET_ROOT.size :], self._page_size)
                    for inner, found, _ in source._rows(root * self._page_size, 0):  # noqa: SLF001
                        yield inner, found
                    return
        except (struct.error, IndexError):
            raise NotBolt("a bbolt page of the file is damaged") from None

    def _rows(self, at: int, depth: int) -> Iterator[tuple[bytes, bytes, int]]:
        """Yield (key, value, flags) for each leaf element in the subtree at byte offset `at`."""
        _, flags, count, _ = PAGE.unpack_from(self._data, at)
        if depth > _DEPTH_MAX or not flags & (LEAF | BRANCH):
            raise NotBolt(f"the bbolt page at offset {at} is damaged")
        at += PAGE.size
        if flags & BRANCH:
            for place in range(at, at + count * BRANCH_ELEMENT.size, BRANCH_ELEMENT.size):
                _, _, child = BRANCH_ELEMENT.unpack_from(self._data, place)
                yield from self._rows(child * self._page_size, depth + 1)
            return
        for place in range(at, at + count * LEAF_ELEMENT.size, LEAF_ELEMENT.size):
            kind, distance, key_size, value_size = LEAF_ELEMENT.unpack_from(self._data, place)
            start = place + distance
            end = start + key_size + value_size
            if end > len(self._data):
                raise NotBolt("the file is truncated")
            yield self._data[start : start + key_size], self._data[start + key_size : end], kind


def _inline(page: bytes, page_size: int) -> BoltReader:
    """Return a reader for an inline bucket, which bbolt stores inside its parent's page."""
    reader = BoltReader.__new__(BoltReader)
    reader._data, reader._page_size, reader._root = page, page_size, 0  # noqa: SLF001
    return reader
