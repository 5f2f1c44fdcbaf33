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

#: What each command's `--help` says after its summary.
_DETAILS = {
    "create": "Of two creations of one name, one fails.",
    "set": "Pass at least one right. The token keeps its secret, and the command prints the old "
    "rights. If another `set` of the token is under way, a change waits up to 5 seconds for it, "
    "and then continues with a warning.",
    "list": "A token with a lifetime shows `expired`, or the seconds that are left.",
    "revoke": "The exit code is 1 if there is no such token. If a `set` of the token is under way, "
    "the command removes the token, and waits one second for the `set`. It then bars the secret, "
    "so that the store refuses the late write, and every later `set` with that secret. The refusal "
    "names the command that lifts the bar. In the servers' logs, a bar is an expired token whose "
    "name begins with `shoal.barred.`.",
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
    description = f"{COMMANDS[name].capitalize()}. {_DETAILS[name]}"
    parser = Parser(prog=f"{program} {name}", description=description)
    add = parser.add_argument
    if name != "list":
        add("name", type=utf8, metavar="NAME", help="the token's public name")
    if name == "set":
        about = (
            "create the token with this secret if it is missing, and refuse if it has another; - "
            "for standard input. FILE has only a secret from `create`, in UTF-8, or in UTF-16 with "
            "a byte-order mark. With --first, a command whose $SHOAL_TOKEN is refused tries "
            "without a token, and then with this secret"
        )
        add("--secret-file", metavar="FILE", help=about)
    if name in ("create", "set"):
        for flag, may, verb in ("write", "read and write", "use"), ("read", "read", "observe"):
            about = (
                f"it may {may} the keys, and {verb} the recipes, under PREFIX, which ends with a "
                "slash (repeatable)"
            )
            add(f"--{flag}", type=utf8, action="append", default=[], metavar="PREFIX", help=about)
        about = (
            "it may read and write the one key NAME, and use the lock, election or semaphore with "
            "that name; a queue needs a prefix (repeatable)"
        )
        add("--write-name", type=utf8, action="append", default=[], metavar="NAME", help=about)
        add("--read-all", action="store_true", help="it may read every key")
        about = 'it may run `store status` and `quota list`, by the rule operator = "read"'
        add("--monitor", action="store_true", help=about)
        about = "it expires this long after the command"
        about += " (default: it keeps its expiry)" if name == "set" else ""
        add("--ttl", type=seconds, metavar="SECONDS", help=about)
        about = (
            "it may do everything, including `token`, `quota set`, `quota drop`, `store backup`, "
            "and `kv holders` without a name"
        )
        add("--admin", action="store_true", help=about)
        about = "confirm that the store's first token shuts out the clients that have none"
        add("--first", action="store_true", help=about)
    add_toolkit(parser)
    return parser
