r"""A parser for the subset of EDN (Clojure's data notation) that Jepsen histories use.

This module handles only the syntax; `kvstore.testing.jepsen` interprets the fields. The following
EDN values are converted to Python values: nil, booleans, numbers, strings, keywords (as strings
with their colon) and vectors or lists of these values (as tuples). Other values, such as exceptions
and sets, only need to be well formed, and become `OTHER`. Tags are skipped, so
`#jepsen.history.Op{...}` is read as a plain map.

A general-purpose EDN library would add a dependency, and would spend time on building collections
that the checker does not need.

Source: edn-format.org.

>>> [fields for _, fields in read_maps("{:type :ok, :value [7 nil]}")]
[{':type': ':ok', ':value': (7, None)}]
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum
from typing import Final, Literal, TypeAlias

from kvstore.errors import reduce_error

__all__ = ["OTHER", "EdnError", "Value", "read_maps", "read_values"]

#: Maximum nesting depth of collections. A Jepsen operation has about five levels, or a few more if
#: it contains a Java exception.
DEPTH_MAX: Final = 100

#: Maximum number of digits in a number: far more than 64 bits need, but still fast to parse.
_DIGITS_MAX: Final = 40


class Other(Enum):
    """A single-member enum for `OTHER`, the placeholder for EDN values that are not converted."""

    OTHER = "other"


OTHER: Final = Other.OTHER
"""The placeholder for unconverted EDN values, such as maps, sets, symbols and characters."""

Value: TypeAlias = bool | int | float | str | tuple["Value", ...] | Literal[Other.OTHER] | None

# The quantifiers are possessive, so that a long comment or unterminated string is scanned once.
_TOKEN: Final = re.compile(
    r"""(?:[\s,]++|;[^\r\n]*+)*+(?:
    (?P<text>"(?:[^"\\]|\\.)*+")
    |(?P<open>\#?\{|\(|\[)
    |(?P<close>[\])}])
    |(?P<discard>\#_)
    |(?P<tag>\#(?!\#)[^\s,()\[\]{}";]*+)
    |(?P<atom>\\.[^\s,()\[\]{}";]*+|[^\s,()\[\]{}";\\]++)
    )""",
    re.VERBOSE | re.DOTALL,
)
_BLANK: Final = re.compile(r"(?:[\s,]++|;[^\r\n]*+)*+")
_CLOSING: Final = {"{": "}", "#{": "}", "(": ")", "[": "]"}
_WORDS: Final[dict[str, Value]] = {"nil": None, "true": True, "false": False}
_INTEGER: Final = re.compile(rf"[+-]?[0-9]{{1,{_DIGITS_MAX}}}N?")
_FLOAT: Final = re.compile(
    rf"[+-]?[0-9]{{1,{_DIGITS_MAX}}}(?:\.[0-9]{{0,400}})?(?:[eE][+-]?[0-9]{{1,3}})?M?"
)
_ESCAPE: Final = re.compile(r"\\(?:u([0-9a-fA-F]{4})|([0-7]{1,3})|(.))", re.DOTALL)
_ESCAPED: Final = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}


class EdnError(ValueError):
    """The input is not EDN of the expected form.

    Attributes:
        place: The character offset of the error, such as the start of an unclosed collection.
    """

    def __init__(self, place: int, reason: str) -> None:
        super().__init__(reason)
        self.place = place

    __reduce__ = reduce_error


def read_maps(text: str) -> Iterator[tuple[int, dict[str, Value]]]:
    """Yield (character offset, fields) for each EDN map in `text`.

    The maps may be at the top level or inside one enclosing vector.

    Fields whose name is not a string or a keyword are omitted.

    Raises:
        EdnError: The text cannot be parsed, or holds something other than maps.
    """
    place = _skip_blank(text, 0)
    closing = _CLOSING[text[place]] if text[place : place + 1] in ("[", "(") else None
    place += closing is not None
    while (begin := _skip_blank(text, place)) < len(text):
        if text[begin] == closing:
            closing, place = None, begin + 1
            continue
        found = _next(text, begin)
        while found["tag"] is not None:
            found = _next(text, found.end())
        if found["discard"] is not None:
            place = _value(text, _next(text, found.end()), 1)[1]
            continue
        if found["open"] != "{":
            raise EdnError(begin, f"{_quoted(text, begin)} is not a map like {{:process 0, ...}}")
        items, place = _items(text, found, 1)
        if len(items) % 2:
            raise EdnError(begin, "a map has a key without a value")
        fields = zip(items[::2], items[1::2], strict=True)
        yield begin, {name: value for name, value in fields if isinstance(name, str)}
    if closing is not None:
        raise EdnError(len(text), f"the input ends before the closing {closing!r}")


def read_values(text: str) -> tuple[Value, ...]:
    """Return the top-level values in a string."""
    values: list[Value] = []
    place = 0
    while _skip_blank(text, place) < len(text):
        value, place = _value(text, _next(text, place), 0)
        values.append(value)
    return tuple(values)


def _skip_blank(text: str, place: int) -> int:
    """Return the offset of the next token, after whitespace, commas and comments."""
    found = _BLANK.match(text, place)
    assert found is not None
    return found.end()


def _next(text: str, place: int) -> re.Match[str]:
    """Return the first token at or after offset `place`; raise `EdnError` if there is none."""
    if (found := _TOKEN.match(text, place)) is None:
        begin = _skip_blank(text, place)
        if begin == len(text):
            raise EdnError(begin, "unexpected end of input: expected a value")
        raise EdnError(begin, f"{_quoted(text, begin)} is not closed")
    return found


def _value(text: str, found: re.Match[str], depth: int) -> tuple[Value, int]:
    """Parse the value that begins with the token `found`; return the value and its end offset."""
    while found["tag"] is not None:
        found = _next(text, found.end())
    if found["text"] is not None:
        return _ESCAPE.sub(_unescaped, found["text"][1:-1]), found.end()
    if found["atom"] is not None:
        return _atom(found["atom"]), found.end()
    if found["open"] is None:
        closing = found.lastgroup or 0
        raise EdnError(found.start(closing), f"unmatched {found[closing]!r}")
    if depth == DEPTH_MAX:
        raise EdnError(found.start("open"), f"collections are nested more than {DEPTH_MAX} deep")
    items, place = _items(text, found, depth + 1)
    return (tuple(items) if found["open"] in "[(" else OTHER), place


def _items(text: str, opened: re.Match[str], depth: int) -> tuple[list[Value], int]:
    """Parse the collection whose opening bracket is `opened`; return its values and end offset."""
    closing = _CLOSING[opened["open"]]
    items: list[Value] = []
    place = opened.end()
    while True:
        try:
            found = _next(text, place)
        except EdnError as error:
            if error.place < len(text):
                raise
            begin = opened.start("open")
            raise EdnError(begin, f"{_quoted(text, begin)} is not closed") from None
        if found["close"] == closing:
            return items, found.end()
        if found["discard"] is not None:
            place = _value(text, _next(text, found.end()), depth)[1]
            continue
        value, place = _value(text, found, depth)
        items.append(value)


def _atom(word: str) -> Value:
    """Convert an EDN nil, boolean, keyword or number to Python; return `OTHER` for other tokens."""
    if word in _WORDS:
        return _WORDS[word]
    if word.startswith(":") and len(word) > 1:
        return word
    if _INTEGER.fullmatch(word):
        return int(word.rstrip("N"))
    if _FLOAT.fullmatch(word):
        return float(word.rstrip("M"))
    return OTHER


def _unescaped(found: re.Match[str]) -> str:
    """Return the character that a matched escape sequence in a string represents."""
    if found[1] is not None:
        return chr(int(found[1], 16))
    if found[2] is not None:
        return chr(int(found[2], 8))
    return _ESCAPED.get(found[3], found[3])


def _quoted(text: str, place: int) -> str:
    """Quote up to 40 characters of one line, from the offset `place`, for an error message."""
    line = text[place : place + 40].splitlines()[0]
    return repr(line)
