"""The keyring, and AES-GCM encryption of packets and stream frames.

The encrypted form is a version byte, a nonce, the ciphertext and a tag. Encryption version 1 has no
padding. Encryption version 0, which protocol version 1 uses, pads the plaintext to a multiple of 16
bytes with PKCS#7. Callers supply the nonce, and pass memberlist's cluster label and any stream
frame header as associated data.

If a message of encryption version 0 declares more padding than its decrypted size, decryption
raises `DecodeError`. Go's memberlist 0.2.2 panics on such a message.

Source: memberlist `security.go`, `keyring.go`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from memberlist.errors import DecodeError, KeyringError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

NONCE_SIZE = 12
TAG_SIZE = 16
KEY_SIZES = (16, 24, 32)
_BLOCK_SIZE = 16

#: The maximum overhead of encryption in bytes, by encryption version. Received data that is shorter
#: than this overhead is rejected.
ENCRYPTION_OVERHEAD = {0: 1 + NONCE_SIZE + _BLOCK_SIZE + TAG_SIZE, 1: 1 + NONCE_SIZE + TAG_SIZE}


class Keyring:
    """The gossip encryption keys of a member.

    Any of the keys can decrypt incoming messages. The first key is the primary key, which encrypts
    outgoing messages.

    The state machine and the application share one `Keyring` object, so a key change takes effect
    with the next packet. An empty keyring means that encryption is off.

    Attributes:
        ring: Pairs of key and cipher, primary first; read-only. Key changes modify this list in
            place.
    """

    __slots__ = ("ring",)

    def __init__(self, keys: Iterable[bytes] = (), primary: bytes | None = None) -> None:
        """Install `primary` and then `keys`. Without `primary`, the first of `keys` is primary.

        Raises:
            ValueError: A key is not 16, 24 or 32 bytes.
        """
        if isinstance(keys, str | bytes) or not isinstance(keys, Iterable):
            raise TypeError(f"keys must be a list of keys, not {type(keys).__name__}")
        self.ring: list[tuple[bytes, AESGCM]] = []
        if primary is not None:
            self.add(primary)
        for key in keys:
            self.add(key)

    def __len__(self) -> int:
        return len(self.ring)

    def __bool__(self) -> bool:
        return bool(self.ring)

    def __repr__(self) -> str:
        return f"<Keyring of {len(self.ring)} keys>"

    @property
    def keys(self) -> tuple[bytes, ...]:
        """All keys, primary first."""
        return tuple(key for key, _ in self.ring)

    @property
    def primary(self) -> bytes | None:
        """The key used to encrypt, or None while encryption is off."""
        return self.ring[0][0] if self.ring else None

    def add(self, key: bytes) -> None:
        """Append a key to the keyring; nothing happens if the key is already installed.

        The first key added to an empty keyring becomes the primary key. From then on, outgoing
        messages are encrypted, unless `Config.verify_outgoing` is false.

        Raises:
            ValueError: `key` is not 16, 24 or 32 bytes.
        """
        if not isinstance(key, bytes) or len(key) not in KEY_SIZES:
            found = len(key) if isinstance(key, bytes) else type(key).__name__
            raise ValueError(
                f"an encryption key must be 16, 24 or 32 bytes, not {found}:"
                " decode a key in text form with `bytes.fromhex` or `base64.b64decode`"
            )
        if self._position(key) is None:
            self.ring.append((key, _cipher(key)))

    def use(self, key: bytes) -> None:
        """Make an installed key the primary.

        Raises:
            KeyringError: `key` isn't installed.
        """
        position = self._position(key)
        if position is None:
            raise KeyringError("the key is not in the keyring")
        self.ring.insert(0, self.ring.pop(position))

    def remove(self, key: bytes) -> None:
        """Remove a key; nothing happens if it isn't installed.

        Raises:
            KeyringError: `key` is the primary.
        """
        position = self._position(key)
        if position == 0:
            raise KeyringError("the primary key cannot be removed")
        if position is not None:
            del self.ring[position]

    def seal(self, plaintext: bytes, aad: bytes, nonce: bytes, version: int = 1) -> bytes:
        """Return `plaintext` encrypted with the primary key.

        Args:
            plaintext: Any bytes.
            aad: Associated data, which is authenticated but not encrypted. The receiver must pass
                the same bytes to `open`.
            nonce: 12 bytes that were never used with this key.
            version: The encryption version, 0 or 1. Only memberlist protocol version 1 needs
                encryption version 0.

        Raises:
            KeyringError: The ring is empty.
            ValueError: `version` or the size of `nonce` is invalid.
        """
        if not self.ring:
            raise KeyringError("the keyring is empty")
        if len(nonce) != NONCE_SIZE:
            raise ValueError(f"a nonce must have {NONCE_SIZE} bytes, not {len(nonce)}")
        if version == 1:
            return b"\x01" + nonce + self.ring[0][1].encrypt(nonce, plaintext, aad)
        if version != 0:
            raise ValueError(f"the encryption version must be 0 or 1, not {version}")
        padding = _BLOCK_SIZE - len(plaintext) % _BLOCK_SIZE
        padded = plaintext + bytes([padding]) * padding
        return b"\x00" + nonce + self.ring[0][1].encrypt(nonce, padded, aad)

    def open(self, data: bytes, aad: bytes) -> bytes:
        """Return the plaintext of `data`, which may be encrypted with any key of the keyring.

        Raises:
            DecodeError: No key decrypts `data`, or `data` is malformed, for example too short. The
                reason is always `decrypt`.
        """
        version = data[0] if data else -1
        minimum = ENCRYPTION_OVERHEAD.get(version)
        if minimum is None:
            raise DecodeError(
                "decrypt",
                "the message does not begin with encryption version 0 or 1; the sender may not "
                "be using encryption",
            )
        if len(data) < minimum:
            raise DecodeError(
                "decrypt", f"the encrypted message has {len(data)} bytes; the minimum is {minimum}"
            )
        nonce = data[1:13]
        ciphertext = data[13:]
        for _, cipher in self.ring:
            try:
                plaintext = cipher.decrypt(nonce, ciphertext, aad)
            except _invalid_tag():
                continue
            return plaintext if version else _without_padding(plaintext)
        raise DecodeError("decrypt", "no installed key decrypts the message")

    def _position(self, key: bytes) -> int | None:
        for position, (installed, _) in enumerate(self.ring):
            if installed == key:
                return position
        return None


# `cryptography` is imported only when the first key is added, because the import takes longer than
# a short CLI command takes to run.


def _cipher(key: bytes) -> AESGCM:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # noqa: PLC0415

    return AESGCM(key)


def _invalid_tag() -> type[Exception]:
    from cryptography.exceptions import InvalidTag  # noqa: PLC0415

    return InvalidTag


def sealed_size(size: int, version: int) -> int:
    """Return the encrypted size of `size` bytes of plaintext."""
    padding = 0 if version else _BLOCK_SIZE - size % _BLOCK_SIZE
    return ENCRYPTION_OVERHEAD[1] + size + padding


def _without_padding(plaintext: bytes) -> bytes:
    """Remove the padding. The last byte gives its size; the other padding bytes are not checked.

    `plaintext` is never empty, because a message of encryption version 0 has at least one 16-byte
    block.
    """
    padding = plaintext[-1]
    if padding > len(plaintext):
        raise DecodeError("decrypt", "the padding is longer than the decrypted message")
    return plaintext[: len(plaintext) - padding]
