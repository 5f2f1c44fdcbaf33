"""Renders a template with the data fetched so far, and lists the missing data."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from functools import partial
from inspect import isroutine
from typing import Any, Final, NoReturn

import jinja2
from attrs import fields_dict, frozen, has
from jinja2.ext import Extension
from jinja2.filters import do_items
from jinja2.lexer import TOKEN_DATA, Token, TokenStream
from jinja2.utils import missing as no_object

from shoal.runtime.servers.consul.templates.lookups import Lookup, parse_statuses

#: The placeholder for missing data. The placeholder and all its attributes render as "".
_UNKNOWN: Final = jinja2.ChainableUndefined()


class TemplateFault(Exception):
    """A template is invalid or cannot be rendered.

    For a syntax error, the message includes the line number.
    """


@frozen
class Rendered:
    """The result of rendering a template.

    Attributes:
        text: The rendered text, which is complete only if `missing` is empty.
        used: A `Lookup` for each item of Consul data, such as a KV key or a service, that the
            template requested.
        missing: The subset of `used` that is unavailable. Either the data has not been fetched yet,
            or a KV key does not exist and the template gives no default value.
    """

    text: str
    used: frozenset[Lookup]
    missing: frozenset[Lookup]


class _UnknownField(jinja2.StrictUndefined):
    """A field that no service, node or pair has, so even a condition on it is a mistake."""

    def __repr__(self) -> NoReturn:
        self._fail_with_undefined_error()


class _Absent(jinja2.ChainableUndefined):
    """An optional value, such as a key of `meta`, which a template may test but not write."""

    def __new__(cls, hint: Any = None, obj: Any = no_object, name: Any = None, **_: Any) -> Any:
        if hint or not has(kind := type(obj)):
            return super().__new__(cls)
        fields = fields_dict(kind)
        hint = f"a {kind.__name__.lower()} has no field {name!r}; use {', '.join(fields)}"
        if str(name).lower() in {each.replace("_", "") for each in fields}:
            raise jinja2.UndefinedError(hint)  # `default` would hide consul-template's spelling
        return _UnknownField(hint)

    def __contains__(self, item: object) -> bool:
        return False

    def __str__(self) -> NoReturn:
        raise jinja2.UndefinedError(
            f"{self._undefined_message}; for an optional value, use `if` or `default`"
        )

    __iter__ = __repr__ = __str__


def _reject_function(value: object) -> object:
    if isroutine(value):
        name = value.__name__
        raise TypeError(f"{name!r} is a function: call it, or write [{name!r}] for a key")
    return value


def _reject_non_json(value: object) -> NoReturn:
    str(value)  # an undefined value raises an error that names it
    raise TypeError(f"{type(value).__name__} is not JSON serializable")


class _KeepLineEndings(Extension):
    """Restores the source's line endings, which Jinja2's lexer converts to LF."""

    def preprocess(self, source: str, name: str | None, filename: str | None = None) -> str:  # noqa: ARG002
        """Record the source's line endings for `filter_stream`, and return the source unchanged."""
        self._endings = re.findall(r"\r\n|\r|\n", source)
        return source

    def filter_stream(self, stream: TokenStream) -> Iterator[Token]:
        """Yield the tokens, with the original line endings in literal text."""
        for token in stream:
            if token.type != TOKEN_DATA:
                yield token
                continue
            *lines, rest = token.value.split("\n")
            numbered = enumerate(lines, token.lineno - 1)
            text = "".join(line + self._endings[number] for number, line in numbered)
            yield token._replace(value=text + rest)


class Template:
    """A template, compiled once.

    Args:
        source: The template's text.
        name: The template's name in errors.

    Raises:
        TemplateFault: The template is invalid.
    """

    def __init__(self, source: str, name: str) -> None:
        self._name = name
        self._environment = jinja2.Environment(
            undefined=_Absent,
            finalize=_reject_function,
            extensions=[_KeepLineEndings],
            keep_trailing_newline=True,
            trim_blocks=True,
            lstrip_blocks=True,
            autoescape=False,  # noqa: S701 - configuration files, not HTML
        )
        self._environment.policies["json.dumps_function"] = partial(
            json.dumps, default=_reject_non_json
        )
        self._environment.filters |= {
            "from_json": json.loads,
            "items": lambda value: do_items(value or {}),  # Jinja2's accepts an unknown field
        }
        try:
            self._template = self._environment.from_string(source)
        except jinja2.TemplateSyntaxError as error:
            reason = f"{error.message}; templates use Jinja2 syntax, not consul-template syntax"
            raise TemplateFault(f"{name}, line {error.lineno}: {reason}") from None

    def render(self, known: Mapping[Lookup, Any], environment: Mapping[str, str]) -> Rendered:
        """Render the template.

        Args:
            known: The Consul data fetched so far. Each key is a `Lookup`, which identifies one
                query of the template, such as a key or a service.
            environment: The environment variables that the template function `env` reads.

        Raises:
            TemplateFault: Rendering fails. While the template still needs data that is not in
                `known`, errors are ignored instead.
        """
        used, missing = set[Lookup](), set[Lookup]()

        def find(kind: str, name: str = "", default: Any = None) -> Any:
            lookup = Lookup(kind, str(name))
            used.add(lookup)
            found = known.get(lookup)
            if found is None and (lookup not in known or default is None):
                missing.add(lookup)
                return _UNKNOWN
            return default if found is None else found

        def service(name: str, status: str = "passing") -> Any:
            name, at, datacenter = str(name).partition("@")
            name = f"{name}|{status}"
            parse_statuses(name.partition("|")[2])  # raises if a status is unknown
            return find("service", f"{name}{at}{datacenter}")

        functions = {
            "datacenters": lambda: find("datacenters"),
            "env": lambda name, default="": environment.get(name, default),
            "key": lambda name, default=None: find("key", name, default),
            "nodes": lambda datacenter="": find("nodes", f"@{datacenter}"),
            "service": service,
            "services": lambda datacenter="": find("services", f"@{datacenter}"),
            "tree": lambda prefix="": find("tree", prefix),
        }
        try:
            text = self._template.render(functions)
        except Exception as error:  # user-written expressions may raise any exception
            if not missing:
                raise TemplateFault(f"{self._name}: {type(error).__name__}: {error}") from error
            text = ""
        return Rendered(text, frozenset(used), frozenset(missing))
