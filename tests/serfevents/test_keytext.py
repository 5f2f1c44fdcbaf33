"""Base64 encoding of keys, compared with the standard library."""

import base64

import pytest
from hypothesis import given
from hypothesis import strategies as st

from serfevents.keytext import decode_key, encode_key


@given(st.binary(max_size=40))
def test_keys_are_encoded_as_standard_base64(key: bytes) -> None:
    text = encode_key(key)

    assert text == base64.b64encode(key).decode()
    assert decode_key(text) == key


@pytest.mark.parametrize("text", ["a", "ab", "abc", "ab=c", "a===", "!aaa", "====", "AB==", "AAB="])
def test_invalid_base64_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="not valid base64"):
        decode_key(text)
