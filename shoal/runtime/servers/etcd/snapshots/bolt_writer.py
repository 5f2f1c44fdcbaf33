"""Writes a bbolt database file in a single pass, one bucket at a time."""

from __future__ import annotations

from collections.abc import Iterable
from os import SEEK_END
from typing import BinaryIO, Final

from shoal.runtime.servers.etcd.snapshots.bolt_pages import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    BUCKET_ROOT,
    CHECKSUM,
    FREE_LIST,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    META_FIELDS,
    PAGE,
    PAGE_SIZE,
    VERSION,
    checksum,
)

# Two pages for the metadata, one for the list of free pages.
_FREE_LIST_PAGE, _FIRST_PAGE = 2, 3
_ELEMENTS_MAX: Final = 0xFFFF


class BoltWriter:
    """Writes a bbolt database file, one bucket at a time.

    Args:
        file: An empty file, opened for writing.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._next = _FIRST_PAGE
        self._buckets: dict[bytes, int] = {}
        file.seek(_FIRST_PAGE * PAGE_SIZE)

    def begin(self, name: bytes) -> BucketWriter:
        """Return a writer for the next bucket; the previous bucket must be finished."""
        return BucketWriter(self, name)

    def bucket(self, name: bytes, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Write the complete bucket `name`; the key-value pairs in `rows` need not be sorted."""
        writer = self.begin(name)
        for key, value in sorted(rows):
            writer.add(key, value)
        writer.finish()

    def finish(self) -> None:
        """Write the root bucket and the metadata."""
        tree = BucketWriter(self, b"", flags=BUCKET)
        for name, page in sorted(self._buckets.items()):
            tree.add(name, BUCKET_ROOT.pack(page, 0))
        root = tree.write_root()
        self._file.truncate(self._next * PAGE_SIZE)
        self._write_at(_FREE_LIST_PAGE, FREE_LIST, 0, b"")
        for page in (0, 1):
            fields = META_FIELDS.pack(
                MAGIC, VERSION, PAGE_SIZE, 0, root, 0, _FREE_LIST_PAGE, self._next, page
            )
            self._write_at(page, META, 0, fields + CHECKSUM.pack(checksum(fields)))
        self._file.seek(0, SEEK_END)

    def write(self, flags: int, count: int, elements: bytes) -> int:
        """Append a bbolt page with `count` encoded elements to the file; return the page number."""
        page, size = self._next, PAGE.size + len(elements)
        extra = (size - 1) // PAGE_SIZE
        self._file.write(PAGE.pack(page, flags, count, extra) + elements)
        self._file.write(bytes((extra + 1) * PAGE_SIZE - size))
        self._next += extra + 1
        return page

    def named(self, name: bytes, page: int) -> None:
        """Record the page number `page` as the root of the bucket `name`."""
        self._buckets[name] = page

    def _write_at(self, page: int, flags: int, count: int, content: bytes) -> None:
        self._file.seek(page * PAGE_SIZE)
        self._file.write((PAGE.pack(page, flags, count, 0) + content).ljust(PAGE_SIZE, b"\0"))


class BucketWriter:
    """Writes one bucket: each leaf page as soon as it is full, and the branch pages at the end."""

    def __init__(self, writer: BoltWriter, name: bytes, flags: int = 0) -> None:
        self._writer = writer
        self._name = name
        self._flags = flags
        self._rows: list[tuple[bytes, bytes]] = []
        self._size = PAGE.size
        # The first key and the page of each leaf.
        self._pages: list[tuple[bytes, int]] = []

    def add(self, key: bytes, value: bytes) -> None:
        """Add a key-value pair to the bucket; `key` must sort after all keys added earlier."""
        size = LEAF_ELEMENT.size + len(key) + len(value)
        if self._rows and (self._size + size > PAGE_SIZE or len(self._rows) == _ELEMENTS_MAX):
            self._write_leaf()
        self._rows.append((key, value))
        self._size += size

    def finish(self) -> None:
        """Write the remaining pages of the bucket."""
        self._writer.named(self._name, self.write_root())

    def write_root(self) -> int:
        """Write the remaining pages, and return the root page number."""
        if self._rows or not self._pages:
            self._write_leaf()
        pages = self._pages
        while len(pages) > 1:
            pages = self._write_branches(pages)
        return pages[0][1]

    def _write_leaf(self) -> None:
        rows, self._rows, self._size = self._rows, [], PAGE.size
        heads, at = [], LEAF_ELEMENT.size * len(rows)
        for key, value in rows:
            heads.append(LEAF_ELEMENT.pack(self._flags, at, len(key), len(value)))
            at += len(key) + len(value) - LEAF_ELEMENT.size
        content = b"".join(heads) + b"".join(key + value for key, value in rows)
        page = self._writer.write(LEAF, len(rows), content)
        self._pages.append((rows[0][0] if rows else b"", page))

    def _write_branches(self, pages: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        """Write the branch pages that point to `pages`.

        Return the first key and the page number of each branch page.
        """
        longest = max(len(key) for key, _ in pages)
        width = max(2, (PAGE_SIZE - PAGE.size) // (BRANCH_ELEMENT.size + longest))
        written = []
        for start in range(0, len(pages), width):
            children = pages[start : start + width]
            heads, at = [], BRANCH_ELEMENT.size * len(children)
            for key, page in children:
                heads.append(BRANCH_ELEMENT.pack(at, len(key), page))
                at += len(key) - BRANCH_ELEMENT.size
            content = b"".join(heads) + b"".join(key for key, _ in children)
            page = self._writer.write(BRANCH, len(children), content)
            written.append((children[0][0], page))
        return written
