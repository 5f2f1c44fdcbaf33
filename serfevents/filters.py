"""Query filters, which select members by name or by a regular expression on a tag.

A query selects a member only if the member matches all of the query's filters.

This module matches filters against members, and keeps a bounded cache of compiled filters. The
cache does not affect any result, because its keys are the complete encoded filters. The module does
not send or receive queries.

Source: serf/query.go shouldProcessQuery.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final, TypeAlias

from serfevents.errors import DecodeError, InvalidExpression
from serfevents.expressions.program import SIZE_MAX
from serfevents.expressions.tag_expressions import check_steps, compile_expression
from serfevents.wire.codec import decode_filter, encode_filter
from serfevents.wire.messages import NodeFilter, TagFilter

#: The maximum encoded size of a cached filter, in bytes. Larger filters are compiled each time.
MEMO_SIZE_MAX: Final = 4096

#: The maximum total number of instructions in all compiled regular expressions of one query. The
#: total is limited because a query can hold a hundred filters, and every member may have to run all
#: of them. The value equals the limit for one expression.
INSTRUCTIONS_MAX: Final = SIZE_MAX

#: A function that returns whether a query selects a member, given the member's name and tags. The
#: function raises `InvalidExpression` if matching all of the query's regular expressions takes more
#: than `STEPS_MAX` search steps in total.
Matcher: TypeAlias = Callable[[str, Mapping[str, str]], bool]

#: Like `Matcher`, but for one filter. The function also returns the number of regular expression
#: search steps that it took.
_Filter: TypeAlias = Callable[[str, Mapping[str, str]], tuple[bool, int]]


def encode_filters(nodes: Iterable[str], tags: Mapping[str, str]) -> tuple[bytes, ...]:
    """Return the encoded filters of a query.

    Raises:
        InvalidExpression: An expression for a tag is invalid, or the expressions are too large in
            total.
    """
    nodes = tuple(nodes)
    filters = [encode_filter(NodeFilter(nodes))] if nodes else []
    filters += [encode_filter(TagFilter(tag, text)) for tag, text in tags.items()]
    _check_size(compile_expression(text).size for text in tags.values())
    return tuple(filters)


def compile_filters(filters: Iterable[bytes]) -> Matcher:
    """Return a predicate that tests whether a query selects a member.

    After `DecodeError` or `InvalidExpression`, the caller must treat the query as selecting no
    member.
    """
    compiled: list[_Filter] = []

    def sizes() -> Iterator[int]:
        for blob in filters:
            filter_, size = _compile(blob) if len(blob) <= MEMO_SIZE_MAX else _compile_anew(blob)
            compiled.append(filter_)
            yield size

    _check_size(sizes())

    def matches(name: str, tags: Mapping[str, str]) -> bool:
        total = 0
        for filter_ in compiled:
            selected, steps = filter_(name, tags)
            total += steps
            check_steps(total)
            if not selected:
                return False
        return True

    return matches


def matches(filters: Iterable[bytes], name: str, tags: Mapping[str, str]) -> bool:
    """Return whether the member with `name` and `tags` passes a query's filters.

    Return False if a filter is malformed.

    >>> web = encode_filters((), {"role": "^web"})
    >>> matches(web, "a", {"role": "web-1"}), matches(web, "b", {}), matches((b"",), "a", {})
    (True, False, False)
    """
    try:
        return compile_filters(filters)(name, tags)
    except (DecodeError, InvalidExpression):
        return False


def _check_size(sizes: Iterable[int]) -> None:
    """Raise `InvalidExpression` if a query's compiled tag expressions are too large in total."""
    room = INSTRUCTIONS_MAX
    for size in sizes:
        room -= size
        if room < 0:
            raise InvalidExpression(
                "too-large",
                f"the query's tag expressions compile to more than {INSTRUCTIONS_MAX} "
                "instructions in total",
            )


def _compile_anew(blob: bytes) -> tuple[_Filter, int]:
    """Compile one encoded query filter; return its match function and its size."""
    decoded = decode_filter(blob)
    if isinstance(decoded, NodeFilter):
        names = frozenset(decoded.names)

        def named(name: str, _: Mapping[str, str]) -> tuple[bool, int]:
            return name in names, 0

        return named, 0
    tag, expression = decoded.tag, compile_expression(decoded.expression)

    def tagged(_: str, tags: Mapping[str, str]) -> tuple[bool, int]:
        # A missing tag is treated as an empty string, which an expression may match.
        return expression.outcome(tags.get(tag, ""))

    return tagged, expression.size


_compile = lru_cache(maxsize=128)(_compile_anew)
