"""Docker checks: run a program in a container through Docker's API."""

from __future__ import annotations

import os
from typing import Any, Final

import aiohttp

from shoal.errors import describe_os_error
from shoal.runtime.servers.consul.checks import script
from shoal.runtime.servers.consul.rules.checks import (
    CRITICAL,
    PASSING,
    WARNING,
    Result,
    Tail,
    output_max,
    seconds,
)

_SOCKET: Final = "unix:///var/run/docker.sock"
_STATES: Final = {0: PASSING, 1: WARNING}


async def run(definition: dict[str, Any]) -> Result:
    """Run the check's command once in its Docker container, and return the check's result."""
    host = os.environ.get("DOCKER_HOST") or _SOCKET
    timeout = aiohttp.ClientTimeout(seconds(definition, "Timeout", script.TIMEOUT))
    if host.startswith("unix://"):
        connector: aiohttp.BaseConnector = aiohttp.UnixConnector(host.removeprefix("unix://"))
        base = "http://docker"
    else:
        connector, base = aiohttp.TCPConnector(), host.replace("tcp://", "http://", 1)
    async with aiohttp.ClientSession(base, connector=connector, timeout=timeout) as session:
        try:
            return await _run(session, definition)
        except (aiohttp.ClientError, OSError, KeyError, TypeError, ValueError) as error:
            return Result(CRITICAL, f"Docker API request failed: {describe_os_error(error)}")


async def _run(session: aiohttp.ClientSession, definition: dict[str, Any]) -> Result:
    command = definition["ScriptArgs"]
    if definition.get("Shell"):
        command = [definition["Shell"], "-c", " ".join(command)]
    job = {"AttachStdout": True, "AttachStderr": True, "Tty": False, "Cmd": command}
    path = f"/containers/{definition['DockerContainerID']}/exec"
    async with session.post(path, json=job, raise_for_status=True) as response:
        id_ = (await response.json())["Id"]
    tail = Tail(output_max(definition))
    how = {"Detach": False, "Tty": True}
    async with session.post(f"/exec/{id_}/start", json=how, raise_for_status=True) as response:
        async for data in response.content.iter_chunked(65_536):
            tail.add(data)
    async with session.get(f"/exec/{id_}/json", raise_for_status=True) as response:
        code = (await response.json())["ExitCode"]
    return Result(_STATES.get(code, CRITICAL), tail.report)
