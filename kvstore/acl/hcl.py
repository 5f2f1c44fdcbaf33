r"""A parser for version 1 of HCL, HashiCorp's configuration language, and for JSON.

A document is a list of items. Each item is a name followed by a value (`port = 80`) or by a block
(`check { ... }`). A block may have labels (`key "web/" { ... }`). This module parses syntax only
and does not interpret names.

Within an HCL string, everything between `${` and its closing brace is kept unchanged, including
quotes and newlines, because that text is meant for another program, such as a shell. `%{` has no
special meaning.

Unlike HashiCorp's parser, this parser accepts the escape `\/`, and accepts comments in JSON. This
parser also rejects two errors that HashiCorp's parser ignores in JSON: text after the top-level
object, and a missing final brace.

This parser's error messages can become part of the result of a replicated command. That result must
be identical on all servers, even if the servers run different releases. The wording of those
messages therefore must not change.

Source: github.com/hashicorp/hcl 1.0.0, hcl/{scanner,parser,strconv}, json/parser.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, TypeAlias

from attrs import frozen

from kvstore.errors import RulesError

_SPACE: Final = re.compile(r"(?:[ \t\r\n]+|#[^\n]*|//[^\n]*|/\*(?s:.*?)\*/)*")
_UNIVERSAL_SPACE: Final = re.compile(r"(?:[ \t\r\n\ufeff]+|(?:#|//)[^\r\n]*|/\*(?s:.*?)\*/)*")
_LONE_CR: Final = re.compile(r"\r(?!\n)")
_NAME: Final = re.compile(r"[^\W\d][\w.\-]*")
_NUMBER: Final = re.compile(
    r"-?(?:0[xX][0-9a-fA-F]+|[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?)|\.[0-9]+(?:[eE][+-]?[0-9]+)?"
)
_HEREDOC: Final = re.compile(r"<<(-?)(\w+)\r?\n")
# `(?!)` never matches. It avoids a bug in `*+` before Python 3.11.5 (python/cpython#100061).
_PLAIN: Final = re.compile(r'(?:[^"\\\n$]++|\\[^\n]|\$(?!\{)|(?!))*+')
_JSON_PLAIN: Final = re.compile(r'(?:[^"\\\n]++|\\[^\n])*+')
_BRACE: Final = re.compile(r"\\.|[{}]", re.DOTALL)
_ESCAPE: Final = re.compile(
    r"\\(?:u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}"
    r"|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|x[0-9a-fA-F]{2}|[0-7]{3}|.)",
    re.DOTALL,
)
_ESCAPES: Final = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    "\\": "\\",
    '"': '"',
    "/": "/",
}

#: Maximum length of a number in characters. No 64-bit number is longer, and parsing longer numbers
#: is slow.
_DIGITS_MAX: Final = 40


@frozen
class Item:
    """A name and its value in an HCL or JSON document.

    `offset` is the position of the name in the document, in characters.
    """

    name: str
    value: Value
    offset: int


#: A parsed value. A tuple represents an object or a block, with its items in document order.
Value: TypeAlias = "str | int | float | list[Value] | tuple[Item, ...] | None"


class Reader:
    """A parser for one HCL or JSON document.

    Args:
        text: The document. It is parsed as JSON if its first token is `{`, and as HCL otherwise.
        depth_max: The maximum nesting depth of objects and lists.
        universal: Whether a lone CR also ends a line, and a byte-order mark counts as whitespace.
            Leave it false for text from a log, which every release must parse alike.
    """

    def __init__(self, text: str, depth_max: int, *, universal: bool = False) -> None:
        self._is_universal = universal
        self._space = _UNIVERSAL_SPACE if universal else _SPACE
        self._text = text
        self._depth_max = depth_max
        self._offset = 0
        self._skip()
        self._is_json = self._at("{")

    def document(self) -> tuple[Item, ...]:
        """Parse the whole document and return its items."""
        items = self._object(1) if self._is_json else tuple(self._items(0, ""))
        if self._offset < len(self._text):
            raise self.error("text after its end")
        return items

    # The Consul server puts these syntax errors into replicated results, which must be equal on
    # servers of different releases. The wording of the messages therefore must not change.
    def error(self, what: str, offset: int | None = None) -> RulesError:
        """Return a `RulesError` with the message `what` and the line and column of `offset`.

        `offset` defaults to the reader's current position in the document.
        """
        at = self._offset if offset is None else offset
        before = self._text[:at]
        if self._is_universal:
            before = _LONE_CR.sub("\n", before).replace("\ufeff", "")
        return RulesError(what, before.count("\n") + 1, len(before) - before.rfind("\n"))

    # --- delimiters and whitespace

    def _skip(self) -> None:
        match = self._space.match(self._text, self._offset)
        assert match is not None
        self._offset = match.end()

    def _at(self, mark: str) -> bool:
        return self._text.startswith(mark, self._offset)

    def _accept(self, mark: str) -> bool:
        if not self._at(mark):
            return False
        self._offset += len(mark)
        self._skip()
        return True

    def _expect(self, mark: str) -> None:
        if not self._accept(mark):
            raise self.error(f"{mark!r} is missing")

    def _take(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        """Match `pattern` at the current offset; skip the match and any blanks and comments."""
        match = pattern.match(self._text, self._offset)
        if match is not None:
            self._offset = match.end()
            self._skip()
        return match

    # --- items

    def _items(self, depth: int, end: str) -> Iterator[Item]:
        """Yield the items before the delimiter `end`, or until the text ends if `end` is ""."""
        while self._offset < len(self._text) and not (end and self._at(end)):
            yield self._member(depth) if self._is_json else self._item(depth)
            self._accept(",")

    def _member(self, depth: int) -> Item:
        """Parse one member of a JSON object: `"name": value`."""
        offset, name = self._offset, self._string()
        self._expect(":")
        return Item(name, self._value(depth), offset)

    def _item(self, depth: int) -> Item:
        """Parse one HCL item: `name = value`, or a block `name "label" ... { ... }`.

        Each label of a block adds one level of nesting, as in `name { label { ... } }`.
        """
        offset, name = self._offset, self._name()
        labels = []
        while self._offset < len(self._text) and not self._at("=") and not self._at("{"):
            begin = self._offset
            labels.append((self._name("neither '=' nor '{' follows the name"), begin))
            self._check(depth + len(labels))
        value: Value
        if not labels and self._accept("="):
            value = self._value(depth)
        else:
            value = self._object(depth + len(labels) + 1)
        for label, at in reversed(labels):
            value = (Item(label, value, at),)
        return Item(name, value, offset)

    def _name(self, missing: str = "a name is missing") -> str:
        if self._at('"'):
            return self._string()
        match = self._take(_NAME)
        if match is None:
            raise self.error(missing)
        return match.group()

    def _object(self, depth: int) -> tuple[Item, ...]:
        self._check(depth)
        self._expect("{")
        items = tuple(self._items(depth, "}"))
        self._expect("}")
        return items

    def _check(self, depth: int) -> None:
        if depth > self._depth_max:
            raise self.error(f"more than {self._depth_max} objects within each other")

    # --- values

    def _value(self, depth: int) -> Value:
        if self._at("{"):
            return self._object(depth + 1)
        if self._at("["):
            return self._list(depth + 1)
        if self._at('"'):
            return self._string()
        if self._at("<<") and not self._is_json:
            return self._heredoc()
        return self._constant()

    def _constant(self) -> float | None:
        """Parse a number, `true` or `false`; in JSON, also parse `null`, which returns None."""
        offset = self._offset
        if (digits := self._take(_NUMBER)) is not None:
            return self._number(digits.group(), offset)
        word = self._take(_NAME)
        name = "" if word is None else word.group()
        if name not in {"true", "false"} and not (name == "null" and self._is_json):
            raise self.error("neither a text in quotes nor another value", offset)
        return None if name == "null" else name == "true"

    def _list(self, depth: int) -> list[Value]:
        self._check(depth)
        self._expect("[")
        values: list[Value] = []
        while self._accept(","):
            pass
        while not self._at("]"):
            values.append(self._value(depth))
            if not self._at("]"):
                self._expect(",")
            while self._accept(","):
                pass
        self._expect("]")
        return values

    def _number(self, digits: str, offset: int) -> float:
        plain = digits.removeprefix("-")
        base = 16 if plain[:2] in {"0x", "0X"} else 8 if plain[0] == "0" and len(plain) > 1 else 10
        try:
            if len(digits) <= _DIGITS_MAX:
                is_whole = base == 16 or plain.isdigit()
                return int(digits, base) if is_whole else float(digits)
        except ValueError:  # for example, 08 is not a valid octal number
            pass
        raise self.error(f"{digits:.40} is not a number", offset)

    def _heredoc(self) -> str:
        """Read a heredoc string, which consists of the lines between `<<NAME` and `NAME`.

        With `<<-NAME`, the indentation of the closing line is removed from all lines, provided that
        every line begins with that indentation.
        """
        offset = self._offset
        head = _HEREDOC.match(self._text, offset)
        if head is None:
            raise self.error("a name and the end of the line must follow '<<'")
        last = re.compile(rf"^([ \t]*){head[2]}$", re.MULTILINE).search(self._text, head.end())
        if last is None:
            raise self.error(f"no line {head[2]} ends the text", offset)
        self._offset = last.end()
        self._skip()
        body, indent = self._text[head.end() : last.start()], last[1]
        if not head[1]:
            return body + indent  # as HashiCorp's parser does
        lines = body.split("\n")[:-1]
        if all(line.startswith(indent) for line in lines):
            return "".join(f"{line.removeprefix(indent)}\n" for line in lines)
        return body

    def _string(self) -> str:
        begin, at = self._offset, self._offset + 1
        plain = _JSON_PLAIN if self._is_json else _PLAIN
        parts = []
        found = plain.match(self._text, at) if self._at('"') else None
        while found is not None and self._text.startswith("${", found.end()):
            end = self._end_of_braces(found.end() + 2)
            parts += [self._unescaped(found.group(), begin), self._text[found.end() : end]]
            found = plain.match(self._text, end)
        if found is None or not self._text.startswith('"', found.end()):
            raise self.error("a string is missing, or does not end in its line", begin)
        parts.append(self._unescaped(found.group(), begin))
        self._offset = found.end() + 1
        self._skip()
        return "".join(parts)

    def _end_of_braces(self, at: int) -> int:
        """Return the offset after the `${...}` whose content starts at `at`."""
        depth = 1
        for found in _BRACE.finditer(self._text, at):
            depth += {"{": 1, "}": -1}.get(found.group(), 0)
            if not depth:
                return found.end()
        return len(self._text)

    def _unescaped(self, text: str, offset: int) -> str:
        if "\\" not in text:
            return text
        return _ESCAPE.sub(lambda found: self._unescape(found.group(), offset), text)

    def _unescape(self, escape: str, offset: int) -> str:
        kind, digits = escape[1], escape[2:]
        if len(escape) == 12:
            high, low = int(escape[2:6], 16), int(escape[8:], 16)
            return chr(0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00))
        if kind in _ESCAPES:
            return _ESCAPES[kind]
        code = -1
        if digits:
            code = int(escape[1:], 8) if kind.isdigit() else int(digits, 16)
        if not 0 <= code < 0x110000 or 0xD800 <= code < 0xE000:
            raise self.error(f"the string has no such escape as {escape}", offset)
        return chr(code)
