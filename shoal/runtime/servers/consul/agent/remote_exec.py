"""Runs the jobs of `consul exec`, if remote execution is enabled.

`consul exec` announces a job with a user event that names a Consul session and a KV prefix. The
agent reads the job from a KV key under that prefix, and writes the job's output to other keys under
the same prefix.

Source: Consul agent/remote_exec.go.
"""

from __future__ import annotations

import asyncio
import base64
import json
import logging
import os
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from shoal.base import timeouts
from shoal.base.process.subprocesses import close_pipes, kill, start
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import keys
from shoal.runtime.servers.consul.web.request import Reading

LOGGER = logging.getLogger("shoal.consul.exec")

#: The maximum number of bytes of job output in one KV key, and the delay in seconds after which a
#: smaller chunk of output is written.
_CHUNK: Final = 4096
_FLUSH: Final = 0.5
#: The exit code of a command that can't be run.
_FAILED: Final = 255
#: The maximum number of concurrent jobs. Without a limit, a client with permission to write keys
#: and fire events could start any number of jobs.
_JOBS_MAX: Final = 16


class RemoteExec:
    """Runs `consul exec` jobs on one agent.

    Args:
        node: The name of the agent's node.
        link: The client that reads and writes the replicated state.
        token: A function that returns the secret of the agent's own ACL token.
    """

    def __init__(self, node: str, link: StateClient, token: Callable[[], str]) -> None:
        self._node = node
        self._link = link
        self._token = token
        self._jobs: set[asyncio.Task[None]] = set()

    def start_job(self, event: dict[str, Any]) -> None:
        """Start the `consul exec` job that a user event announces, unless too many are running."""
        try:
            fields = json.loads(event["Payload"] or b"")
            place = f"{fields['Prefix']}/{fields['Session']}/"
            session = str(fields["Session"])
        except (KeyError, TypeError, ValueError):
            LOGGER.warning("%s: ignored an `exec` event with a malformed payload", self._node)
            return
        if len(self._jobs) < _JOBS_MAX:
            task = asyncio.get_running_loop().create_task(self._work(place, session))
            self._jobs.add(task)
            task.add_done_callback(self._jobs.discard)
        else:
            LOGGER.warning(
                "%s: ignored an `exec` event: the maximum of %d jobs is already running",
                self._node,
                _JOBS_MAX,
            )

    async def close(self) -> None:
        """Stop all jobs."""
        jobs = [*self._jobs]
        for task in jobs:
            task.cancel()
        await asyncio.gather(*jobs, return_exceptions=True)

    # --- one job

    async def _work(self, place: str, session: str) -> None:
        try:
            reply = await self._link.read(self._token(), Reading(), keys.get, f"{place}job")
            job = json.loads(reply.value["Value"])
            await self._write(place, session, "ack", b"")
            code = await self._run(job, place, session)
            await self._write(place, session, "exit", str(code).encode())
        except ConsulError as error:  # the session has ended, or a permission is missing
            LOGGER.warning("%s: an `exec` job was aborted: %s", self._node, error.text)
        except (KeyError, TypeError, ValueError):
            LOGGER.warning("%s: ignored a malformed `exec` job", self._node)

    async def _write(self, place: str, session: str, name: str, value: bytes) -> None:
        """Write `value` to the KV key `{place}{node}/{name}`, locked by the job's `session`.

        `place` is the job's key prefix, and `node` is this agent's node name. The lock makes the
        write fail if the session has ended. The agent never deletes the key, because `consul exec`
        deletes the job's keys before it exits.
        """
        key = f"{place}{self._node}/{name}"
        done = await self._link.write(self._token(), keys.put, key, value, 0, None, session, None)
        if not done:
            raise ConsulError(500, f"{key} is locked by another session")

    async def _run(self, job: dict[str, Any], place: str, session: str) -> int:
        """Run a `consul exec` job, write its output to the KV store, and return its exit code."""
        with tempfile.TemporaryDirectory() as folder:
            command = _command(job, Path(folder, "rexec"))
            create = (
                partial(asyncio.create_subprocess_shell, command)
                if isinstance(command, str)
                else partial(asyncio.create_subprocess_exec, *command)
            )
            try:
                starting = create(
                    stdin=asyncio.subprocess.DEVNULL,
                    stdout=asyncio.subprocess.PIPE,
                    stderr=asyncio.subprocess.STDOUT,
                    start_new_session=True,
                    env={**os.environ, "CONSUL_REXEC": session},
                )
                process = await start(starting)
            except OSError as error:
                await self._write(place, session, "out/00000", str(error).encode())
                return _FAILED
            try:
                await self._pass_on(process, place, session)
                return await process.wait()
            finally:
                if process.returncode is None:
                    await kill(process)
                else:
                    await close_pipes(process)

    async def _pass_on(self, process: asyncio.subprocess.Process, place: str, session: str) -> None:
        """Copy the process's output to the KV store in chunks.

        Each chunk gets a new key: `out/00000`, `out/00001` and so on. A chunk is written when it
        reaches `_CHUNK` bytes, after `_FLUSH` seconds, or when the output ends.
        """
        assert process.stdout is not None
        loop = asyncio.get_running_loop()
        number, is_open = 0, True
        while is_open:
            data, until = b"", loop.time() + _FLUSH
            try:
                async with timeouts.timeout_at(until):
                    while is_open and len(data) < _CHUNK:
                        piece = await process.stdout.read(_CHUNK - len(data))
                        is_open = bool(piece)
                        data += piece
            except TimeoutError:
                pass  # write the output so far
            if data:
                await self._write(place, session, f"out/{number:05}", data)
                number += 1


def _command(job: dict[str, Any], script: Path) -> list[str] | str:
    """Return a job's command line, from the first of `Args`, `Script` and `Command` that is set.

    `Args`, which `consul exec -shell=false` sets, is run without a shell. The content of `Script`
    is first written to the file `script`.
    """
    if args := job.get("Args"):
        if isinstance(args, list) and all(isinstance(arg, str) for arg in args):
            return args
        LOGGER.warning("ignored the `Args` field of an `exec` job: not a list of strings")
    if not job.get("Script"):
        return str(job.get("Command", ""))
    script.write_bytes(base64.b64decode(job["Script"]))
    script.chmod(0o700)
    return [str(script)]
