"""Support for transcript files, which contain commands and their expected output.

A block consists of comment lines that start with `#`, commands, a line of dashes, and the commands'
output. Blank lines separate blocks. The caller defines the commands.
"""

import re
from collections.abc import Callable

DASHES = "----"


def replay(text: str, do: Callable[[str], list[str]]) -> str:
    """Run a transcript's commands, and return the transcript with their current output."""
    shown: list[str] = []
    for block in re.split(r"\n{2,}", text.strip()):
        head = block.partition(f"\n{DASHES}")[0].splitlines()
        shown += head
        commands = [line for line in head if not line.startswith("#")]
        if commands:
            shown.append(DASHES)
            shown += [line for command in commands for line in do(command)]
        shown.append("")
    return "\n".join(shown).rstrip() + "\n"
