"""`shoal quota`: set, list and drop the quotas of the toolkit's servers."""

from __future__ import annotations

import argparse
import importlib
from collections.abc import Sequence

from shoal.base.process.arguments import Parser, byte_size, natural, utf8
from shoal.base.process.menu import choose
from shoal.command.flags import add_cluster, command_first, is_http
from shoal.remote.base import needs_extra

COMMANDS = {
    "set": "replace both limits of a prefix, or of the whole store",
    "list": "list the quotas and their use",
    "drop": "remove a prefix's quota",
}

#: What each command's `--help` says after its summary.
_DETAILS = {
    "set": "An omitted limit is removed, and a limit is at least 1. The command prints the use, "
    "and warns if the quota is already full.",
    "list": "This needs a majority, and one server in the URL that is newer than Shoal 4.0.0.",
    "drop": "The exit code is 1 if the servers' list lacks it.",
}


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""

    def call(name: str, rest: Sequence[str]) -> int:
        parser = _parser(name, program)
        options = parser.parse_args(rest)
        if not is_http(options.at):
            parser.error("quotas need an https:// URL: pass --at, or set $SHOAL_AT")
        if name == "set" and options.bytes is options.keys is None:
            parser.error("pass --bytes, --keys or both; `shoal quota drop` removes a quota")
        if name == "set" and options.store and options.bytes is None:
            parser.error("the store's limit in bytes protects the servers' memory: pass --bytes")
        if name == "set" and not (options.store or options.prefix.endswith("/")):
            parser.error("the prefix would cover its neighbours: end it with a slash")
        with needs_extra("https://", "http"):
            module = importlib.import_module("shoal.command.store.quotas")
        code: int = module.run_command(name, parser, options)
        return code

    about = "Limit the keys under a prefix, and see how much of each limit is used."
    return choose(command_first(arguments, COMMANDS), program, about, COMMANDS, call)


def _parser(name: str, program: str) -> Parser:
    description = f"{COMMANDS[name].capitalize()}. {_DETAILS[name]}"
    parser = Parser(prog=f"{program} {name}", description=description)
    if name == "set":
        target = parser.add_mutually_exclusive_group(required=True)
        about = "the keys' prefix, which ends with a slash"
        target.add_argument("prefix", type=_prefix, nargs="?", metavar="PREFIX", help=about)
        about = "the whole store, instead; needs --bytes"
        target.add_argument("--store", action="store_true", help=about)
        about = "such as 64MiB (64 * 2**20 bytes) or 64MB (64 * 10**6), in upper or lower case"
        parser.add_argument("--bytes", type=_size, metavar="SIZE", help=about)
        parser.add_argument("--keys", type=_keys, metavar="N", help="the number of keys")
    elif name == "drop":
        parser.add_argument("prefix", type=_prefix, metavar="PREFIX", help="as `list` shows it")
    add_cluster(parser, "https:// or http://")
    return parser


def _prefix(text: str) -> str:
    if not text:  # An unset variable would mean the whole store.
        raise argparse.ArgumentTypeError("the prefix is empty")
    return utf8(text)


def _size(text: str) -> int:
    if (size := byte_size(text)) >= 1 << 63:
        raise argparse.ArgumentTypeError(f"{text} is too large")
    return _not_zero(size)


def _keys(text: str) -> int:
    return _not_zero(natural(text))


def _not_zero(limit: int) -> int:
    if limit == 0:  # Many programs take it for no limit.
        raise argparse.ArgumentTypeError("0 would refuse every write: for no limit, omit the flag")
    return limit
