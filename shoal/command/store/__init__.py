"""`shoal store`: operate a running cluster, and the data directory of a stopped server."""

from __future__ import annotations

import importlib
from collections.abc import Sequence

from shoal.base.process.arguments import Parser
from shoal.base.process.menu import choose

_OWN, _RUNTIME = __name__, "shoal.runtime.command.store"

#: For each command, its module and its summary. The module has a function with the command's name,
#: which takes a `Parser` and the arguments, and returns the exit code.
_COMMANDS = {
    "status": (f"{_OWN}.parser", "list the servers with their roles and problems"),
    "backup": (f"{_OWN}.parser", "write a running cluster's whole state to a file"),
    "remove": (f"{_RUNTIME}.cluster", "remove a server from the cluster"),
    "transfer": (f"{_RUNTIME}.cluster", "make another server the leader"),
    "snapshot": (f"{_RUNTIME}.cluster", "make servers take a snapshot and compact their logs"),
    "versions": (f"{_RUNTIME}.versions", "show the active versions, or hold back their activation"),
    "restore": (f"{_RUNTIME}.backups", "create the data directory of a new cluster from a backup"),
    "show": (
        f"{_RUNTIME}.directory",
        "verify a stopped server's data directory, and print its last log index",
    ),
    "repair": (
        f"{_RUNTIME}.directory",
        "make a stopped server copy its data from the other servers",
    ),
    "recover": (
        f"{_RUNTIME}.directory",
        "recover from one data directory, after a majority is lost",
    ),
}
COMMANDS = {
    name: f"(runtime only) {summary}" if module.startswith(_RUNTIME) else summary
    for name, (module, summary) in _COMMANDS.items()
}


def main(arguments: Sequence[str], program: str) -> int:
    def call(name: str, rest: Sequence[str]) -> int:
        module = importlib.import_module(_COMMANDS[name][0])
        code: int = getattr(module, name)(Parser(prog=f"{program} {name}"), rest)
        return code

    about = (
        "Inspect, resize, back up and recover a replicated store. Only status and backup\n"
        "work with the toolkit's servers, which have admin.sock for the other operations."
    )
    return choose(arguments, program, about, COMMANDS, call)
