"""Parses JSON requests.

This module validates a request's values before passing the request to protobuf's JSON parser,
because that parser silently skips some invalid values.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import AsyncIterable, AsyncIterator
from typing import Any, Final

from google.protobuf import json_format

from kvstore.dialects.etcd.messages import Code, EtcdError

_BASE64: Final = re.compile(r"[A-Za-z0-9+/]*={0,2}")

#: Matches the characters that determine where a JSON object ends: braces, quotes and escape
#: sequences.
_SYNTAX: Final = re.compile(r'[{}"]|\\.?', re.DOTALL)


def parse(text: str, kind: Any) -> bytes:
    """Convert the JSON string `text` to a serialised protobuf message of the class `kind`.

    Unknown fields are ignored, as in etcd.

    Raises:
        EtcdError: The text is not a valid message.
    """
    try:
        _check(json.loads(text), kind.DESCRIPTOR)
        return bytes(
            json_format.Parse(text, kind(), ignore_unknown_fields=True).SerializeToString()
        )
    except (ValueError, RecursionError, json_format.ParseError) as error:
        raise EtcdError(Code.INVALID_ARGUMENT, str(error)) from None


def _check(value: Any, descriptor: Any) -> None:
    if not isinstance(value, dict):
        raise ValueError(f"{descriptor.name} must be a JSON object")  # noqa: TRY004 - bad input
    for name, given in value.items():
        field = descriptor.fields_by_name.get(name) or descriptor.fields_by_camelcase_name.get(name)
        if field is not None and given is not None:
            for each in given if isinstance(given, list) else [given]:
                _check_field(each, field)


def _check_field(value: Any, field: Any) -> None:
    if field.message_type is not None:
        _check(value, field.message_type)
    elif field.enum_type is not None:
        known = field.enum_type.values
        if isinstance(value, bool) or not any(value in (each.name, each.number) for each in known):
            raise ValueError(f"unknown value {value!r} for enum {field.enum_type.full_name}")
    elif field.type == field.TYPE_BYTES:
        text = value.replace("\r", "").replace("\n", "") if isinstance(value, str) else "?"
        if len(text) % 4 or not _BASE64.fullmatch(text):
            raise ValueError(f"illegal base64 data in the field {field.name}")


async def split_objects(chunks: AsyncIterable[bytes], size_max: int) -> AsyncIterator[str]:
    """Split a streamed request body into JSON objects, and yield each object once it is complete.

    Any text that remains at the end of the body is yielded last.

    Raises:
        EtcdError: An object is too large, or the body is not UTF-8.
    """
    decoder = codecs.getincrementaldecoder("utf-8-sig")()
    parts: list[str] = []
    size, depth, in_string, escape = 0, 0, False, ""
    async for chunk in chunks:
        try:
            text, start, escape = escape + decoder.decode(chunk), 0, ""
        except UnicodeDecodeError as error:
            raise EtcdError(Code.INVALID_ARGUMENT, str(error)) from None
        for match in _SYNTAX.finditer(text):
            if match[0] == "\\":  # the escape sequence continues in the next chunk
                text, escape = text[:-1], "\\"
            in_string ^= match[0] == '"'
            if not in_string and match[0] in "{}":
                depth += 1 if match[0] == "{" else -1
                if depth <= 0:
                    yield "".join((*parts, text[start : match.end()]))
                    parts, size, start = [], 0, match.end()
        parts.append(text[start:])
        if (size := size + len(parts[-1])) > size_max:
            raise EtcdError(Code.RESOURCE_EXHAUSTED, "etcdserver: request is too large")
    if rest := "".join(parts).strip():
        yield rest
