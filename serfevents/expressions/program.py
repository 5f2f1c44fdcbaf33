"""The compiled form of regular expressions, and functions that combine compiled subexpressions.

A compiled expression is called a program, and is a list of instructions. Jumps are relative, so the
instructions of a repeated subexpression can be copied unchanged. A program only decides whether an
expression matches: lazy and greedy repeats compile to the same instructions, and groups are not
captured. This module enforces the size limits, and does no parsing or matching.

Source: Thompson, "Regular Expression Search Algorithm" (1968); Russ Cox, "Regular Expression
Matching: the Virtual Machine Approach" (2009); RE2's and Go's limits on repeats and nesting.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntFlag
from typing import Final, TypeAlias

from attrs import frozen

from serfevents.errors import InvalidExpression
from serfevents.expressions.character_sets import CharacterSet

# Two limits of RE2 and Go: the number of copies of a subexpression that nested counted repeats such
# as `(a{2}){3}` may produce, and the nesting depth.
COPIES_MAX: Final = 1000
HEIGHT_MAX: Final = 1000

# The maximum number of instructions in one program. Each instruction costs one search step. Any
# counted repeat of one character that RE2 allows fits in this limit. Deviation: RE2 allows a third
# of a million instructions and Go about three million. A hostile expression of a hundred bytes can
# reach those larger limits.
SIZE_MAX: Final = 4096


class Assertion(IntFlag):
    """A zero-width condition on the position between two characters."""

    TEXT_BEGINS = 1
    TEXT_ENDS = 2
    LINE_BEGINS = 4
    LINE_ENDS = 8
    WORD_BOUNDARY = 16
    NO_WORD_BOUNDARY = 32


@frozen
class Split:
    """An instruction that forks the match into two alternatives.

    One alternative continues with the next instruction, and the other jumps by `offset`.
    """

    offset: int


@frozen
class Jump:
    """An instruction that jumps by `offset` instructions; a negative offset jumps backwards."""

    offset: int


# Only a character set consumes a character. A search matches when it passes the last instruction.
Instruction: TypeAlias = CharacterSet | Assertion | Split | Jump


@frozen
class Fragment:
    """A compiled subexpression.

    Execution starts at the fragment's first instruction, and continues after its last instruction.

    Attributes:
        copies: The number of copies that nested `{n}` repetitions make of the innermost
            subexpression; >= 1. For example, `(a{2}){3}` expands to 6 copies of `a`.
        height: The nesting depth of operators; >= 1.
    """

    instructions: Sequence[Instruction] = ()
    copies: int = 1
    height: int = 1


def concatenated(fragments: Sequence[Fragment]) -> Fragment:
    """Return a compiled subexpression that matches each of `fragments` in sequence."""
    if len(fragments) == 1:
        return fragments[0]
    instructions = [each for fragment in fragments for each in fragment.instructions]
    return _over(fragments, instructions)


def alternated(fragments: Sequence[Fragment]) -> Fragment:
    """Combine compiled regular expressions into one that matches any of them, like `a|b|c`."""
    if len(fragments) == 1:
        return fragments[0]
    size = sum(len(each.instructions) + 2 for each in fragments) - 2
    _check_size(size)
    instructions: list[Instruction] = []
    for fragment in fragments[:-1]:
        instructions.append(Split(len(fragment.instructions) + 2))
        instructions += fragment.instructions
        instructions.append(Jump(size - len(instructions)))
    instructions += fragments[-1].instructions
    return _over(fragments, instructions)


def captured(fragment: Fragment) -> Fragment:
    """Return the fragment for a capturing group around `fragment`."""
    return _over([fragment], fragment.instructions)


def repeated(fragment: Fragment, least: int, most: int | None, *, counted: bool) -> Fragment:
    """Compile a repetition that matches `fragment` from `least` to `most` times.

    A `most` of None means no upper limit. `COPIES_MAX` limits only a `counted` repetition, which
    was written with braces, such as `{2,3}`.
    """
    copies = fragment.copies
    if counted:
        times = least if most is None else most
        copies = 1 if most == 0 else copies * max(1, times)
        if times >= 2 and copies > COPIES_MAX:
            raise InvalidExpression(
                "invalid-repeat-size",
                f"the expression repeats a subexpression {copies} times; the limit is {COPIES_MAX}",
            )
    body = fragment.instructions
    size = len(body) * max(least, 1) + 2 if most is None else (len(body) + 1) * most - least
    _check_size(size)
    if most is None and least == 0:
        instructions = [Split(len(body) + 2), *body, Jump(-len(body) - 1)]
    elif most is None:
        instructions = [*list(body) * least, Split(-len(body))]
    else:
        instructions = list(body) * least
        # Each further copy is optional. The split before a copy jumps past all remaining copies, so
        # that the copies are not all active at the same time.
        for rest in range(most - least, 0, -1):
            instructions += [Split(rest * (len(body) + 1)), *body]
    return _over([fragment], instructions, copies)


def _over(
    fragments: Sequence[Fragment], instructions: Sequence[Instruction], copies: int | None = None
) -> Fragment:
    """Return a `Fragment` for `instructions`, which were built from `fragments`."""
    _check_size(len(instructions))
    height = 1 + max((each.height for each in fragments), default=0)
    if height > HEIGHT_MAX:
        raise InvalidExpression(
            "nested-too-deeply", f"the expression is nested more than {HEIGHT_MAX} levels deep"
        )
    if copies is None:
        copies = max((each.copies for each in fragments), default=1)
    return Fragment(instructions, copies, height)


def _check_size(size: int) -> None:
    if size > SIZE_MAX:
        raise InvalidExpression(
            "too-large", f"the expression compiles to more than {SIZE_MAX} instructions"
        )
