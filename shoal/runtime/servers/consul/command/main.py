"""The entry point of `shoal consul`, which runs the command named on the command line.

Each command has an entry in `COMMANDS`. A command is defined either in `simple.COMMANDS`, or in the
module of this package that has the command's name. Such a module defines `COMMAND`, or defines
`ABOUT` and `COMMANDS` if the command has subcommands such as `kv get`. The module `agent` defines a
function `run` instead.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final

from shoal.runtime.servers.consul.command.client import RequestError
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, menu, usage
from shoal.runtime.servers.consul.command.output import escaping_terminals
from shoal.runtime.servers.consul.command.signals import ended_by_signals

#: The commands, with their descriptions.
COMMANDS: Final = {
    "acl": "Manages tokens, policies, roles and auth methods",
    "agent": "Runs an agent",
    "catalog": "Lists datacenters, nodes and services",
    "debug": "Captures an agent's diagnostics in an archive",
    "event": "Fires an event to all agents",
    "exec": "Runs a command on many nodes",
    "force-leave": "Marks a failed member as left",
    "info": "Prints statistics of an agent",
    "join": "Joins an agent to a cluster",
    "keygen": "Creates a gossip encryption key",
    "keyring": "Manages gossip encryption keys",
    "kv": "Reads and writes keys",
    "leave": "Makes an agent leave the cluster and exit",
    "lock": "Runs a command while holding a lock",
    "login": "Exchanges an auth method's bearer token for a Consul token",
    "logout": "Deletes a token that `login` created",
    "maint": "Enables or disables maintenance mode for a node or service",
    "members": "Lists the members of a cluster",
    "monitor": "Streams an agent's log",
    "operator": "Manages the servers",
    "reload": "Reloads an agent's configuration",
    "rtt": "Estimates the round-trip time between two nodes",
    "services": "Registers and deregisters services at an agent",
    "snapshot": "Saves and restores the state of the servers",
    "template": "Renders templates from services and keys, and keeps them current",
    "tls": "Creates certificates for agents and their clients",
    "validate": "Checks configuration files",
    "version": "Prints the version",
    "watch": "Watches for changes, and runs a command after each change",
}

#: The commands that are defined in `simple.COMMANDS`.
_SIMPLE: Final = frozenset(
    {"event", "force-leave", "info", "join", "keygen", "leave", "logout", "monitor", "reload"}
    | {"validate", "version"}
)

#: The exit code for an unknown command.
UNKNOWN: Final = 127


def run(arguments: Sequence[str], program: str = "shoal consul") -> int:
    """Run a command; return its exit code."""
    with escaping_terminals():
        return _dispatch(arguments, program)


def _dispatch(arguments: Sequence[str], program: str) -> int:
    name = arguments[0] if arguments else ""
    if name in {"-v", "-version", "--version"}:
        name = "version"
    if name not in COMMANDS:
        wants_help = name in {"-h", "-help", "--help", "help"}
        print(overview(program), file=sys.stdout if wants_help else sys.stderr)
        return 0 if wants_help else UNKNOWN
    module = import_module(
        f"shoal.runtime.servers.consul.command.{'simple' if name in _SIMPLE else name}"
    )
    rest, program = arguments[1:], f"{program} {name}"
    if name in _SIMPLE:
        return execute(module.COMMANDS[name], rest, program)
    if hasattr(module, "run"):
        code: int = module.run(rest)
        return code
    if hasattr(module, "COMMAND"):
        return execute(module.COMMAND, rest, program)
    commands: dict[str, Command] = module.COMMANDS
    # Some commands have two words: `operator raft list-peers`.
    for size in (2, 1):
        if len(rest) >= size and (found := commands.get(" ".join(rest[:size]))) is not None:
            return execute(found, rest[size:], f"{program} {' '.join(rest[:size])}")
    wants_help = bool(rest) and rest[0] in {"-h", "-help", "--help", "help"}
    text = menu(program, module.ABOUT, commands)
    print(text, file=sys.stdout if wants_help else sys.stderr)
    return 0 if wants_help else 1


def execute(command: Command, arguments: Sequence[str], program: str) -> int:
    """Parse `arguments` and run `command`; return the exit code."""
    try:
        line = Line(command, arguments)
        if line.has("help") or line.has("h"):
            print(usage(program, command))
            return 0
        if line.rest and not command.takes:  # options after an argument are not parsed
            print(
                f"Warning! These arguments have no effect: {' '.join(line.rest)}", file=sys.stderr
            )
        if command.stopped is None:
            return command.run(line)
        with ended_by_signals(command.stopped):
            return command.run(line)
    except RequestError as error:
        print(f"{command.failed} {error}", file=sys.stderr)
        return 1
    except CommandError as error:
        print(error, file=sys.stderr)
        if error.shows_usage:
            print(f"\n{usage(program, command)}", file=sys.stderr)
        return 1


def overview(program: str) -> str:
    """Return the help text that lists all commands with their descriptions."""
    lines = [f"Usage: {program} <command> [<args>]", "", "Available commands are:"]
    return "\n".join(lines + [f"    {name:<14} {about}" for name, about in COMMANDS.items()])
