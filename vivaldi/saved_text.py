"""Decode a text file's bytes, whichever encoding or compression the writing program used.

Windows programs write UTF-16 or a byte-order mark, and servers compress their logs. Both are
detected from the first bytes. A code page can't be detected, so the caller must name it.

`kvstore.testing` and `vivaldi` both read users' files and may not import each other, so each has an
identical copy of this module; a test compares the copies.
"""

from __future__ import annotations

import zlib
from typing import Final

#: The maximum number of bytes that a compressed file may unpack to.
UNPACKED_MAX: Final = 1 << 30

_GZIP: Final = b"\x1f\x8b"
_UNREAD: Final = {
    b"PK\x03\x04": "a zip archive (or a spreadsheet)",
    b"BZh": "compressed with bzip2",
    b"\xfd7zXZ\0": "compressed with xz",
    b"\x28\xb5\x2f\xfd": "compressed with zstd",
}
_MARKS: Final = {
    b"\xef\xbb\xbf": "utf-8",
    # UTF-32 comes first, because its byte-order mark begins with the mark of UTF-16.
    b"\xff\xfe\0\0": "utf-32-le",
    b"\0\0\xfe\xff": "utf-32-be",
    b"\xff\xfe": "utf-16-le",
    b"\xfe\xff": "utf-16-be",
}


def decode_saved(data: bytes, *, code_page: str | None = None) -> str:
    r"""Return the text of a file: unpacked, decoded, and without its byte-order mark.

    Args:
        data: The whole file: UTF-8, UTF-16 or UTF-32, plain or compressed with gzip.
        code_page: The encoding of text that is not in one of these; None rejects such text.

    Raises:
        ValueError: The file uses another compression format, is damaged, is too large, or is in a
            code page while `code_page` is None.

    >>> decode_saved("\ufeff0 25".encode("utf-16-le"))
    '0 25'
    """
    if data.startswith(_GZIP):
        data = _unpack(data)
    for magic, name in _UNREAD.items():
        if data.startswith(magic):
            raise ValueError(f"the file is {name}: unpack it first, or save it as text")
    encoding = _encoding(data)
    try:
        return data.decode(encoding).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        if code_page is not None and encoding == "utf-8":
            return data.decode(code_page)
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(
            f"line {line}: byte 0x{data[error.start]:02x} is not {encoding.upper()}: save the file "
            "as UTF-8, or decode it with the encoding it has and pass the text"
        ) from None


def _encoding(data: bytes) -> str:
    """Return the encoding by the byte-order mark, or else by the zeros in the first letter."""
    for mark, encoding in _MARKS.items():
        if data.startswith(mark):
            return encoding
    match [byte > 0 for byte in data[:4]]:
        case [True, False, False, False]:
            return "utf-32-le"
        case [False, False, False, True]:
            return "utf-32-be"
        case [True, False, *_]:
            return "utf-16-le"
        case [False, True, *_]:
            return "utf-16-be"
        case _:
            return "utf-8"


def _unpack(data: bytes) -> bytes:
    """Return what a gzip file holds; it may have several members, one after the other."""
    pieces = []
    room = UNPACKED_MAX
    while data.startswith(_GZIP):
        member = zlib.decompressobj(wbits=31)
        try:
            pieces.append(member.decompress(data, room))
        except zlib.error as error:
            raise ValueError(f"the gzip data is damaged: {error}") from None
        room -= len(pieces[-1])
        if not member.eof:
            short = "holds too much" if member.unconsumed_tail or not room else "ends too early"
            raise ValueError(f"the gzip data {short}")
        data = member.unused_data
        if not room and data.startswith(_GZIP):
            raise ValueError("the gzip data holds too much")
    return b"".join(pieces)
