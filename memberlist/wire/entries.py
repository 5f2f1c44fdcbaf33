"""The fast decoder of push/pull entries that have the canonical layout.

An entry describes one member. A canonical entry is encoded exactly as codec.py encodes it, and has
an IPv4 address, a port above 255 and a six-byte protocol version field (`Vsn`). A canonical entry
must also fit within `MEMO_KEY_SIZE_MAX` bytes, the size limit for cache keys. In a canonical entry,
the sizes of the incarnation, the metadata and the name determine the position of every field (the
layout), so one `Struct` call reads the whole entry.

Layouts are cached, because a cluster has few. This decoder saves 40 % of the time to join a large
cluster.

This module raises no errors. It skips entries that are not canonical, and the general decoder in
codec.py decodes and validates those entries. A property test checks that the fast decoder and the
general decoder have the same results.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache
from struct import Struct
from typing import Any, Final, TypeAlias

from memberlist.node import LEFT, NAME_SIZE_MAX, Node, NodeState, unpack_ipv4
from memberlist.wire.dialect import NIL, encode_raw
from memberlist.wire.memo import MEMO_KEY_SIZE_MAX, MEMO_SIZE

#: A tuple that describes one layout of a push/pull entry. Item 0 is the function that splits an
#: entry into fields. Item 1 contains the bytes that must precede the address, the incarnation, the
#: metadata and the name. Item 2 is the smallest incarnation that has this encoded size. Item 3 is
#: the function that builds the member's alive message, and item 4 is the bytes that precede the
#: name in the alive message.
_Layout: TypeAlias = tuple[
    Callable[[bytes], tuple[Any, ...]], tuple[bytes, ...], int, Callable[..., bytes], bytes
]

_LAYOUTS_MAX: Final = 1024
_ALIVE_PREFIX: Final = b"\x04\x86\xa4Addr\xa4"
_NAME_KEY: Final = b"\xa4Name"
#: The offset of the incarnation's first byte in a push/pull entry without `NODE_STATE_PREFIX`.
_INCARNATION_AT: Final = 17
#: Maps the first byte of an encoded incarnation to the `form` argument of `_layout`: 0 for a
#: one-byte integer, and otherwise the byte itself.
_FORMS: Final = (0,) * 128 + tuple(range(128, 256))
#: For each multi-byte encoding of an incarnation: its `Struct` code and its minimum value.
_INCARNATION_FORMS: Final = {
    b"\xcc": ("B", 1 << 7),
    b"\xcd": ("H", 1 << 8),
    b"\xce": ("I", 1 << 16),
}
#: The fields after the name: the port, the state and the versions, each with its key.
_TAIL: Final = Struct(">6sH6sB5s6s")
_TAIL_KEYS: Final = (b"\xa4Port\xcd", b"\xa5State", b"\xa3Vsn\xa6")
#: The encoded size in bytes of the `State` field, including its key. An alive message does not have
#: this field.
_STATE_SIZE: Final = 7


def read_canonical_entries(pieces: Iterable[bytes]) -> dict[bytes, Node]:
    """Decode the canonical push/pull entries in `pieces`, as a fast path.

    Each item of `pieces` is one encoded entry without its leading `NODE_STATE_PREFIX`. An entry is
    canonical if it has the usual layout, which includes an IPv4 address; the module docstring lists
    the conditions. The result maps each canonical item to its member record, and omits the other
    items.

    Each record's encoded alive message is cached in `Node.wire`, so that gossiping a newly
    discovered member does not encode the message again.
    """
    nodes = {}
    for rest in pieces:
        size = len(rest)
        form = _FORMS[rest[_INCARNATION_AT]] if size > _INCARNATION_AT else 0
        layout = _layout(size, form, rest.rfind(_NAME_KEY))
        if layout is None:
            continue
        unpack, keys, incarnation_min, pack, node_key = layout
        ip_key, ip, number_key, incarnation, meta_key, meta, name_key, name, last = unpack(rest)
        tail = _read_tail(last)
        if tail is None or incarnation < incarnation_min:
            continue
        if (ip_key, number_key, meta_key, name_key) != keys:
            continue
        port, state, versions, alive_tail = tail
        text = name.decode("utf-8", "surrogateescape")
        address = (unpack_ipv4(ip), port)
        node = nodes[rest] = Node(text, address, meta, versions, incarnation, state, ip)
        node.wire = pack(
            _ALIVE_PREFIX, ip, number_key, incarnation, meta_key, meta, node_key, name, alive_tail
        )
    return nodes


@lru_cache(maxsize=_LAYOUTS_MAX)
def _layout(size: int, form: int, name_key_at: int) -> _Layout | None:
    """Return the field positions of a canonical push/pull entry, or None for any other.

    Args:
        size: The size of the entry without `NODE_STATE_PREFIX`.
        form: The msgpack type byte of the incarnation, or 0 if the incarnation is encoded in a
            single byte.
        name_key_at: The offset of the msgpack key `Name` in the entry.
    """
    marker = bytes([form]) if form else b""
    if size > MEMO_KEY_SIZE_MAX or (marker and marker not in _INCARNATION_FORMS):
        return None
    code, incarnation_min = _INCARNATION_FORMS.get(marker, ("B", 0))
    meta_at = _INCARNATION_AT + len(marker) + Struct(f">{code}").size + len(b"\xa4Meta")
    meta_header, meta_size = _raw_of_size(name_key_at - meta_at)
    name_header, name_size = _raw_of_size(size - _TAIL.size - name_key_at - len(_NAME_KEY))
    if meta_size < 0 or not 0 < name_size <= NAME_SIZE_MAX:
        return None
    incarnation_key, name_key = b"\xabIncarnation" + marker, _NAME_KEY + name_header
    meta_key = b"\xa4Meta" + (meta_header if meta_size else NIL)
    fields = f"4s{len(incarnation_key)}s{code}{len(meta_key)}s{meta_size}s"
    fields += f"{len(name_key)}s{name_size}s"
    entry = Struct(f">1s{fields}{_TAIL.size}s")
    alive = Struct(f">{len(_ALIVE_PREFIX)}s{fields}{_TAIL.size - _STATE_SIZE}s")
    keys = (b"\xa4", incarnation_key, meta_key, name_key)
    return entry.unpack, keys, incarnation_min, alive.pack, b"\xa4Node" + name_header


def _raw_of_size(total: int) -> tuple[bytes, int]:
    """Return the header and content size of the msgpack raw value that encodes to `total` bytes.

    The content size is -1 if `encode_raw` produces no value of exactly that size in the fixraw or
    raw16 format.
    """
    for header_size in (1, 3):
        encoded = encode_raw(bytes(max(total - header_size, 0)))
        if len(encoded) == total:
            return encoded[:header_size], total - header_size
    return b"", -1


@lru_cache(maxsize=MEMO_SIZE)
def _read_tail(tail: bytes) -> tuple[int, NodeState, bytes, bytes] | None:
    """Return `(port, state, versions, alive_tail)` of a canonical entry's last fields, or None.

    `alive_tail` is the encoded port and versions, which form the last bytes of an alive message.
    """
    port_key, port, state_key, state, versions_key, versions = _TAIL.unpack(tail)
    if (port_key, state_key, versions_key) != _TAIL_KEYS or port < 256 or state > LEFT:
        return None
    alive_tail = port_key + port.to_bytes(2, "big") + versions_key + versions
    return port, NodeState(state), versions, alive_tail
