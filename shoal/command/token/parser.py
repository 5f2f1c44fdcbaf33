"""The command line of `shoal token`."""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from shoal.base.process.arguments import Parser, seconds, utf8
from shoal.base.process.menu import choose
from shoal.command.flags import add_toolkit, command_first, is_http, read_credentials

COMMANDS = {
    "create": "create a token, and print its secret",
    "set": "replace a token's rights, or declare a token with a known secret",
    "list": "list the tokens and their rules",
    "revoke": "remove a token",
}


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""

    def call(name: str, rest: Sequence[str]) -> int:
        parser = _parser(name, program)
        options = parser.parse_intermixed_args(rest)
        if not is_http(options.at):
            parser.error("access tokens need an https:// URL: pass --at, or set $SHOAL_AT")
        try:
            options.credentials = read_credentials(options)
            from shoal.command.token.actions import run  # noqa: PLC0415 - `--help` stays fast

            return run(name, options)
        except argparse.ArgumentTypeError as error:
            parser.error(str(error))

    about = "Create, change, list and revoke the access tokens of https:// clients."
    return choose(command_first(arguments, COMMANDS), program, about, COMMANDS, call)


def _parser(name: str, program: str) -> Parser:
    parser = Parser(prog=f"{program} {name}", description=f"{COMMANDS[name].capitalize()}.")
    add = parser.add_argument
    if name != "list":
        add("name", type=utf8, metavar="NAME", help="the token's public name")
    if name == "set":
        about = "create the token if it is missing, with this secret; - for standard input"
        add("--secret-file", metavar="FILE", help=about)
    if name in ("create", "set"):
        for flag, verb in ("write", "use"), ("read", "observe"):
            about = f"it may {flag} the keys, and {verb} the recipes, under PREFIX (repeatable)"
            add(f"--{flag}", type=utf8, action="append", default=[], metavar="PREFIX", help=about)
        about = "it may write the one key NAME, and use the lock with that name (repeatable)"
        add("--write-name", type=utf8, action="append", default=[], metavar="NAME", help=about)
        add("--read-all", action="store_true", help="it may read every key")
        about = "it may run `store status` and `quota list`"
        add("--monitor", action="store_true", help=about)
        add("--ttl", type=seconds, metavar="SECONDS", help="it expires after this time")
        add("--admin", action="store_true", help="it may do everything")
        about = "confirm that the store's first token shuts out the clients that have none"
        add("--first", action="store_true", help=about)
    add_toolkit(parser)
    return parser
