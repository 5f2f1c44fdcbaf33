"""Text files with byte-order marks and other encodings, in both packages that read them."""

from __future__ import annotations

import bz2
import gzip
import inspect
import lzma
from contextlib import suppress
from types import ModuleType

import pytest
from hypothesis import given
from hypothesis import strategies as st

import kvstore.testing.saved_text
import vivaldi.saved_text

TEXT = "0 25\r\n25 0\r\nZürich → 東京\r\n"

BOTH = pytest.mark.parametrize(
    "reader", [kvstore.testing.saved_text, vivaldi.saved_text], ids=["kvstore", "vivaldi"]
)


def test_both_packages_have_the_same_reader() -> None:
    kvstores, vivaldis = map(inspect.getsource, (kvstore.testing.saved_text, vivaldi.saved_text))

    assert kvstores.replace("kvstore.testing.saved_text", "") == vivaldis.replace(
        "vivaldi.saved_text", ""
    )


@BOTH
@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize(
    "encoding",
    ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"],
)
def test_every_encoding_of_unicode_is_read(reader: ModuleType, encoding: str, packed: bool) -> None:
    data = TEXT.encode(encoding)

    assert reader.decode_saved(gzip.compress(data) if packed else data) == TEXT


@BOTH
def test_several_gzip_files_in_one_are_one_text(reader: ModuleType) -> None:
    assert (
        reader.decode_saved(gzip.compress(b"0 25\n") + gzip.compress(b"25 0\n")) == "0 25\n25 0\n"
    )


@BOTH
@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"0 1\n1 \xe9", "line 2: byte 0xe9 is not UTF-8: save the file as UTF-8"),
        (b"\xff\xfe0\x00\x00", "line 1: byte 0x00 is not UTF-16-LE"),
        (bz2.compress(b"0"), "compressed with bzip2: unpack it first"),
        (lzma.compress(b"0"), "compressed with xz"),
        (b"\x28\xb5\x2f\xfd\0", "compressed with zstd"),
        (b"PK\x03\x04", "a zip archive"),
        (gzip.compress(b"0 25" * 99, mtime=0)[:-12], "the gzip data is truncated"),
        (gzip.compress(b"0 25", mtime=0)[:-8] + b"damaged!", "the gzip data is damaged"),
    ],
)
def test_an_unreadable_file_is_rejected_with_the_reason(
    reader: ModuleType, data: bytes, reason: str
) -> None:
    with pytest.raises(ValueError, match="^(the file is )?" + reason):
        reader.decode_saved(data)


@BOTH
@pytest.mark.parametrize("sizes", [(11,), (10, 1), (5, 6)])
def test_a_small_file_cannot_unpack_to_any_size(
    reader: ModuleType, sizes: tuple[int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reader, "UNPACKED_MAX", 10)

    assert reader.decode_saved(gzip.compress(b"1234567890")) == "1234567890"
    with pytest.raises(ValueError, match="the gzip data exceeds the decompressed size limit"):
        reader.decode_saved(b"".join(gzip.compress(b"x" * size) for size in sizes))


@BOTH
def test_a_code_page_is_used_only_if_it_is_given(reader: ModuleType) -> None:
    assert reader.decode_saved("Zürich".encode("cp1252"), code_page="cp1252") == "Zürich"
    assert reader.decode_saved("Zürich".encode(), code_page="cp1252") == "Zürich"


@BOTH
@given(data=st.binary(max_size=60))
def test_any_bytes_are_text_or_refused(reader: ModuleType, data: bytes) -> None:
    text = ""
    with suppress(ValueError):
        text = reader.decode_saved(data)

    assert isinstance(text, str)
