"""Reads and writes trace records as JSON Lines. `raft.testing.tracer` describes the fields."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import IO, Any

from shoal.runtime.visualise.film import Record


class RecordError(ValueError):
    """A line of a trace file is not a valid record.

    The message gives the line number and the reason.
    """


def write_record(file: IO[str], record: Record) -> None:
    """Write one trace record to `file` as a line of JSON.

    >>> import sys
    >>> write_record(sys.stdout, {"time": 1.5, "node": "n1", "kind": "started"})
    {"time":1.5,"node":"n1","kind":"started"}
    """
    file.write(json.dumps(record, separators=(",", ":")) + "\n")


def read_records(lines: Iterable[str], name: str = "line") -> list[Record]:
    """Return the records of a trace file, sorted by time; blank lines are ignored.

    Args:
        lines: The lines of the file.
        name: The name of the file, which error messages show before the line number.

    Raises:
        RecordError: A line is not a valid trace record.
    """
    records = []
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            records.append(_checked(json.loads(line)))
        except ValueError as error:
            raise RecordError(f"{name} {number}: {error}") from None
    return sorted(records, key=lambda record: float(record["time"]))


def _checked(record: Any) -> Record:
    """Return a trace record after validating `time`, `node`, `kind` and a message's `to`.

    Raises:
        ValueError: The value is not a record.
    """
    if not isinstance(record, dict):
        raise ValueError("a record must be a JSON object")  # noqa: TRY004 - the file's error
    time = record.get("time")
    if isinstance(time, bool) or not isinstance(time, (int, float)) or not abs(time) < 1e15:
        raise ValueError(f"`time` must be a number of seconds, not {time!r}")
    texts = ("node", "kind", "to") if record.get("kind") == "message" else ("node", "kind")
    wrong = [key for key in texts if not isinstance(record.get(key), str)]
    if wrong:
        raise ValueError(f"`{wrong[0]}` must be a string, not {record.get(wrong[0])!r}")
    return record
