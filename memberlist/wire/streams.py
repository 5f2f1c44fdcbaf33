"""The wire format of TCP streams, and of the messages that are sent only on streams.

Each direction of a stream carries one message. This module encodes that message, and decodes it
incrementally. The layers are, outermost first: the label (sent only by the side that opens the
stream), one encrypted frame, compression, and the message. All layers except the message are
optional. The module is independent of sockets, deadlines and the meaning of messages.

Bytes after the message are ignored, as in Go. A push/pull message has one entry per member. An
entry with an invalid name, address, version list or state is skipped and counted. The rest of the
push/pull is accepted, because Go's memberlist passes invalid entries on to other members. Rejecting
each push/pull with an invalid entry would therefore stop the cluster's anti-entropy. A push/pull
with more than `REFUSED_MAX` invalid entries is rejected.

Decoding is stricter than in Go's memberlist 0.2.2: headers and entries have a size limit, and a
header that declares a negative length or number of members is rejected.

Source: memberlist `net.go`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, cast

from memberlist.errors import DecodeError
from memberlist.node import Node
from memberlist.wire.codec import (
    NODE_STATE_PREFIX,
    decode_ack,
    decode_canonical_node_states,
    decode_compressed,
    decode_error,
    decode_node_state,
    decode_other_node_state,
    decode_ping,
    encode_compressed,
    encode_node_state,
    reserve_caches,
    wrap_compressed,
)
from memberlist.wire.compressor import Compressor
from memberlist.wire.dialect import (
    INT_MAX,
    Extent,
    decode_fields,
    encode_uint,
    take_bool,
    take_uint,
)
from memberlist.wire.lzw import looks_random
from memberlist.wire.messages import MessageType, PushPull, StreamMessage, UserMessage
from memberlist.wire.packet import label_header
from memberlist.wire.security import NONCE_SIZE, Keyring, sealed_size

#: Largest header of a message, and largest entry of a push/pull, in bytes.
HEADER_SIZE_MAX: Final = 65536
NODE_STATE_SIZE_MAX: Final = 65536

#: The size from which the compressed form of a push/pull is kept for the next one.
REUSE_SIZE_MIN: Final = 1 << 17
#: The size of the start of a user state, where counters and lengths change most often.
_STATE_HEAD_SIZE: Final = 512

_FRAME_HEADER_SIZE: Final = 5
#: Maximum number of invalid entries skipped in one push/pull. The limit is needed because an
#: invalid entry may be only one byte long, or less when compressed, but takes as much CPU time to
#: decode as a valid entry.
REFUSED_MAX: Final = 1024
#: Maximum size in bytes of a push/pull entry, excluding its `NODE_STATE_PREFIX`.
_PIECE_SIZE_MAX: Final = NODE_STATE_SIZE_MAX - len(NODE_STATE_PREFIX)
#: Minimum number of buffered bytes at which push/pull entries are decoded as a batch instead of one
#: by one.
_BULK_SIZE_MIN: Final = 512

_PUSH_PULL: Final = MessageType.PUSH_PULL.value
_USER: Final = MessageType.USER.value
_COMPRESS: Final = MessageType.COMPRESS.value
_ENCRYPT: Final = MessageType.ENCRYPT.value
_HAS_LABEL: Final = MessageType.HAS_LABEL.value

#: The decoders for messages that consist of one msgpack map, with no data after the map.
_WHOLE_MESSAGES: Final[dict[int, Callable[[bytes], StreamMessage]]] = {
    MessageType.PING: decode_ping,
    MessageType.ACK: decode_ack,
    MessageType.ERROR: decode_error,
}


class StreamLimits(NamedTuple):
    """Limits on the data in one direction of a stream. Sizes are in bytes.

    Attributes:
        frame_size: Maximum size of an encrypted frame, or of a compressed message.
        decompressed_size: Maximum size of a compressed message after decompression. The limit also
            applies to the total size of a push/pull's member records, compressed or not.
        nodes: Maximum number of member records in a push/pull.
        user_state_size: Maximum size of the application's state in a push/pull.
        user_message_size: Maximum size of a user message.
    """

    frame_size: int
    decompressed_size: int
    nodes: int
    user_state_size: int
    user_message_size: int


class StreamDecoder:
    """Decodes one message incrementally, as its bytes arrive on a stream.

    A memberlist stream carries at most one message in each direction.

    Attributes:
        refused: The number of invalid push/pull entries that were skipped.
        refusal: The `DecodeError.reason` of the last skipped entry.
    """

    __slots__ = (
        "_aad",
        "_budget",
        "_buffer",
        "_bulk",
        "_extent",
        "_inflated",
        "_join",
        "_keyring",
        "_kind",
        "_label",
        "_label_check_skipped",
        "_limits",
        "_message",
        "_nodes",
        "_nodes_missing",
        "_over",
        "_size",
        "_step",
        "_verify_incoming",
        "_whole",
        "refusal",
        "refused",
    )

    def __init__(
        self,
        *,
        label: bytes,
        label_check_skipped: bool,
        keyring: Keyring | None,
        verify_incoming: bool,
        reply: bool,
        limits: StreamLimits,
    ) -> None:
        """Initialise a decoder for the bytes that this member receives on one stream.

        `reply` says that this member opened the stream. A response has no label header, but the
        label is still part of the associated data that encryption authenticates. The other settings
        are as for `PacketCodec`.
        """
        self._label = label
        self._label_check_skipped = label_check_skipped
        self._keyring = keyring
        self._verify_incoming = verify_incoming
        self._limits = limits
        self._buffer = bytearray()
        self._extent = Extent(HEADER_SIZE_MAX)
        self._message: StreamMessage | None = None
        self._step: Callable[[], bool] = self._read_layer if reply else self._read_label
        self._over = False
        self._inflated = False
        self._whole = False  # True once a layer is unpacked: no more bytes can follow
        self._kind = 0
        self._size = 0
        self._budget = limits.decompressed_size
        self._join = False
        self._nodes: list[Node] = []
        self._nodes_missing = 0
        self._bulk = True
        self.refused = 0
        self.refusal = ""

    @property
    def pending(self) -> int:
        """The number of buffered bytes of an incomplete message."""
        return len(self._buffer)

    def feed(self, data: bytes) -> StreamMessage | None:
        """Decode received bytes; return the message if `data` completes it, and otherwise None.

        Once the decoder has returned a message or raised an error, it ignores all further bytes.

        Raises:
            DecodeError: The reason is `label`, `plaintext` (encryption is required), `encrypted`
                (this member has no key), `decrypt`, `unknown-type`, `malformed`, `bad-field`,
                `bad-address`, `bad-compression`, `truncated` (the decrypted or compressed data is
                incomplete), `too-large` or `too-many-refused` (a push/pull has too many invalid
                entries).

        Complexity: amortised O(len(data)), regardless of the chunk size.
        """
        if self._over:
            return None
        self._buffer += data
        try:
            self._advance()
        except DecodeError:
            self._end()
            raise
        return self._message

    def _advance(self) -> None:
        while self._step():
            pass
        if self._whole and self._message is None:
            raise DecodeError(
                "truncated", "an encrypted or compressed frame contains an incomplete message"
            )

    # Each step removes its part from the buffer and sets the next step. It returns False if it
    # needs more bytes, or if the message is complete.

    def _read_label(self) -> bool:
        buffer = self._buffer
        if not buffer:
            return False
        self._step = self._read_layer
        if buffer[0] != _HAS_LABEL:
            if self._label and not self._label_check_skipped:
                raise DecodeError("label", "the stream has no label, but this member requires one")
            return True
        if self._label_check_skipped:
            raise DecodeError(
                "label", "the stream has a label, which is not allowed with label_check_skipped"
            )
        header = label_header(self._label)
        if not header.startswith(buffer[: len(header)]) or not header:
            raise DecodeError("label", "the stream's label does not match this member's label")
        if len(buffer) < len(header):
            self._step = self._read_label
            return False
        del buffer[: len(header)]
        return True

    def _read_layer(self) -> bool:
        """Detect whether the stream is encrypted, and select the next decoding step.

        Return False if more data is needed.
        """
        buffer = self._buffer
        if not buffer:
            return False
        if buffer[0] != _ENCRYPT:
            if self._keyring and self._verify_incoming:
                raise DecodeError(
                    "plaintext", "the stream is not encrypted, but this member requires encryption"
                )
            self._step = self._read_kind
            return True
        if not self._keyring:
            raise DecodeError(
                "encrypted", "the stream is encrypted, but this member has no encryption key"
            )
        if len(buffer) < _FRAME_HEADER_SIZE:
            return False
        self._size = int.from_bytes(buffer[1:_FRAME_HEADER_SIZE], "big")
        _check("an encrypted frame", self._size, self._limits.frame_size)
        self._step = self._read_frame
        return True

    def _read_frame(self) -> bool:
        end = _FRAME_HEADER_SIZE + self._size
        if len(self._buffer) < end:
            return False
        assert self._keyring is not None
        frame = bytes(self._buffer[:end])
        aad = frame[:_FRAME_HEADER_SIZE] + self._label
        self._unpack(self._keyring.open(frame[_FRAME_HEADER_SIZE:], aad))
        return True

    def _read_kind(self) -> bool:
        """Read the message's type byte, and choose the next decoding step.

        Return False if the byte has not arrived yet.
        """
        buffer = self._buffer
        if not buffer:
            return False
        kind = self._kind = buffer[0]
        limit = HEADER_SIZE_MAX
        if kind == _COMPRESS and not self._inflated:
            limit = self._limits.frame_size
            self._step = self._read_compressed
        elif kind in _WHOLE_MESSAGES:
            self._step = self._read_whole_message
        elif kind in (_PUSH_PULL, _USER):
            self._step = self._read_header
        else:
            raise DecodeError("unknown-type", f"message type {kind} is not valid on a stream")
        del buffer[:1]
        self._extent.reset(limit)
        return True

    def _read_compressed(self) -> bool:
        envelope = self._take_value()
        if not envelope:
            return False
        self._inflated = True
        self._unpack(decode_compressed(b"\x09" + envelope, self._limits.decompressed_size))
        return True

    def _read_whole_message(self) -> bool:
        value = self._take_value()
        return bool(value) and self._finish(
            _WHOLE_MESSAGES[self._kind](bytes([self._kind]) + value)
        )

    def _read_header(self) -> bool:
        """Read the header of a push/pull or a user message, and check the declared sizes."""
        value = self._take_value()
        if not value:
            return False
        limits = self._limits
        fields = decode_fields(value)
        if self._kind == _USER:
            self._size = take_uint(fields, b"UserMsgLen", INT_MAX)
            _check("a user message", self._size, limits.user_message_size)
            self._step = self._read_rest
            return True
        self._join = take_bool(fields, b"Join")
        self._nodes_missing = take_uint(fields, b"Nodes", INT_MAX)
        if self._nodes_missing > limits.nodes:
            raise DecodeError(
                "too-large",
                f"the push/pull message declares {self._nodes_missing} members; the limit is "
                f"{limits.nodes}",
            )
        self._size = take_uint(fields, b"UserStateLen", INT_MAX)
        _check("the user state", self._size, limits.user_state_size)
        reserve_caches(self._nodes_missing)
        self._extent.reset(NODE_STATE_SIZE_MAX)
        self._step = self._read_nodes
        return True

    def _read_nodes(self) -> bool:
        # This loop takes linear time for any chunk size. `_read_nodes_together` leaves at most one
        # entry in the buffer, and is not called again until `Extent` has found that entry's end.
        buffer = self._buffer
        while self._nodes_missing:
            if self._bulk and not self._extent.seen and len(buffer) >= _BULK_SIZE_MIN:
                self._read_nodes_together()
            entry = self._take_value()
            if not entry:
                return False
            self._extent.reset(NODE_STATE_SIZE_MAX)
            self._nodes_missing -= 1
            self._spend(len(entry))
            self._add(entry)
        self._step = self._read_rest
        return True

    def _read_nodes_together(self) -> None:
        """Decode the buffered member entries of a push/pull message in bulk.

        The buffer is split into pieces at each `NODE_STATE_PREFIX`, the bytes with which an entry
        normally starts. The last piece stays in the buffer. Any other piece is accepted as a whole
        entry if it decodes without leftover bytes, or if it is in the codec's cache of known
        entries. A piece that exceeds the size limit is not accepted.

        Splitting fails if an entry contains the prefix, for example in its metadata. It also fails
        if an entry does not start with the prefix, for example because its fields are not in
        alphabetical order. A piece may then be part of an entry, or more than one entry. At the
        first such piece, bulk decoding stops, and `_take_value` reads the remaining entries one by
        one.
        """
        first, *pieces = bytes(self._buffer).split(NODE_STATE_PREFIX, self._nodes_missing)
        if first or not pieces:
            self._bulk = False
            return
        pieces.pop()
        read = len(pieces)
        known = decode_canonical_node_states(pieces)
        if all(known):
            self._nodes += cast("list[Node]", known)
        else:
            read = self._read_pieces(pieces, known)
        size = sum(map(len, pieces[:read])) + read * len(NODE_STATE_PREFIX)
        del self._buffer[:size]
        self._nodes_missing -= read
        self._spend(size)

    def _read_pieces(self, pieces: list[bytes], known: list[Node | None]) -> int:
        """Add the records of the leading `pieces` that are whole entries; return their number.

        `known[i]` is the already decoded record of `pieces[i]`, or None.
        """
        append = self._nodes.append
        for place, node in enumerate(known):
            if node is not None:
                append(node)
                continue
            piece = pieces[place]
            if len(piece) > _PIECE_SIZE_MAX:
                self._bulk = False
                return place
            try:
                append(decode_other_node_state(piece))
            except DecodeError as error:
                if error.reason in ("malformed", "too-large"):
                    self._bulk = False
                    return place
                self._refuse(error)
        return len(pieces)

    def _read_rest(self) -> bool:
        """Read the message's final bytes: a push/pull's user state, or a user message's payload."""
        if len(self._buffer) < self._size:
            return False
        rest = bytes(self._buffer[: self._size])
        if self._kind == _USER:
            return self._finish(UserMessage(rest))
        return self._finish(PushPull(self._join, self._nodes, rest))

    def _add(self, entry: bytes) -> None:
        try:
            self._nodes.append(decode_node_state(entry))
        except DecodeError as error:
            if error.reason == "malformed":
                raise
            self._refuse(error)

    def _refuse(self, error: DecodeError) -> None:
        self.refused += 1
        self.refusal = error.reason
        if self.refused > REFUSED_MAX:
            raise DecodeError(
                "too-many-refused",
                f"the push/pull message has more than {REFUSED_MAX} invalid member records; the "
                f"last error was {error}",
            )

    def _take_value(self) -> bytes:
        """Remove and return the next msgpack value's bytes, or `b""` if the value is incomplete."""
        size = self._extent.find(self._buffer)
        value = bytes(self._buffer[:size])
        del self._buffer[:size]
        return value

    def _unpack(self, inner: bytes) -> None:
        """Replace the buffer with `inner`, the decrypted or decompressed data to decode next."""
        self._buffer = bytearray(inner)
        self._whole = True
        self._step = self._read_kind

    def _spend(self, size: int) -> None:
        self._budget -= size
        if self._budget < 0:
            raise DecodeError(
                "too-large",
                "the stream's decompressed data exceeds the limit of "
                f"{self._limits.decompressed_size} bytes",
            )

    def _finish(self, message: StreamMessage) -> bool:
        self._message = message
        self._end()
        return False

    def _end(self) -> None:
        self._over = True
        self._buffer.clear()


def _check(what: str, size: int, limit: int) -> None:
    if size > limit:
        raise DecodeError("too-large", f"{what} has {size} bytes; the limit is {limit}")


def encode_push_pull(join: bool, nodes: Iterable[Node], user_state: bytes) -> bytes:
    """Encode the member records `nodes` and the application's state as one push/pull message."""
    return b"".join(push_pull_parts(join, nodes, user_state))


def push_pull_parts(join: bool, nodes: Iterable[Node], user_state: bytes) -> list[bytes]:
    """Return a push/pull message in parts that change independently, for a `Compressor`.

    Complexity: O(nodes), 50 ns for a record that was encoded before.
    """
    nodes = list(nodes)
    reserve_caches(len(nodes))
    entries = [node.wire_state or encode_node_state(node) for node in nodes]
    header = b"".join(
        (
            b"\x06\x83\xa4Join\xc3" if join else b"\x06\x83\xa4Join\xc2",
            b"\xa5Nodes",
            encode_uint(len(entries)),
            b"\xacUserStateLen",
            encode_uint(len(user_state)),
        )
    )
    return [header, b"".join(entries), user_state[:_STATE_HEAD_SIZE], user_state[_STATE_HEAD_SIZE:]]


def encode_user_message(payload: bytes) -> bytes:
    return b"\x08\x81\xaaUserMsgLen" + encode_uint(len(payload)) + payload


def compress_within_limits(
    parts: Sequence[bytes],
    limits: StreamLimits,
    *,
    compressor: Compressor | None,
    encryption_version: int | None,
) -> tuple[bytes, bool]:
    """Return a message, compressed if possible, and whether the resulting frame is within `limits`.

    LZW expands random data. The message stays uncompressed if it looks random, or if only the
    uncompressed frame is within the limits; receivers accept both forms.

    Args:
        parts: The message, including its type byte. Only a message in several parts, which is a
            push/pull, passes through `compressor`.
        limits: The limits that the receiver is assumed to have.
        compressor: None if compression is disabled.
        encryption_version: The version with which the result will be encrypted, or None if
            encryption is off.
    """

    def fits(frame: bytes) -> bool:
        if encryption_version is None:
            return len(frame) - 1 <= limits.frame_size  # the limit excludes the type byte
        return sealed_size(len(frame), encryption_version) <= limits.frame_size

    message = b"".join(parts)
    plain_fits = encryption_version is None or fits(message)
    may_decompress = len(message) <= limits.decompressed_size
    if compressor is None or (plain_fits and not may_decompress):
        return message, plain_fits
    if plain_fits and len(parts) == 1 and looks_random(message):
        return message, True
    if len(parts) > 1 and len(message) >= REUSE_SIZE_MIN:
        compressed = wrap_compressed(compressor.compress(parts))
        if len(compressed) >= len(message):
            return message, plain_fits
        if not fits(compressed):  # One pass over the whole message may give a smaller result.
            compressed = encode_compressed(message)
    else:
        compressed = encode_compressed(message)
    if may_decompress and fits(compressed):
        return compressed, True
    return (message, True) if plain_fits else (compressed, False)


def seal_stream(
    message: bytes,
    *,
    label: bytes,
    keyring: Keyring | None,
    verify_outgoing: bool,
    encryption_version: int,
    compression: bool,
    entropy: Callable[[int], bytes],
    reply: bool,
) -> bytes:
    """Return the bytes to send on a stream: `message`, compressed and encrypted as requested.

    As in HashiCorp's memberlist, the message is compressed even if the result is longer. A `reply`,
    on a stream that the peer opened, has no label header.
    """
    if compression:
        message = encode_compressed(message)
    if keyring and verify_outgoing:
        size = sealed_size(len(message), encryption_version)
        header = b"\x0a" + size.to_bytes(4, "big")
        nonce = entropy(NONCE_SIZE)
        message = header + keyring.seal(message, header + label, nonce, encryption_version)
    return message if reply else label_header(label) + message
