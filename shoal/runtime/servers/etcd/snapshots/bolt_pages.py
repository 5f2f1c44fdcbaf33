"""The page layout of a bbolt file, shared by the writer and the reader.

The numbers in parentheses are field sizes in bytes.

- Every page starts with a header: the page number (8), flags (2), the number of elements (2) and
  the number of overflow pages (4). Overflow pages continue the page, without another header.
- A meta page contains a magic number (4), the version (4), the page size (4), flags (4), the root
  bucket's page number (8) and sequence number (8), the freelist's page number (8), the number of
  pages (8) and the transaction ID (8). An FNV-1a checksum (8) of these fields follows.
- A leaf page contains one element per key: flags (4), the key's offset from the element (4), the
  key's size (4) and the value's size (4). The keys and values follow the elements.
- A branch page contains one element per child page: the offset of the child's first key from the
  element (4), that key's size (4) and the child's page number (8). The keys follow the elements.

All numbers are little-endian. A bucket is a leaf element whose value contains the bucket's root
page number and a sequence number. A small bucket may instead store its only page inside that value,
after the sequence number. The root page number of such an inline bucket is 0.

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
