"""Parses command lines as Go programs do: `-flag value`, `-flag=value`, `--flag`."""

from __future__ import annotations

from collections.abc import Sequence
from collections.abc import Set as AbstractSet


class FlagError(Exception):
    """A command line is invalid. The error messages are copied from Go's `flag` package."""


def parse_flags(
    arguments: Sequence[str], flags: AbstractSet[str], switches: AbstractSet[str]
) -> tuple[list[tuple[str, str]], list[str]]:
    """Return the leading flags as `(name, value)` pairs, and the remaining arguments.

    Args:
        arguments: The command line.
        flags: The names of flags that need a value.
        switches: The names of boolean flags. A boolean flag has the value "true" unless it is
            written as `-flag=value`.

    Raises:
        FlagError: A flag is unknown, or lacks its value.

    >>> parse_flags(["-dev", "-node", "a", "--dc=b", "rest", "-dev"], {"node", "dc"}, {"dev"})
    ([('dev', 'true'), ('node', 'a'), ('dc', 'b')], ['rest', '-dev'])
    """
    found: list[tuple[str, str]] = []
    rest = list(arguments)
    while rest and rest[0].startswith("-") and rest[0] != "-":
        word = rest.pop(0)
        if word == "--":
            break
        name, equals, value = word.removeprefix("-").removeprefix("-").partition("=")
        if name not in flags and name not in switches:
            raise FlagError(f"flag provided but not defined: -{name}")
        if not equals and name in switches:
            value = "true"
        elif not equals:
            if not rest:
                raise FlagError(f"flag needs an argument: -{name}")
            value = rest.pop(0)
        found.append((name, value))
    return found, rest
