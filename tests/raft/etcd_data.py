"""Reads the data-driven test files of etcd-io/raft, which are not part of this repository.

A file is a list of cases: a line `command key=value key=(v1,v2)`, lines of input, `----`, and the
expected output until the next blank line; `#` starts a comment.
"""

from __future__ import annotations

import re
from pathlib import Path

import attrs
import pytest

FOLDER = Path(__file__).resolve().parents[3] / "shared" / "data" / "etcd-raft"

ARGUMENT = re.compile(r"(\w[\w-]*)(?:=(\([^)]*\)|\S+))?")


@attrs.frozen
class Case:
    """One test case in a file.

    Attributes:

        line: The command's line number, starting at 1.
        command: The first word.
        arguments: Key -> list of values. A flag has an empty list.
        input: The lines between the command and the dashes.
        expected: The expected output, including newlines.
    """

    line: int
    command: str
    arguments: dict[str, list[str]]
    input: list[str]
    expected: str


def cases(folder: str, name: str) -> list[Case]:
    """Return the cases of one file; skip the calling test if the file is absent."""
    path = FOLDER / folder / f"{name}.txt"
    if not path.exists():
        source = f"{folder}/testdata/{name}.txt of https://github.com/etcd-io/raft"
        pytest.skip(f"copy {source} to ../shared/data/etcd-raft/{folder}/")
    found, lines = [], [*enumerate(path.read_text().splitlines(), start=1)]
    while lines:
        number, line = lines.pop(0)
        if not line.strip() or line.startswith("#"):
            continue
        command, _, rest = line.partition(" ")
        arguments = {
            match[1]: [part.strip() for part in match[2].strip("()").split(",")] if match[2] else []
            for match in ARGUMENT.finditer(rest)
        }
        given: list[str] = []
        while (text := lines.pop(0)[1]) != "----":
            given.append(text)
        expected = ""
        while lines and (text := lines.pop(0)[1]):
            expected += f"{text}\n"
        found.append(Case(number, command, arguments, given, expected))
    return found
