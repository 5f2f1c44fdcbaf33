"""Tests whether a tag's value matches the regular expression in a query's filter.

Serf filters use Go's regular expressions, which have RE2's syntax. This module implements the
search, and parser.py implements the syntax. A search follows all possible matches simultaneously
and never backtracks. The search iterates over the instructions of the compiled expression (the
program), instead of over the characters of the text. Each instruction has a bit mask of the text
positions at which a partial match has reached that instruction.

The cost of a search is counted in steps. Running one instruction, for all positions together, is
one step. Each character set also costs one step
per distinct character of the text. Only the instructions inside an unbounded repeat such as `*` run
more than once. They run again as long as the previous iteration reached new text positions. A
search that would take more than `STEPS_MAX` steps is rejected, and so is an expression whose
program would exceed `SIZE_MAX` instructions. RE2 and Go have no limit on steps, and accept much
larger programs.

An RE2 binding is not used, for three reasons: RE2 is a compiled library, it differs from Go in the
cases listed in parser.py, and it lets a single expression from a peer use megabytes of memory. The
tests compare this module with RE2.

A tag that is not UTF-8 is decoded with `surrogateescape`, and each escaped byte is read as U+FFFD,
as in Go.

Source: RE2 (wiki Syntax); Go's regexp; serf/query.go shouldProcessQuery; Baeza-Yates and Gonnet, "A
New Approach to Text Searching" (1992). That paper uses bit masks for positions in the pattern,
whereas this module uses them for positions in the text.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from heapq import heappop, heappush
from typing import Final

from serfevents.errors import InvalidExpression
from serfevents.expressions.character_sets import CharacterSet
from serfevents.expressions.parser import parse_expression
from serfevents.expressions.program import Assertion, Instruction, Jump, Split

# The maximum number of steps in one search. This many steps take about 10 ms. A typical expression
# takes at most a few thousand steps on the longest tag.
STEPS_MAX: Final = 16_384

# Number of results that an expression caches; a cluster has few distinct tag values.
REMEMBERED_MAX: Final = 256

_SURROGATES: Final = re.compile("[\ud800-\udfff]")
_WORD: Final = re.compile("[0-9A-Za-z_]")


class _Text:
    """The string being searched, with a cache of where each character set or assertion matches.

    Position `n` is just before the character at index `n`, and the last position is the end of the
    string. A set of positions is stored as a bit mask, in which bit `n` represents position `n`.

    Attributes:
        everywhere: The bit mask that contains all positions.
        steps: The work done so far to match character sets. Matching one set costs one step per
            distinct character in the string.
    """

    __slots__ = ("_characters", "_end", "_known", "everywhere", "steps")

    def __init__(self, text: str) -> None:
        self._characters: dict[str, int] = {}
        for place, character in enumerate(text):
            self._characters[character] = self._characters.get(character, 0) | 1 << place
        self._end = 1 << len(text)
        self.everywhere = 2 * self._end - 1
        self._known: dict[CharacterSet | Assertion, int] = {}
        self.steps = 0

    def allows(self, instruction: CharacterSet | Assertion) -> int:
        """Return a bit mask of the positions in the text at which `instruction` matches.

        `instruction` is a character set, or a zero-width assertion such as `^`.
        """
        places = self._known.get(instruction)
        if places is None:
            if isinstance(instruction, CharacterSet):
                places = self._accepted(instruction)
            else:
                places = self._holding(instruction)
            self._known[instruction] = places
        return places

    def _accepted(self, characters: CharacterSet) -> int:
        self.steps += len(self._characters)
        places = 0
        for character, at in self._characters.items():
            if characters.accepts(ord(character)):
                places |= at
        return places

    def _holding(self, assertion: Assertion) -> int:
        newlines = self._characters.get("\n", 0)
        match assertion:
            case Assertion.TEXT_BEGINS:
                return 1
            case Assertion.TEXT_ENDS:
                return self._end
            case Assertion.LINE_BEGINS:
                return newlines << 1 | 1
            case Assertion.LINE_ENDS:
                return newlines | self._end
        # As in RE2, only ASCII characters are word characters.
        words = sum(at for character, at in self._characters.items() if _WORD.match(character))
        boundaries = words ^ words << 1
        if assertion is Assertion.WORD_BOUNDARY:
            return boundaries
        return self.everywhere ^ boundaries


class TagExpression:
    """A compiled regular expression for a tag filter, as returned by `compile_expression`.

    Attributes:
        expression: The source text.
        size: The number of instructions that the expression compiles to.
        outcome: A cached function that searches a string. The function returns a pair: whether any
            part of the string matches, and the number of search steps. If the number of steps
            exceeds `STEPS_MAX`, the search was aborted.
    """

    __slots__ = ("_program", "expression", "outcome", "size")

    def __init__(self, expression: str, program: Sequence[Instruction]) -> None:
        self.expression = expression
        self.size = len(program)
        self._program = program
        self.outcome = lru_cache(REMEMBERED_MAX)(self._search)

    def __repr__(self) -> str:
        return f"TagExpression({self.expression!r})"

    def search(self, text: str) -> bool:
        """Return whether any part of the text matches.

        Args:
            text: A tag's value, in which surrogates represent invalid UTF-8 bytes.

        Raises:
            InvalidExpression: The search would take more than `STEPS_MAX` steps (reason
                `too-costly`).

        Complexity: O(`size`) steps, or O(`size` * len(`text`)) steps if the expression has an
        unbounded repeat such as `*`. `size` is the number of instructions in the compiled
        expression. Each literal character, and each character class such as `[0-9]`, can add one
        step per distinct character of `text`.

        >>> compile_expression("^web-[0-9]+$").search("web-12")
        True
        >>> compile_expression("(?i)EAST").search("north-west")
        False
        """
        found, steps = self.outcome(text)
        check_steps(steps)
        return found

    def _search(self, text: str) -> tuple[bool, int]:
        if not text.isascii():
            text = _SURROGATES.sub("\ufffd", text)
        places, program, size = _Text(text), self._program, self.size
        # For each instruction: the positions at which a match reached it, and the positions that
        # have not been followed yet.
        reached, new = [0] * (size + 1), [0] * (size + 1)
        new[0] = places.everywhere
        # Run the lowest instruction first, so that later ones run for many positions together.
        waiting = [0]
        steps = 0
        while waiting and steps + places.steps <= STEPS_MAX:
            at = heappop(waiting)
            if at == size:
                return True, steps + places.steps
            steps += 1
            here, new[at] = new[at], 0
            reached[at] |= here
            instruction = program[at]
            following: tuple[int, ...] = (at + 1,)
            if isinstance(instruction, CharacterSet):
                here = (here & places.allows(instruction)) << 1
            elif isinstance(instruction, Split):
                following = (at + 1, at + instruction.offset)
            elif isinstance(instruction, Jump):
                following = (at + instruction.offset,)
            else:
                here &= places.allows(instruction)
            for to in following:
                if fresh := here & ~reached[to]:
                    if not new[to]:
                        heappush(waiting, to)
                    new[to] |= fresh
        return False, steps + places.steps


def check_steps(steps: int) -> None:
    """Check that a regular expression search took at most `STEPS_MAX` steps."""
    if steps > STEPS_MAX:
        raise InvalidExpression(
            "too-costly", f"the expression needs more than {STEPS_MAX} steps to match one tag value"
        )


def compile_expression(expression: str) -> TagExpression:
    """Compile the regular expression of a query's tag filter.

    Args:
        expression: A regular expression in the syntax of RE2 and Go. Matching is not anchored.

    Raises:
        InvalidExpression: The expression is invalid, or compiles to too many instructions.
            The exception's `reason` identifies the problem.

    Complexity: O(`len(expression)` + `SIZE_MAX`) for each level of nesting in the expression, where
    `SIZE_MAX` is the maximum number of instructions.

    >>> compile_expression("(?=web)")
    Traceback (most recent call last):
    serfevents.errors.InvalidExpression: invalid-group: '(?=web)'
    """
    return TagExpression(expression, parse_expression(expression).instructions)
