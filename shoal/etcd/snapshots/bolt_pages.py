"""The page layout of a bbolt file, shared by the writer and the reader.

    page       id (8 bytes), flags (2), count (2), further pages that belong to it (4), elements
    meta       magic (4), version (4), page size (4), flags (4), root of the buckets (8), its
               sequence (8), page of the free list (8), number of pages (8), transaction (8), and a
               checksum (FNV-1a) of all that
    leaf       for each element flags (4), distance of the key from here (4), size of the key (4)
               and of the value (4); then the keys and values
    branch     for each child distance of its first key (4), size of that key (4), its page (8)

All numbers are little-endian. A bucket is a leaf element whose value contains the bucket's root
page number and a sequence number. A small bucket may store its root page inline, after the sequence
number; the root page number is then 0.

Source: go.etcd.io/bbolt page.go, db.go, bucket.go.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

PAGE_SIZE: Final = 4096

BRANCH, LEAF, META, FREE_LIST = 0x01, 0x02, 0x04, 0x10

#: The flag that marks a leaf page element as a bucket rather than a key-value pair.
BUCKET: Final = 1

PAGE: Final = Struct("<QHHI")
LEAF_ELEMENT: Final = Struct("<IIII")
BRANCH_ELEMENT: Final = Struct("<IIQ")
BUCKET_ROOT: Final = Struct("<QQ")
META_FIELDS: Final = Struct("<IIIIQQQQQ")
CHECKSUM: Final = Struct("<Q")

MAGIC: Final = 0xED0CDAED
VERSION: Final = 2


def checksum(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash of `data`."""
    found = 0xCBF29CE484222325
    for byte in data:
        found = (found ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return found
