"""Standard base64 encoding of gossip encryption keys, as in Serf's responses and keyring files."""

from __future__ import annotations

from binascii import a2b_base64, b2a_base64
from contextlib import suppress


def encode_key(key: bytes) -> str:
    """Encode a gossip encryption key as base64.

    >>> encode_key(b"0123456789abcdef")
    'MDEyMzQ1Njc4OWFiY2RlZg=='
    """
    return b2a_base64(key, newline=False).decode()


def decode_key(text: str) -> bytes:
    """Decode a gossip encryption key from base64.

    Raises:
        ValueError: `text` is not base64.

    >>> decode_key("MDEyMzQ1Njc4OWFiY2RlZg==")
    b'0123456789abcdef'
    """
    with suppress(ValueError):
        key = a2b_base64(text)
        if encode_key(key) == text:  # The decoder ignores stray characters and padding bits.
            return key
    raise ValueError("the key is not valid base64")
