"""`shoal store`: operate a running cluster, and the data directory of a stopped server."""

from __future__ import annotations

import importlib
from collections.abc import Sequence

from shoal.base.process.arguments import Parser
from shoal.base.process.menu import choose

#: For each command, its module in this package and its summary. The module has a function with the
#: command's name, which takes a `Parser` and the arguments, and returns the exit code.
_COMMANDS = {
    "status": ("cluster", "list the servers, and say how many more may fail"),
    "remove": ("cluster", "remove a server from the cluster"),
    "transfer": ("cluster", "make another server the leader"),
    "snapshot": ("cluster", "make servers take a snapshot and compact their logs"),
    "versions": ("versions", "show the active versions, or hold back their activation"),
    "backup": ("backups", "write a running cluster's whole state to a file"),
    "restore": ("backups", "create the data directory of a new cluster from a backup"),
    "show": ("directory", "verify a stopped server's data directory, and print its last log index"),
    "repair": ("directory", "make a stopped server copy its data from the other servers"),
    "recover": ("directory", "recover from one data directory, after a majority is lost"),
}
COMMANDS = {name: summary for name, (_, summary) in _COMMANDS.items()}


def main(arguments: Sequence[str], program: str) -> int:
    def call(name: str, rest: Sequence[str]) -> int:
        module = importlib.import_module(f"{__name__}.{_COMMANDS[name][0]}")
        code: int = getattr(module, name)(Parser(prog=f"{program} {name}"), rest)
        return code

    about = "Inspect, resize, back up and recover a replicated store."
    return choose(arguments, program, about, COMMANDS, call)
