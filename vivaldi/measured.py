"""Parse tables of measured round trip times, with optional node names.

The table must be a square matrix. Cells may be separated by white space, commas, semicolons or
tabs. Numbers may use a decimal point or a decimal comma. The first row and the first column may
contain node names. Ambiguous input is rejected.

For a pair of nodes that was not measured (a missing pair), the cell is empty or contains a marker
such as -1, `nan`, `inf`, `NA` or `-`.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator, Sequence
from math import isfinite, nan
from typing import Final, TypeAlias

__all__ = ["read_table"]

#: A row of round trip times. An unmeasured pair of nodes is None and not `nan`, so that two parses
#: of the same text can compare equal.
_Row: TypeAlias = list[float | None]
_Cells: TypeAlias = list[tuple[int, list[str]]]

# Matches the start of a comment line. Spreadsheet error values such as #N/A also start with `#`,
# but are not comments.
_COMMENT: Final = re.compile(
    r"%|//|#(?!(?:N/A|REF!|VALUE!|DIV/0!|NAME\?|NUM!|NULL!))", re.IGNORECASE
)
_MISSING: Final = frozenset(
    ["", "-", "--", "?", "*", "na", "n/a", "#n/a", "nan", "null", "none", "inf", "+inf", "-inf",
     "infinity", "-infinity"]
)  # fmt: skip

_QUOTED_COMMA: Final = re.compile(r'(?:^|,) *"[^",]*,[0-9]')

# Possible thousands separators, in addition to the comma or point that is not the decimal sign.
_GROUPING: Final = "' \u00a0\u2009\u202f\u2019"


def _numbers(decimal: str, other: str) -> re.Pattern[str]:
    """Return a regex for numbers with decimal sign `decimal` and thousands separator `other`."""
    grouped = f"[1-9][0-9]{{0,2}}(?:[{other}{_GROUPING}][0-9]{{3}})+"
    digits = f"(?:{grouped}|[0-9]+)"
    return re.compile(
        rf"[+-]?(?:{digits}(?:[{decimal}][0-9]*)?|[{decimal}][0-9]+)(?:[eE][+-]?[0-9]+)?"
    )


_NUMBERS: Final = {".": _numbers(".", ","), ",": _numbers(",", ".")}
_UNGROUPED: Final = {
    decimal: str.maketrans({decimal: ".", "\u2212": "-"} | dict.fromkeys(_GROUPING + other, ""))
    for decimal, other in ((".", ","), (",", "."))
}


def read_table(text: str) -> tuple[tuple[tuple[float, ...], ...], tuple[str, ...]]:
    r"""Parse a square matrix; return its rows (`nan` for missing pairs) and its node names.

    Raises:
        ValueError: `text` is not a square matrix of at least two nodes, contains values that are
            not times, or is ambiguous. For an invalid value or a row of the wrong length, the
            message includes the line number.

    >>> read_table("paris;london\n0;10,5\n10,5;-1")
    (((0.0, 10.5), (10.5, nan)), ('paris', 'london'))
    """
    if "\0" in text:
        raise ValueError("the file has zero bytes, as in UTF-16: save it as UTF-8")
    lines = [
        (number, line.strip(" \f\r\n"))
        for number, line in enumerate(re.split(r"\r\n|\r|\n", text), 1)
        if line.strip() and not _COMMENT.match(line.lstrip())
    ]
    if lines and re.fullmatch("sep=.", lines[0][1]):
        del lines[0]  # spreadsheets write this line
    if not lines:
        raise ValueError("the matrix is empty: the input contains no numbers")
    if len(lines) == 1:
        raise ValueError("the matrix has 1 row: round trips need at least two nodes")
    plain = _read_plain(lines)
    rows, labels = _read_filled(lines) if plain is None else (plain, ())
    return tuple([tuple([nan if x is None else x for x in row]) for row in rows]), labels


def _read_plain(lines: Sequence[tuple[int, str]]) -> list[_Row] | None:
    """Parse a square matrix of whitespace-separated numbers; return None for any other format."""
    rows: list[_Row] = []
    for number, line in lines:
        try:
            values = [float(cell) for cell in line.split()]
        except ValueError:
            return None
        if len(values) != len(lines):
            return None
        rows.append([_time(value, number) for value in values])
    return rows


def _time(value: float, line: int) -> float | None:
    """Return `value` if it is a valid round trip time, or None for a missing measurement.

    The values -1, NaN and infinity mark a missing measurement. Other negative values raise
    `ValueError`, whose message includes the line number `line`.
    """
    if value >= 0.0 and isfinite(value):
        return value
    if value < 0.0 and value != -1.0 and isfinite(value):
        raise ValueError(
            f"line {line}: {value:g} is not a round trip time; write -1 or nan for a missing "
            "measurement"
        )
    return None


def _read_filled(lines: Sequence[tuple[int, str]]) -> tuple[list[_Row], tuple[str, ...]]:
    """Return the rows and names of a delimited table, skipping empty rows if necessary.

    Below a table, spreadsheets may write empty rows, which contain only separators. An empty row
    may also represent a node without measurements, so empty rows are skipped only if parsing fails
    with them included.
    """
    filled = [(number, line) for number, line in lines if line.strip(",;\t ")]
    try:
        return _read_marked(lines)
    except ValueError:
        if len(filled) in (0, 1, len(lines)):
            raise
        return _read_marked(filled)


def _read_marked(lines: Sequence[tuple[int, str]]) -> tuple[list[_Row], tuple[str, ...]]:
    """Parse a table of numbers, and return its rows and node names."""
    found: list[tuple[list[_Row], tuple[str, ...]]] = []
    faults: list[ValueError] = []
    # Where commas separate the cells, a number with a decimal comma needs quotes.
    has_quotes = any(_QUOTED_COMMA.search(line) for _, line in lines)
    for separator in _separators(lines):
        try:
            table = _split(lines, separator)
        except ValueError as fault:
            faults.append(fault)
            continue
        for decimal in ".,":
            if separator == decimal and not has_quotes:
                continue
            try:
                rows, labels = _square(table, decimal)
            except ValueError as fault:
                faults.append(fault)
                continue
            if not any(rows == others for others, _ in found):
                found.append((rows, labels))
    if not found:
        raise faults[0]
    if len(found) > 1:
        pairs = zip(*[[value for row in rows for value in row] for rows, _ in found], strict=False)
        first, second, *_ = next(values for values in pairs if len({*values}) > 1)
        raise ValueError(
            f"a value in the matrix can be read as {first} or {second}: a comma or point before "
            "three digits is ambiguous. Use decimal points and no thousands separators"
        )
    return found[0]


def _separators(lines: Sequence[tuple[int, str]]) -> Iterator[str]:
    """Yield the characters that may separate the columns in `lines`, the likeliest first."""
    _, last = lines[-1]
    yield from (separator for separator in ";\t," if separator in last)
    yield " "


def _split(lines: Sequence[tuple[int, str]], separator: str) -> _Cells:
    if separator == " ":
        return [(number, line.split()) for number, line in lines]
    try:
        table = [
            (number, [cell.strip() for cell in next(csv.reader([line], delimiter=separator))])
            for number, line in lines
        ]
    except csv.Error as error:
        raise ValueError(f"the matrix cannot be parsed as CSV: {error}") from None
    if all(not cells[-1] for _, cells in table) and len(table[-1][1]) > len(table):
        return [(number, cells[:-1]) for number, cells in table]  # each line ends with a separator
    return table


def _square(table: _Cells, decimal: str) -> tuple[list[_Row], tuple[str, ...]]:
    """Split a table into a matrix of round trip times and the node names."""
    header = _header(table, decimal)
    body = table if header is None else table[1:]
    size = len(body)
    names: list[str] = []
    if all(len(cells) == size + 1 for _, cells in body) and (
        header is not None or not any(_is_number(cells[0], decimal) for _, cells in body)
    ):
        names = [cells[0] for _, cells in body]
        body = [(number, cells[1:]) for number, cells in body]
    rows = [[_value(cell, decimal, number) for cell in cells] for number, cells in body]
    wrong = next((n for row, (n, _) in zip(rows, body, strict=True) if len(row) != size), None)
    if size < 2 or wrong is not None:
        raise ValueError(
            f"line {wrong or table[0][0]}: the matrix has {size} rows, but this line has a "
            "different number of columns"
        )
    labels = header[1:] if header and names and len(header) > size else header or names
    if len(labels) not in (0, size):
        raise ValueError(
            f"line {table[0][0]}: the header has {len(labels)} names for {size} columns; if names "
            "have spaces, separate the names by semicolons"
        )
    if names and labels != names:
        raise ValueError("the names of the rows must match the column names, in the same order")
    return rows, tuple(labels)


def _header(table: _Cells, decimal: str) -> list[str] | None:
    """Return the first row if it is a header of node names, and None otherwise.

    A first row of column numbers (0, 1, 2, ... or 1, 2, 3, ...) also counts as a header, if the
    table's shape shows that the row is not part of the matrix.
    """
    (_, first), rest = table[0], table[1:]
    if first[1:] and not any(_is_number(cell, decimal) for cell in first if cell):
        return first
    columns = first[1:] if len(first) > len(rest) else first
    counted = [str(number) for number in range(len(rest) + 1)]
    is_extra = len(rest[0][1]) in (len(rest), len(rest) + 1) and columns in (
        counted[:-1],
        counted[1:],
    )
    # A matrix's first data row may consist of consecutive numbers by chance. In that case the row
    # has one more cell than `rest` has rows, and its first cell is not empty.
    return first if is_extra and (len(first) == len(rest) or not first[0]) else None


def _is_number(cell: str, decimal: str) -> bool:
    """Return whether a table cell holds a number or a missing-value marker, rather than a name."""
    return cell.lower() in _MISSING or _NUMBERS[decimal].fullmatch(cell) is not None


def _value(cell: str, decimal: str, line: int) -> float | None:
    """Return the round trip time in a table cell, or None if the cell marks an unmeasured pair."""
    if cell.lower() in _MISSING:
        return None
    if _NUMBERS[decimal].fullmatch(cell.replace("\u2212", "-")) is None:
        raise ValueError(f"line {line}: could not convert {cell[:40]!r} to a number")
    return _time(float(cell.translate(_UNGROUPED[decimal])), line)
