"""The language of `?filter=`: expressions over the fields of a response.

    expr  := expr "or" expr | expr "and" expr | "not" expr | "(" expr ")" | match
    match := SEL ("==" | "!=") VALUE | VALUE ["not"] "in" SEL | SEL ["not"] "contains" VALUE
           | SEL "is" ["not"] "empty" | SEL ["not"] "matches" VALUE
    SEL   := NAME ("." NAME | "[" STRING "]")*

SEL is a selector: the path to a field, such as `Service.Port`. The `Fields` type describes the
fields that a selector can name. If a selector passes through a list of records, the comparison is
true if it is true for any record in the list. If a selector names a key that a map lacks,
comparisons with `==`, `in`, `contains` and `is not empty` are false, and comparisons with all other
operators are true.

Source: hashicorp/go-bexpr.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, TypeAlias, TypeVar

from shoal.runtime.servers.consul.rules.expressions import BadExpression, compile_expression

TEXT: Final = "text"
NUMBER: Final = "number"
FLAG: Final = "flag"

#: A field's type: `TEXT`, `NUMBER`, `FLAG`, a map with arbitrary keys (`{"*": TEXT}`), a record
#: (`{"Port": NUMBER}`), or a list (`[TEXT]`).
Fields: TypeAlias = "str | Mapping[str, Fields] | list[Fields]"

Test: TypeAlias = Callable[[Any], bool]
#: A part of a selector: a name, and whether it is the key of a map.
_Step: TypeAlias = tuple[str, bool]
T = TypeVar("T")

#: The maximum nesting depth of parentheses and `not`.
_DEPTH_MAX: Final = 100

_TOKEN: Final = re.compile(
    r"""[ \t\r\n]*(?:
        (?P<string>"(?:[^"\\]|\\.)*"|`[^`]*`)
      | (?P<number>-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?![A-Za-z0-9_]))
      | (?P<word>[A-Za-z][A-Za-z0-9_/]*)
      | (?P<mark>==|!=|[().\[\]])
    )""",
    re.VERBOSE,
)

#: The names of the operators in the errors of go-bexpr.
_NAMES: Final = {
    "==": "Equal",
    "!=": "Not Equal",
    "in": "In",
    "not in": "Not In",
    "is empty": "Is Empty",
    "is not empty": "Is Not Empty",
    "matches": "Matches",
    "not matches": "Not Matches",
}
_FALSE_WITHOUT_KEY: Final = ("==", "in", "is not empty")

#: The strings that Go's `strconv.ParseBool` accepts, with their values.
GO_BOOLEANS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "True", "TRUE"), True),
    **dict.fromkeys(("0", "f", "F", "false", "False", "FALSE"), False),
}


class FilterError(ValueError):
    """A filter expression is invalid, names an unknown field, or does not suit a field's type."""


def compile_filter(expression: str, fields: Fields) -> Test:
    """Compile an expression into a predicate.

    Raises:
        FilterError: `expression` is invalid, names a field that is not in `fields`, or uses an
            operator or value that does not suit the field's type.

    >>> test = compile_filter('Port == 80 and "a" in Tags', {"Port": NUMBER, "Tags": [TEXT]})
    >>> test({"Port": 80, "Tags": ["a"]}), test({"Port": 80, "Tags": None})
    (True, False)
    """
    parser = _Parser(expression, fields)
    test = parser.either(0)
    parser.end()
    return test


def select(expression: str, fields: Fields, values: Iterable[T]) -> list[T]:
    """Return the values that match an expression; an empty expression matches all values."""
    if not expression:
        return list(values)
    return list(filter(compile_filter(expression, fields), values))


class _Parser:
    """A recursive descent parser that compiles a filter expression into a predicate."""

    def __init__(self, text: str, fields: Fields) -> None:
        self._fields = fields
        self._text = text
        self._tokens: list[tuple[str, str, int]] = []
        at, end = 0, len(text.rstrip(" \t\r\n"))
        while at < end:
            found = _TOKEN.match(text, at)
            if found is None:
                self._tokens.append(("wrong", text[at:].lstrip()[:1], at))
                break
            kind = found.lastgroup or ""
            self._tokens.append((kind, found[kind], found.start(kind)))
            at = found.end()
        self._next = 0

    def either(self, depth: int) -> Test:
        """Parse one or more filter expressions that are separated by the keyword `or`."""
        tests = [self._both(depth)]
        while self._take("or"):
            tests.append(self._both(depth))
        return tests[0] if len(tests) == 1 else lambda value: any(test(value) for test in tests)

    def end(self) -> None:
        """Reject any text after the expression."""
        if self._next < len(self._tokens):
            raise self._error()

    def _both(self, depth: int) -> Test:
        tests = [self._one(depth)]
        while self._take("and"):
            tests.append(self._one(depth))
        return tests[0] if len(tests) == 1 else lambda value: all(test(value) for test in tests)

    def _one(self, depth: int) -> Test:
        if depth > _DEPTH_MAX:
            raise FilterError("the expression is nested too deeply")
        if self._take("not"):
            test = self._one(depth + 1)
            return lambda value: not test(value)
        if self._take("("):
            test = self.either(depth + 1)
            if not self._take(")"):
                raise self._error()
            return test
        return self._match()

    def _match(self) -> Test:
        start = self._next
        kind, text, _ = self._peek()
        if kind in {"word", "string", "number"}:
            # A word is a value if `in` follows it. Otherwise the word is a selector.
            self._next += 1
            is_negated = self._take("not")
            if self._take("in"):
                return self._test("not in" if is_negated else "in", self._selector(), _value(text))
            self._next = start
        selector = self._selector()
        return self._test(*self._operator(selector))

    def _operator(self, selector: list[str]) -> tuple[str, list[str], str]:
        """Read the operator and the value after a selector."""
        for operator in ("==", "!="):
            if self._take(operator):
                return operator, selector, self._value()
        if self._take("is"):
            operator = "is not empty" if self._take("not") else "is empty"
            if self._take("empty"):
                return operator, selector, ""
            raise self._error()
        negation = "not " if self._take("not") else ""
        if self._take("contains"):
            return f"{negation}in", selector, self._value()
        if self._take("matches"):
            return f"{negation}matches", selector, self._value()
        raise self._error()

    def _selector(self) -> list[str]:
        kind, text, _ = self._peek()
        if kind != "word":
            raise self._error()
        self._next += 1
        names = [text]
        while True:
            if self._take("."):
                kind, text, _ = self._peek()
                if kind != "word":
                    raise self._error()
                names.append(text)
                self._next += 1
            elif self._take("["):
                kind, text, _ = self._peek()
                if kind != "string":
                    raise self._error()
                names.append(_value(text))
                self._next += 1
                if not self._take("]"):
                    raise self._error()
            else:
                return names

    def _value(self) -> str:
        kind, text, _ = self._peek()
        if kind not in {"word", "string", "number"}:
            raise self._error()
        self._next += 1
        return _value(text)

    def _peek(self) -> tuple[str, str, int]:
        if self._next < len(self._tokens):
            return self._tokens[self._next]
        return "end", "", len(self._text)

    def _take(self, text: str) -> bool:
        kind, found, _ = self._peek()
        if kind not in {"word", "mark"} or found != text:
            return False
        self._next += 1
        return True

    def _error(self) -> FilterError:
        at = self._peek()[2]
        return FilterError(f"1:{at + 1} ({at}): no match found")

    def _test(self, operator: str, selector: list[str], value: str) -> Test:
        """Return a predicate that uses `operator` to compare the field `selector` with `value`."""
        name = ".".join(selector)
        kind, steps = _resolve(self._fields, selector)
        if operator not in _operators(kind):
            raise FilterError(f'Invalid match operator "{_NAMES[operator]}" for selector "{name}"')
        test = _comparison(operator, kind, value, name)
        return lambda record: _walk(record, steps, test, operator)


def _value(text: str) -> str:
    if text.startswith("`"):
        return text[1:-1]
    if text.startswith('"'):
        try:
            return str(json.loads(text))
        except ValueError:
            return text[1:-1]
    return text


def _resolve(fields: Fields, selector: list[str]) -> tuple[Fields, list[_Step]]:
    """Return the type of the field that a selector names, and the path to that field."""
    kind = fields
    steps = []
    for place, name in enumerate(selector, 1):
        inner = kind[0] if isinstance(kind, list) else kind
        if not isinstance(inner, Mapping) or (name not in inner and "*" not in inner):
            raise FilterError(f'Selector "{".".join(selector[:place])}" is not valid')
        steps.append((name, name not in inner))
        kind = inner[name] if name in inner else inner["*"]
    return kind, steps


def _operators(kind: Fields) -> tuple[str, ...]:
    if kind == TEXT:
        return ("==", "!=", "in", "not in", "matches", "not matches")
    if isinstance(kind, str):
        return ("==", "!=")
    if isinstance(kind, list) and not isinstance(kind[0], str):
        return ("is empty", "is not empty")
    if isinstance(kind, list) or "*" in kind:
        return ("in", "not in", "is empty", "is not empty")
    return ()


def _comparison(operator: str, kind: Fields, value: str, name: str) -> Test:
    """Return a predicate that applies `operator` to a field's value and the literal `value`."""
    if operator.endswith("empty"):
        wants_empty = operator == "is empty"
        return lambda found: (not found) == wants_empty
    if operator.endswith("matches"):
        try:
            pattern = compile_expression(value)
        except BadExpression as error:
            raise FilterError(f"Failed to compile regular expression: {error}") from None
        wants_match = operator == "matches"
        return lambda found: (pattern.search(found or "") is not None) == wants_match
    if operator.endswith("in"):
        wants_in = operator == "in"
        return lambda found: (value in (found or ())) == wants_in
    wanted = _coerce(kind, value, name)
    wants_equal = operator == "=="
    return lambda found: ((found or type(wanted)()) == wanted) == wants_equal


def _coerce(kind: Fields, value: str, name: str) -> str | int | bool:
    reason = f'Failed to coerce value "{value}" for selector "{name}": strconv'
    if kind == NUMBER:
        if not re.fullmatch(r"[-+]?[0-9]+", value):
            raise FilterError(f'{reason}.ParseInt: parsing "{value}": invalid syntax')
        if len(value) > 40 or not -(2**63) <= int(value) < 2**63:
            raise FilterError(f'{reason}.ParseInt: parsing "{value}": value out of range')
        return int(value)
    if kind == FLAG:
        if value not in GO_BOOLEANS:
            raise FilterError(f'{reason}.ParseBool: parsing "{value}": invalid syntax')
        return GO_BOOLEANS[value]
    return value


def _walk(value: Any, steps: list[_Step], test: Test, operator: str) -> bool:
    """Follow the selector `steps` into `value`, and apply `test` to the field found there."""
    for place, (name, is_key) in enumerate(steps):
        if isinstance(value, list):
            return any(_walk(item, steps[place:], test, operator) for item in value)
        if is_key and (value is None or name not in value):
            return operator not in _FALSE_WITHOUT_KEY
        # A missing record field is treated as empty. A missing map key was handled above.
        value = None if value is None else value.get(name)
    return test(value)
