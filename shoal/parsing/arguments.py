"""Validates encryption keys, counts and request timeouts that are passed to the public API."""

from __future__ import annotations

from shoal.parsing.text import parse_key


def read_key(key: str | bytes | None) -> bytes | None:
    """Validate an encryption key, given as bytes or as a base64 string, and return its bytes.

    Return None if `key` is None.
    """
    if key is None:
        return None
    if not isinstance(key, (str, bytes)):
        raise TypeError(f"key must be bytes, or a base64 string, not {type(key).__name__}")
    return parse_key(key)


def check_count(argument: str, count: int, least: int) -> int:
    if type(count) is not int:
        raise TypeError(f"{argument} must be a whole number, not {count!r}")
    if count < least:
        raise ValueError(f"{argument} must be {least} or more, not {count}")
    return count


def check_request_timeout(seconds: float) -> float:
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(f"timeout must be a number of seconds, not {seconds!r}")
    if not seconds > 0:
        raise ValueError(f"timeout must be more than 0 seconds, not {seconds}")
    return seconds
