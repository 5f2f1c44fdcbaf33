"""Runs the watches that the agent's configuration files define.

A watch runs a command or sends an HTTP request when the watched data changes. The agent runs `shoal
consul watch` in one child process for each watch. A configuration reload restarts the processes if
the watches or the agent's own ACL token have changed.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import sys
import threading
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from shoal.base.process.platforms import kill_group
from shoal.base.process.subprocesses import kill, start
from shoal.runtime.servers.consul.checks import http
from shoal.runtime.servers.consul.command.main import execute, run
from shoal.runtime.servers.consul.command.watch import COMMAND
from shoal.runtime.servers.consul.command.watch import watch as wait_for_changes
from shoal.runtime.servers.consul.rules.checks import PASSING
from shoal.runtime.servers.consul.rules.shapes import (
    FLAG,
    TEXT,
    Malformed,
    Shape,
    duration,
    map_of,
    texts,
)

LOGGER = logging.getLogger("shoal.consul.watches")


def _tags(value: Any, field: str) -> list[str]:
    """Parse a watch's `tag` field, which is one service tag or a list of service tags."""
    return texts([value] if isinstance(value, str) else value, field)


#: The fields of a watch that are passed as options to `shoal consul watch`.
_OPTIONS: Final = {
    **dict.fromkeys(("type", "key", "prefix", "service", "state", "name"), TEXT),
    "tag": _tags,
    **dict.fromkeys(("passingonly", "stale"), FLAG),
    "datacenter": TEXT,
}
_REQUEST: Final = Shape(
    "http_handler_config",
    {
        "path": TEXT,
        "method": TEXT,
        "header": map_of(texts),
        "timeout": duration,
        "tls_skip_verify": FLAG,
    },
)
_SHAPE: Final = Shape(
    "watch",
    _OPTIONS
    | {"token": TEXT, "handler_type": TEXT, "args": texts, "handler": TEXT}
    | {"http_handler_config": _REQUEST},
)

#: The environment variable that holds the HTTP request for a watch's process to send. The request
#: may contain secrets.
_VARIABLE: Final = "SHOAL_WATCH_REQUEST"

#: Seconds after which a watch process that has exited is restarted.
_PAUSE: Final = 5.0


def read_watch(value: Any) -> Mapping[str, Any]:
    """Parse and validate one item of the `watches` list in a configuration file.

    Raises:
        Malformed: `value` is not a valid watch, for example because it has no type or no handler.
    """
    watch: Mapping[str, Any] = _SHAPE(value, "watches")
    if not watch.get("type"):
        raise Malformed("watches: Watch type must be specified")
    kind = watch.get("handler_type", "script")
    if kind == "http":
        if not watch.get("http_handler_config", {}).get("path"):
            raise Malformed("watches: an http watch needs http_handler_config.path")
        return watch
    if kind != "script":
        raise Malformed(f"watches: handler_type must be script or http, not {kind!r}")
    if bool(watch.get("args")) == bool(watch.get("handler")):
        raise Malformed("watches: a script watch must set exactly one of 'args' and 'handler'")
    return watch


def arguments(watch: Mapping[str, Any]) -> list[str]:
    """Return the arguments of `shoal consul watch` for a watch.

    >>> arguments({"type": "service", "service": "web", "tag": ["a", "b"], "handler": "date"})
    ['-type=service', '-service=web', '-tag=a', '-tag=b', '-shell=true', 'date']

    >>> arguments({"type": "key", "key": "a", "args": ["cat", "-n"]})
    ['-type=key', '-key=a', '-shell=false', 'cat', '-n']
    >>> arguments({"type": "nodes", "stale": True, "handler": "cat > nodes"})
    ['-type=nodes', '-stale=true', '-shell=true', 'cat > nodes']
    """
    options = [
        f"-{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name in _OPTIONS
        if name in watch
        for value in (watch[name] if isinstance(watch[name], list) else [watch[name]])
    ]
    if watch.get("handler_type") == "http":
        return options
    if watch.get("handler"):
        return [*options, "-shell=true", watch["handler"]]
    return [*options, "-shell=false", *watch["args"]]


async def follow(watches: Sequence[Mapping[str, Any]], url: str, token: str) -> None:
    """Run each watch in a child process, restarting any process that exits, until cancelled.

    Args:
        watches: The watch definitions from the configuration files.
        url: The URL of the agent.
        token: The token secret for watches that do not specify a token.
    """
    async with asyncio.TaskGroup() as tasks:
        for watch in watches:
            own = {"CONSUL_HTTP_ADDR": url, "CONSUL_HTTP_TOKEN": watch.get("token") or token}
            if watch.get("handler_type") == "http":
                own[_VARIABLE] = json.dumps(watch["http_handler_config"])
            tasks.create_task(_follow(arguments(watch), os.environ | own))


async def _follow(options: Sequence[str], environment: Mapping[str, str]) -> None:
    while True:
        starting = asyncio.create_subprocess_exec(
            *(sys.executable, "-m", __name__, *options),
            stdin=asyncio.subprocess.PIPE,  # `main` exits when this pipe closes
            env=environment,
            start_new_session=True,
        )
        process = await start(starting)
        try:
            code = await process.wait()
        except asyncio.CancelledError:
            await kill(process)
            raise
        LOGGER.warning("the watch process (%s) exited with code %d; restarting", options[0], code)
        await asyncio.sleep(_PAUSE)


def main() -> int:
    """Run one configured watch; this is the entry point of the watch's child process.

    The process terminates when the agent exits or is killed.
    """

    def end_with_the_agent() -> None:
        sys.stdin.buffer.read()
        kill_group(os.getpid())

    threading.Thread(target=end_with_the_agent, daemon=True).start()
    if (request := os.environ.get(_VARIABLE)) is None:
        return run(["watch", *sys.argv[1:]])
    handle = partial(send, json.loads(request))
    command = COMMAND._replace(run=lambda line: wait_for_changes(line, handle))
    return execute(command, sys.argv[1:], "watch")


def send(request: Mapping[str, Any], text: str, index: int) -> None:
    """Send a watch's new result `text` to the watch's HTTP handler."""
    own = {"Content-Type": ["application/json"], "X-Consul-Index": [str(index)]}
    definition = {
        "HTTP": request["path"],
        "Method": request.get("method") or "POST",
        "Header": own | request.get("header", {}),
        "Body": text,
        "Timeout": request.get("timeout", 0),
        "TLSSkipVerify": request.get("tls_skip_verify", False),
    }
    result = asyncio.run(http.run(definition))
    if result.status != PASSING:
        print(f"watch: the HTTP handler failed: {result.output}", file=sys.stderr)  # noqa: T201 - the handler's output


if __name__ == "__main__":
    sys.exit(main())
