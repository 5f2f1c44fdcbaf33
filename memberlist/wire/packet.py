"""The layers of a datagram: label, encryption, checksum, compression and compound messages.

The outer layers are the label, encryption and CRC, in that order. Inside them, compressed and
compound messages may be nested in any order. This module does not interpret the innermost messages,
which codec.py decodes.

Decoding tolerates differences between peers: a CRC is always optional, and the complete parts of a
truncated compound message are still read. In other respects, decoding is stricter than in Go's
memberlist 0.2.2. The nesting depth, the number of parts and the decompressed size are limited. A
whole packet is rejected if it is empty, or if a compound or compressed message inside it cannot be
decoded.

Source: memberlist `net.go`, `label.go`, `util.go`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple
from zlib import crc32

from memberlist.errors import DecodeError
from memberlist.wire.codec import decode_compressed, encode_compressed
from memberlist.wire.lzw import looks_random
from memberlist.wire.messages import MessageType
from memberlist.wire.security import ENCRYPTION_OVERHEAD, NONCE_SIZE, Keyring

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

LABEL_SIZE_MAX: Final = 255
CRC_SIZE: Final = 5
#: The size of a compound message's header, and the overhead of each part, in bytes.
COMPOUND_OVERHEAD: Final = 2
COMPOUND_PART_OVERHEAD: Final = 2
#: memberlist 0.2.2 computes offsets in 8 bits, and misreads a compound of 128 or more parts.
COMPOUND_PARTS_MAX: Final = 127

_DATAGRAM_SIZE_MAX: Final = 65535
_COMPOUND: Final = MessageType.COMPOUND.value
_COMPRESS: Final = MessageType.COMPRESS.value
_LAYERS: Final = frozenset((_COMPOUND, _COMPRESS))
_HAS_CRC: Final = MessageType.HAS_CRC.value
_HAS_LABEL: Final = MessageType.HAS_LABEL.value
_LENGTHS: Final = tuple(struct.Struct(f">{count}H") for count in range(256))
_COMPOUND_HEADS: Final = tuple(bytes((_COMPOUND, count)) for count in range(COMPOUND_PARTS_MAX + 1))


class PacketLimits(NamedTuple):
    """Limits on the decoded contents of one datagram.

    Attributes:
        parts: Maximum number of messages after all compound and compressed messages are unpacked.
        depth: Maximum nesting depth of compound and compressed messages.
        decompressed_size: Maximum total size in bytes of all decompressed data.
    """

    parts: int
    depth: int
    decompressed_size: int


class PacketCodec:
    """Adds and removes the outer layers of a packet: label, encryption, CRC and compression.

    Attributes:
        overhead: The maximum number of bytes that `seal` adds for the label, the CRC and
            encryption. The encryption overhead is included whenever a keyring was given, even an
            empty keyring, because keys may be added at any time.
        unsealed_below: A size threshold in bytes. If a message is smaller than this threshold and
            needs no CRC, `seal` returns the message unchanged, so the caller can skip `seal`. The
            value is 0 if there is a label or a keyring.
    """

    __slots__ = (
        "_compression",
        "_compression_size_min",
        "_encryption_version",
        "_entropy",
        "_header",
        "_keyring",
        "_label",
        "_label_check_skipped",
        "_limits",
        "_ring",
        "_verify_incoming",
        "_verify_outgoing",
        "overhead",
        "unsealed_below",
    )

    def __init__(
        self,
        *,
        label: bytes,
        label_check_skipped: bool,
        keyring: Keyring | None,
        verify_incoming: bool,
        verify_outgoing: bool,
        encryption_version: int,
        compression: bool,
        compression_size_min: int,
        entropy: Callable[[int], bytes],
        limits: PacketLimits,
    ) -> None:
        """Initialise the codec. The settings have the meanings of their fields in `Config`.

        The keys in `keyring` may change at any time, and encryption is off while there are none.
        `entropy` returns the requested number of random bytes, for nonces.
        """
        if encryption_version not in ENCRYPTION_OVERHEAD:
            raise ValueError(f"encryption_version must be 0 or 1, not {encryption_version}")
        self._label = label
        self._header = label_header(label)
        self._label_check_skipped = label_check_skipped
        self._keyring = keyring if keyring is not None else Keyring()
        # Store the list itself, because every packet tests it and `Keyring.__bool__` is slower.
        self._ring: list[tuple[bytes, AESGCM]] = self._keyring.ring
        self._verify_incoming = verify_incoming
        self._verify_outgoing = verify_outgoing
        self._encryption_version = encryption_version
        self._compression = compression
        self._compression_size_min = compression_size_min
        self._entropy = entropy
        self._limits = limits
        encryption = 0 if keyring is None else ENCRYPTION_OVERHEAD[encryption_version]
        self.overhead = len(self._header) + encryption + CRC_SIZE
        self.unsealed_below = compression_size_min if compression else _DATAGRAM_SIZE_MAX
        if label or keyring is not None:
            self.unsealed_below = 0

    def open(self, data: bytes) -> bytes:
        """Return the message inside a datagram, without label, encryption and CRC.

        Raises:
            DecodeError: The reason is `empty`, `label`, `crc` or `decrypt`. `decrypt` also covers
                an unencrypted packet when encryption is required.
        """
        if data and data[0] < _HAS_CRC and not self._header and not self._ring:
            return data
        if self._header or not data or data[0] == _HAS_LABEL:
            data = self._without_label(data)
        message = self._decrypted(data) if self._ring else data
        if message and message[0] == _HAS_CRC and len(message) >= CRC_SIZE:
            if crc32(message[CRC_SIZE:]) != int.from_bytes(message[1:CRC_SIZE], "big"):
                raise DecodeError("crc", "the packet's checksum does not match its contents")
            message = message[CRC_SIZE:]
        if not message:
            raise DecodeError("empty", "the packet contains no message")
        return message

    def split(self, message: bytes) -> tuple[list[bytes], int]:
        """Unpack a compound or compressed message.

        Return the inner messages, and the number of inner messages that were skipped because they
        were empty or truncated.

        Raises:
            DecodeError: A compound or compressed message is invalid (`truncated`, `malformed`,
                `bad-field` or `bad-compression`), or a limit is exceeded (`too-deep`,
                `too-many-parts` or `too-large`).
        """
        unfolding = _Unfolding(self._limits)
        unfolding.unfold(message, self._limits.depth)
        return unfolding.parts, unfolding.lost

    def seal(self, message: bytes, crc: bool) -> bytes:
        """Return `message` as a datagram: compressed, encrypted and labelled as configured.

        The datagram is at most `overhead` bytes longer than `message`. `crc` says that the receiver
        is known to support a checksum.
        """
        return self.wrap(self.compress(message), crc)

    def compress(self, message: bytes) -> bytes:
        """Do the first step of `seal`, whose result is the same for every receiver."""
        if not self._compression or len(message) < self._compression_size_min:
            return message
        if looks_random(message):
            return message
        return min(message, encode_compressed(message), key=len)

    def wrap(self, message: bytes, crc: bool) -> bytes:
        """Do the rest of `seal`."""
        if crc:
            message = b"\x0c" + crc32(message).to_bytes(4, "big") + message
        if self._ring and self._verify_outgoing:
            nonce = self._entropy(NONCE_SIZE)
            message = self._keyring.seal(message, self._label, nonce, self._encryption_version)
        return self._header + message

    def _without_label(self, data: bytes) -> bytes:
        if not data or data[0] != _HAS_LABEL:
            if self._header and not self._label_check_skipped:
                raise DecodeError("label", "the packet has no label, but this member requires one")
            return data
        label, rest = split_label(data)
        if self._label_check_skipped:
            raise DecodeError(
                "label", "the packet has a label, which is not allowed with label_check_skipped"
            )
        if label != self._label:
            raise DecodeError(
                "label", f"the packet's label {label!r} does not match this member's label"
            )
        return rest

    def _decrypted(self, data: bytes) -> bytes:
        try:
            return self._keyring.open(data, self._label)
        except DecodeError:
            if self._verify_incoming:
                raise
            return data


class _Unfolding:
    """Collects the individual messages of one packet, in order, while its layers are decoded."""

    __slots__ = ("_budget", "_parts_max", "lost", "parts")

    def __init__(self, limits: PacketLimits) -> None:
        self.parts: list[bytes] = []
        self.lost = 0
        self._parts_max = limits.parts
        self._budget = limits.decompressed_size

    def unfold(self, message: bytes, depth: int) -> None:
        """Unpack a compound or compressed message, and append its messages to `parts`."""
        if depth <= 0:
            raise DecodeError("too-deep", "compound or compressed messages are nested too deeply")
        inner: Sequence[bytes]
        if message[0] == _COMPRESS:
            inner = (decode_compressed(message, self._budget),)
            self._budget -= len(inner[0])
        else:
            inner, missing = decode_compound(message[1:])
            self.lost += missing
        parts = self.parts
        for part in inner:
            kind = part[0] if part else -1
            if kind in _LAYERS:
                self.unfold(part, depth - 1)
            elif part:
                parts.append(part)
            else:
                self.lost += 1
        if len(parts) > self._parts_max:
            raise DecodeError(
                "too-many-parts", f"the packet contains more than {self._parts_max} messages"
            )


def label_header(label: bytes) -> bytes:
    """Return the header for a label; empty if the label is empty.

    Raises:
        ValueError: The label is longer than `LABEL_SIZE_MAX` bytes.

    >>> label_header(b"dc1").hex()
    'f403646331'
    """
    if len(label) > LABEL_SIZE_MAX:
        raise ValueError(f"a label must have at most {LABEL_SIZE_MAX} bytes, not {len(label)}")
    return bytes([_HAS_LABEL, len(label)]) + label if label else b""


def split_label(data: bytes) -> tuple[bytes, bytes]:
    """Split a packet into its label (empty if there is none) and the remaining bytes.

    Raises:
        DecodeError: The header is truncated, or contains an empty label (reason `label`).
    """
    if not data or data[0] != _HAS_LABEL:
        return b"", data
    if len(data) < 2 or len(data) < 2 + data[1]:
        raise DecodeError("label", "the label header is truncated")
    if not data[1]:
        raise DecodeError("label", "the label header contains an empty label")
    end = 2 + data[1]
    return data[2:end], data[end:]


def encode_compound(parts: Sequence[bytes]) -> bytes:
    """Encode several messages as one compound message.

    Raises:
        ValueError: There are more than `COMPOUND_PARTS_MAX` parts, or a part exceeds 65535 bytes.
    """
    count = len(parts)
    if count > COMPOUND_PARTS_MAX:
        raise ValueError(
            f"a compound message must have at most {COMPOUND_PARTS_MAX} parts, not {count}"
        )
    try:
        lengths = _LENGTHS[count].pack(*map(len, parts))
    except struct.error:
        raise ValueError("a part of a compound message must have at most 65535 bytes") from None
    return b"".join((_COMPOUND_HEADS[count], lengths, *parts))


def decode_compound(body: bytes) -> tuple[list[bytes], int]:
    """Return the parts of a compound message, and the number of truncated parts at its end.

    Args:
        body: The compound message without its type byte.

    Raises:
        DecodeError: The table of lengths is incomplete (reason `truncated`).

    >>> decode_compound(bytes.fromhex("02 0001 0005 61 62"))
    ([b'a'], 1)
    """
    count = body[0] if body else 0
    at = 1 + 2 * count
    size = len(body)
    if not body or size < at:
        raise DecodeError("truncated", "the compound message's length table is truncated")
    parts = []
    for length in _LENGTHS[count].unpack_from(body, 1):
        end = at + length
        if end > size:
            break
        parts.append(body[at:end])
        at = end
    return parts, count - len(parts)
