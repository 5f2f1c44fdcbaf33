"""The short commands of `shoal kv`, if the store answers at once."""

from __future__ import annotations

import argparse
from typing import Final

from kvstore.codec.plain_messages import (
    decode_delete,
    decode_get,
    decode_put,
    decode_range,
    encode_delete,
    encode_delete_range,
    encode_get,
    encode_put,
    encode_range,
)
from kvstore.errors import DecodeError
from shoal.command.direct import Unusual, change_at_once, read_at_once
from shoal.command.kv_answers import print_deleted, print_entries, print_revision, print_value
from shoal.durations import milliseconds

#: Bytes of keys and values that a listing may have.
PAGE_BYTES: Final = 1 << 19


def run_at_once(name: str, options: argparse.Namespace) -> int | None:
    """Run a command and return its exit code, or None if it has to be done in the long way.

    That way goes on with the change that `options.begun` has then, if there is one.
    """
    try:
        return _COMMANDS[name](options)
    except Unusual as error:
        options.begun = error.begun
    except DecodeError:  # a refusal, which the long way explains
        pass
    return None


def get(options: argparse.Namespace) -> int:
    """Print a value, or a table of several keys."""
    if options.prefix:
        question = encode_range(options.name, PAGE_BYTES)
        answer = read_at_once(options.at, options.key, question, stale=options.stale)
        return print_entries(decode_range(answer))
    answer = read_at_once(options.at, options.key, encode_get(options.name), stale=options.stale)
    return print_value(options.name, decode_get(answer))


def put(options: argparse.Namespace) -> int:
    """Write a key."""
    ttl = None if options.ttl is None else milliseconds("ttl", options.ttl)
    revision = options.if_revision
    request = encode_put(options.name, options.value, revision, ttl, force=revision is not None)
    return print_revision(decode_put(change_at_once(options.at, options.key, request)))


def delete(options: argparse.Namespace) -> int:
    """Delete one key or many."""
    if options.prefix:
        request = encode_delete_range(options.name)
    else:
        request = encode_delete(options.name, options.if_revision)
    return print_deleted(decode_delete(change_at_once(options.at, options.key, request)))


_COMMANDS = {"get": get, "put": put, "delete": delete}
