"""The command line of `shoal queue`."""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from shoal.base.process.arguments import Parser, count, text, utf8
from shoal.base.process.menu import choose
from shoal.command.flags import add_store, command_first, read_credentials
from shoal.command.kv.parser import add_value, read_value

COMMANDS = {
    "put": "add a job, and print its ID",
    "show": "count the ready, taken, delayed and dead jobs",
    "dead": "list the dead jobs",
    "requeue": "move dead jobs to the end of the queue",
    "delete": "delete dead jobs",
}


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""

    def call(name: str, rest: Sequence[str]) -> int:
        parser = _parser(name, program)
        options = parser.parse_intermixed_args(rest)
        if not options.name:
            parser.error("the name of the queue must not be empty")
        if "ids" in options and options.all == bool(options.ids):
            parser.error("pass either the IDs of dead jobs or --all")
        try:
            options.credentials = read_credentials(options)
            if name == "put":
                read_value(options)
            from shoal.command.queue.actions import prepare  # noqa: PLC0415 - `--help` stays fast

            return prepare(name, options)()
        except argparse.ArgumentTypeError as error:
            parser.error(str(error))

    about = "Add jobs to a work queue, inspect it, and manage its dead jobs."
    return choose(command_first(arguments, COMMANDS), program, about, COMMANDS, call)


def _parser(name: str, program: str) -> Parser:
    parser = Parser(prog=f"{program} {name}", description=f"{COMMANDS[name].capitalize()}.")
    add = parser.add_argument
    add("name", type=utf8, metavar="QUEUE", help="the name of the queue")
    if name == "put":
        add_value(parser)
        about = "add nothing if a job was added with this key in the last five minutes"
        add("--deduplication-key", type=lambda it: utf8(text(it)), metavar="KEY", help=about)
    elif name == "dead":
        add("--limit", type=count, metavar="N", help="list only the first N jobs")
    elif name != "show":
        about = "the exit code is 1 if an ID is not that of a dead job"
        add("ids", type=utf8, nargs="*", metavar="ID", help=about)
        add("--all", action="store_true", help=f"{name} all dead jobs")
    about = "print JSON, with whole errors and Base64 values" if name == "dead" else "print JSON"
    add("--json", action="store_true", help=about)
    add_store(parser)
    return parser
