"""Choose a subcommand by its name, and print the list of subcommands."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence

from shoal.base.process.redaction import redact


def choose(
    words: Sequence[str],
    program: str,
    about: str,
    commands: Mapping[str, str],
    call: Callable[[str, Sequence[str]], int],
) -> int:
    """Run the subcommand named by the first argument, and return its exit code.

    Args:
        words: The command-line arguments that follow `program`.
        program: The beginning of the command line, such as `shoal kv`.
        about: A one-line description of the program.
        commands: A description of each subcommand, by name.
        call: Runs a command, given its name and its arguments.
    """
    match words:
        case ["-h" | "--help" | "-help", *_] | ["help"]:
            print(usage(program, about, commands))
            return 0
        case ["help", name, *rest] if name in commands:
            return call(name, [*(word for word in rest if word[:1] != "-"), "--help"])
        case [name, *rest] if name in commands:
            return call(name, rest)
        case ["help", name, *_] | [name, *_]:
            import difflib  # noqa: PLC0415 - needed only here

            close = difflib.get_close_matches(name, commands, 1)
            complaint = f"unknown command {name!r}" + (
                f"; did you mean {close[0]!r}?" if close else ""
            )
        case _:
            complaint = "a command is required"
    print(f"{program}: {redact(complaint)} (see {program} --help)", file=sys.stderr)
    return 2


def usage(program: str, about: str, commands: Mapping[str, str]) -> str:
    widest = max(map(len, commands))
    lines = [f"usage: {program} COMMAND ...", "", about, ""]
    lines += [f"  {name:<{widest}}  {story}" for name, story in commands.items()]
    lines += ["", f"`{program} COMMAND --help` describes one command."]
    return "\n".join(lines)
