"""Terminal output: tables that fit the terminal's width, and progress reports."""

from __future__ import annotations

import os
import re
import sys
import time
from collections.abc import Sequence
from itertools import zip_longest

#: Spaces between two columns of a table.
GAP = 2

#: The minimum width to which a column is wrapped.
NARROWEST = 8

#: The delay in seconds before the first progress line (`PROGRESS_DELAY`), and the minimum seconds
#: between progress lines if standard error is not a terminal (`REPEAT`).
PROGRESS_DELAY, REPEAT = 2.0, 5.0

#: Matches the cells that are right-aligned: a number with an optional unit.
_AMOUNT = re.compile(r"-?[\d.,]+(%| ?[a-zA-Z]{1,2})?")


def terminal_width() -> int | None:
    """Return the width of the terminal; None if the output is not a terminal.

    If the output is not a terminal, `COLUMNS` is ignored. Another program may be parsing the
    output, so the layout of a table must not depend on that variable.
    """
    return columns() if sys.stdout.isatty() else None


def columns() -> int:
    """Return the output width: `$COLUMNS` if valid, else the terminal's width, else 80.

    `shutil.get_terminal_size` does the same, but `shutil` is slow to import.
    """
    given = os.environ.get("COLUMNS", "")
    if given.isdecimal() and int(given):
        return int(given)
    try:
        return os.get_terminal_size(sys.stdout.fileno()).columns or 80
    except (OSError, ValueError):  # standard output is not a terminal, or is closed
        return 80


def width(text: str) -> int:
    """Return the number of columns that a string occupies in a terminal.

    >>> width("abc"), width("日本")
    (3, 4)
    """
    if text.isascii():
        return len(text)
    import unicodedata  # noqa: PLC0415 - few strings need it

    wide = sum(unicodedata.east_asian_width(char) in "WF" for char in text)
    return len(text) + wide - sum(unicodedata.combining(char) > 0 for char in text)


def mebibytes(size: int) -> str:
    return f"{size / (1 << 20):.1f} MiB"


def table(heads: Sequence[str], rows: Sequence[Sequence[object]], room: int | None = None) -> str:
    """Return a table with column headings; columns that contain only numbers are right-aligned.

    If the table is wider than `room` terminal columns, it is transposed. If the transposed table
    would also be too wide, the widest columns of the original table are wrapped instead.

    >>> print(table(("name", "age"), [("ann", 7), ("bo", 41)]))
    name  age
    ----  ---
    ann     7
    bo     41
    """
    cells = [tuple(map(str, row)) for row in (heads, *rows)]
    right = [all(map(_AMOUNT.fullmatch, column)) for column in zip(*cells[1:], strict=True)]
    right = right or [False] * len(heads)
    widths = _widths(cells)
    if room is not None and _total(widths) > room:
        turned = list(zip(*cells, strict=True))
        if _total(_widths(turned)) <= room:
            cells, widths, right = turned, _widths(turned), [False, *[True] * len(rows)]
        else:
            widths = _folded(widths, room)
    first, *others = (_lines(row, widths, right) for row in cells)
    rule = (" " * GAP).join("-" * size for size in widths)
    return "\n".join([*first, rule, *(line for lines in others for line in lines)])


def _widths(rows: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(width, column)) for column in zip(*rows, strict=True)]


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + GAP * (len(widths) - 1)


def _folded(widths: Sequence[int], room: int) -> list[int]:
    """Return column widths for a table that is at most `room` characters wide, if possible.

    The widest columns are narrowed first, but not below `NARROWEST` characters.
    """
    widths = list(widths)
    while _total(widths) > room and (widest := max(widths)) > NARROWEST:
        widths[widths.index(widest)] -= 1
    return widths


def _lines(cells: Sequence[str], widths: Sequence[int], right: Sequence[bool]) -> list[str]:
    """Format one table row, wrapped onto as many lines as its longest cell needs."""
    folded = [_fold(cell, size) for cell, size in zip(cells, widths, strict=True)]
    lines = []
    for parts in zip_longest(*folded, fillvalue=""):
        padded = []
        for part, size, is_right in zip(parts, widths, right, strict=True):
            space = " " * (size - width(part))
            padded.append(space + part if is_right else part + space)
        lines.append((" " * GAP).join(padded).rstrip())
    return lines


def _fold(text: str, size: int) -> list[str]:
    """Wrap a string into lines of at most `size` columns, broken between words if possible."""
    if width(text) <= size:
        return [text]
    import textwrap  # noqa: PLC0415 - few tables are folded

    # Some non-ASCII characters are two columns wide, so assume that all characters are.
    return textwrap.wrap(text, size if text.isascii() else max(1, size // 2))


class Progress:
    """Prints the progress of a long operation to standard error.

    In a terminal, each update overwrites the same line. Otherwise a new line is printed at most
    every `REPEAT` seconds.
    """

    def __init__(self, what: str) -> None:
        self._what = what
        self._next = time.monotonic() + PROGRESS_DELAY
        self._written = 0

    def tell(self, state: str) -> None:
        """Print the progress message `state`, unless the rate limit suppresses the message.

        Messages are suppressed for the first `PROGRESS_DELAY` seconds. After each printed message,
        messages are suppressed for 0.1 seconds in a terminal, and for `REPEAT` seconds otherwise.
        """
        now = time.monotonic()
        if now < self._next:
            return
        line = f"{self._what}: {state}"
        if sys.stderr.isatty():
            self._next = now + 0.1
            print(f"\r{line:<{self._written}}", end="", file=sys.stderr, flush=True)
            self._written = len(line)
        else:
            self._next = now + REPEAT
            print(line, file=sys.stderr, flush=True)

    def end(self) -> None:
        """Erase the progress line from the terminal, if a progress line is shown."""
        if self._written:
            print(f"\r{'':<{self._written}}\r", end="", file=sys.stderr, flush=True)
            self._written = 0
