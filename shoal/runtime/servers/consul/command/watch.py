"""`shoal consul watch`: waits for changes, and runs a command after each change."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

from shoal.runtime.servers.consul.command.client import RequestError
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

Handler: TypeAlias = Callable[[str, int], None]

#: Seconds to wait after the first, second and later consecutive failed requests. The last value
#: applies to all further failures.
_PAUSES: Final = (1, 5, 20, 60, 180)

#: Maps each watch type to its HTTP path and its required command-line options.
_KINDS: Final = {
    "key": ("/v1/kv/{key}", ("key",)),
    "keyprefix": ("/v1/kv/{prefix}", ("prefix",)),
    "services": ("/v1/catalog/services", ()),
    "nodes": ("/v1/catalog/nodes", ()),
    "service": ("/v1/health/service/{service}", ("service",)),
    "checks": ("/v1/health/state/{state}", ()),
    "event": ("/v1/event/list", ()),
}


def watch(line: Line, handle: Handler | None = None) -> int:
    """Watch Consul data, such as a key or a service, and run a handler program on each change.

    The command line names the handler program. The handler also runs once at the start, with the
    initial data. If there is neither a handler program nor `handle`, print the current data once
    instead.

    Args:
        line: The command line.
        handle: If given, a function to call instead of the handler program. The function's
            arguments are the data as JSON and the data's Consul index.
    """
    kind = line.get("type")
    if not kind:
        raise CommandError("Watch type must be specified", shows_usage=True)
    if kind not in _KINDS:
        raise CommandError(f"Unsupported watch type: {kind}")
    path, needed = _KINDS[kind]
    for name in needed:
        if not line.get(name):
            raise CommandError(f"Failed to initialize watch: must specify a '{name}'")
    values = {name: line.get(name) for name in ("key", "prefix", "service")}
    path = path.format(**values, state=line.get("state", "any"))
    if kind == "checks" and line.get("service"):
        path = f"/v1/health/checks/{line.get('service')}"
    if not line.rest and handle is None:
        print(json.dumps(_ask(line, kind, path, 0)[0], indent=4, ensure_ascii=False))
        return 0
    return _follow(line, kind, path, handle or partial(_run, line))


def _options(line: Line, kind: str) -> dict[str, Any]:
    options: dict[str, Any] = {"recurse": ""} if kind == "keyprefix" else {}
    if kind == "service":
        options |= {"tag": line.values["tag"]} if line.get("tag") else {}
        options |= {"passing": "1"} if line.has("passingonly") else {}
    if kind == "event" and line.get("name"):
        options["name"] = line.get("name")
    return options


def _ask(line: Line, kind: str, path: str, index: int) -> tuple[Any, int]:
    """Run the watch's blocking query, and return the result and its `X-Consul-Index`.

    The query waits until the result's index exceeds `index`, or until the agent's wait time has
    elapsed. If `index` is 0, the query returns immediately.
    """
    options = _options(line, kind) | ({"index": str(index)} if index else {})
    answer = line.client.ask("GET", path, None, options, timeout=None, may_lack=True)
    found = answer.json
    if kind == "key" and found:
        names = ("Key", "CreateIndex", "ModifyIndex", "LockIndex", "Flags", "Value")
        (entry,) = found
        found = {name: entry[name] for name in names} | {"Session": entry.get("Session", "")}
    return found, answer.index


def _follow(line: Line, kind: str, path: str, handle: Handler) -> int:
    """Send blocking queries for `path` in a loop, until interrupted.

    Call `handle` with the first result, and then each time the result changes.
    """
    index, failures, last = 0, 0, object()
    while True:
        try:
            found, seen = _ask(line, kind, path, index)
        except RequestError:
            time.sleep(_PAUSES[min(failures, len(_PAUSES) - 1)])
            failures += 1
            continue
        failures = 0
        index = seen if seen >= index else 0  # an older state was restored
        if found != last:
            last = found
            handle(json.dumps(found, separators=(",", ":"), ensure_ascii=False) + "\n", seen)


def _run(line: Line, text: str, index: int) -> None:
    """Run the watch's command, with the JSON result `text` on its standard input."""
    in_shell = line.has("shell", default=True)
    command: Any = " ".join(line.rest) if in_shell else line.rest
    try:
        environment = os.environ | {"CONSUL_INDEX": str(index)}
        # The command is the user's own handler.
        subprocess.run(command, input=text.encode(), shell=in_shell, env=environment, check=False)  # noqa: S603
    except OSError as error:
        reason = (error.strerror or "").lower()
        raise CommandError(f"Error executing handler: {line.rest[0]}: {reason}") from None


COMMAND: Final = Command(
    run=watch,
    about="Waits for changes and runs a command after each, with the new state on its standard "
    "input. Without a command, prints the state and exits.",
    takes="[COMMAND ...]",
    stopped=0,
    options=(
        Option("key", "The key, for -type=key.", "key"),
        Option("name", "The event name, for -type=event.", "name"),
        Option("passingonly", "For -type=service: include only healthy instances."),
        Option("prefix", "The key prefix, for -type=keyprefix.", "prefix"),
        Option("service", "The service, for -type=service or -type=checks.", "name"),
        Option("shell", "Whether to run the command in a shell; true by default."),
        Option(
            "state",
            "For -type=checks, the state to watch: any, passing, warning or critical.",
            "state",
        ),
        Option("tag", "For -type=service: a required tag; may be given several times.", "tag"),
        Option("type", f"What to watch: {', '.join(_KINDS)}.", "type"),
    ),
    reads=True,
)
