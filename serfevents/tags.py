"""Encoding and decoding of a member's tags in memberlist's metadata.

This module implements two encodings. From Serf protocol version 3 on, the metadata is a map of all
tags. In earlier versions, the metadata is only the value of the `role` tag. The module does not
access the member table.

Source: serf/serf.go encodeTags, decodeTags.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from types import MappingProxyType
from typing import Final

import msgpack

from serfevents.errors import PayloadTooLarge
from serfevents.wire.dialect import encode_map, encode_text

#: Maximum size of the encoded tags in bytes: memberlist's MetaMaxSize.
TAGS_SIZE_MAX: Final = 512

#: The first byte of metadata that contains a map of tags. This byte is invalid in UTF-8, so it
#: cannot begin the older encoding, which is only the value of the `role` tag.
MAGIC: Final = b"\xff"

#: The lowest Serf protocol version that supports tags other than `role`.
TAGS_VERSION: Final = 3


def encode_tags(tags: Mapping[str, str], protocol_version: int) -> bytes:
    r"""Encode tags, sorted by name, as the metadata that memberlist announces for a member.

    Args:
        tags: The tag values by tag name. If `protocol_version` is below 3, only the `role` tag is
            encoded, as in Serf.
        protocol_version: The Serf protocol version.

    Raises:
        PayloadTooLarge: The encoded tags exceed `TAGS_SIZE_MAX` bytes.
        TypeError: A name or value is not a string.

    >>> encode_tags({"role": "web"}, 5), encode_tags({"role": "web"}, 2)
    (b'\xff\x81\xa4role\xa3web', b'web')
    """
    check_tags(tags)
    if protocol_version < TAGS_VERSION:
        meta = tags.get("role", "").encode("utf-8", "surrogateescape")
    else:
        meta = MAGIC + encode_map((name, encode_text(tags[name])) for name in sorted(tags))
    if len(meta) > TAGS_SIZE_MAX:
        raise PayloadTooLarge("tags", len(meta), TAGS_SIZE_MAX)
    return meta


@lru_cache(maxsize=256)
def decode_tags(meta: bytes) -> Mapping[str, str]:
    r"""Decode a member's memberlist metadata into a read-only mapping of tags.

    If `meta` is corrupt, return the tags that precede the corrupt part.

    >>> dict(decode_tags(b"web")), dict(decode_tags(b"\xff\x82\xa1a\xa1b\xa1c"))
    ({'role': 'web'}, {'a': 'b'})
    """
    if not meta.startswith(MAGIC):
        return MappingProxyType({"role": meta.decode("utf-8", "surrogateescape")})
    try:
        tags = msgpack.unpackb(meta[1:], unicode_errors="surrogateescape", max_array_len=0)
    except (ValueError, TypeError):
        tags = None
    if type(tags) is not dict or not {*map(type, tags), *map(type, tags.values())} <= {str}:
        tags = _leading_tags(meta)
    return MappingProxyType(tags)


def _leading_tags(meta: bytes) -> dict[str, str]:
    """Decode the tags one by one, up to the first that is corrupt; also accept binary values."""
    tags: dict[str, str] = {}
    # Reject arrays: no tag is an array, and msgpack preallocates their claimed length.
    unpacker = msgpack.Unpacker(raw=True, max_buffer_size=max(len(meta), 1), max_array_len=0)
    unpacker.feed(meta[1:])
    try:
        for _ in range(unpacker.read_map_header()):
            name, value = unpacker.unpack(), unpacker.unpack()
            if type(name) is not bytes or type(value) is not bytes:
                break
            text = value.decode("utf-8", "surrogateescape")
            tags[name.decode("utf-8", "surrogateescape")] = text
    except (ValueError, TypeError, msgpack.OutOfData):
        pass
    return tags


def check_tags(tags: Mapping[str, str]) -> None:
    if not isinstance(tags, Mapping):
        raise TypeError(f"tags must be a mapping of str to str, not {type(tags).__name__}")
    for name, value in tags.items():
        if not (isinstance(name, str) and isinstance(value, str)):
            raise TypeError(f"tags must be a mapping of str to str, not {name!r}: {value!r}")
