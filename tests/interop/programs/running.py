"""Runs third-party programs as processes that are stopped at the end of the test."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.interop.agents import until

#: Where conda-forge's packages and the like are found besides the PATH.
PLACES = os.environ.get("SHOAL_PROGRAMS", "")


def find(program: str, source: str) -> str:
    """Return a program's path; skip the test, and say where to get it, if it is not installed."""
    found = shutil.which(program, path=os.pathsep.join([PLACES, os.environ["PATH"]]))
    if found is None:
        pytest.skip(f"`{program}` is not installed: {source}")
    return found


def conda_forge(package: str) -> str:
    """Return how to install a package of conda-forge."""
    return f"micromamba install -c conda-forge {package}"


def environment(home: Path) -> dict[str, str]:
    """Return a minimal environment, without local settings and with update checks disabled.

    The test must disable any other requests that the program would send to external hosts.
    """
    return {"PATH": os.environ["PATH"], "HOME": str(home), "CHECKPOINT_DISABLE": "1"}


@contextmanager
def started(
    command: Sequence[str | Path], directory: Path, *, name: str = "", **options: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program during the block; show the end of its log if the block fails."""
    log = directory / f"{name or Path(command[0]).name}.log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command,
            cwd=directory,
            env=environment(directory),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            **options,
        )
    try:
        yield process
    except BaseException:
        print(f"--- {log.name}:", log.read_text(errors="replace")[-6000:], sep="\n")
        raise
    finally:
        end(process)


def end(process: subprocess.Popen[bytes]) -> None:
    """Stop a process and its process group."""
    process.terminate()
    with suppress(subprocess.TimeoutExpired):
        process.wait(30)  # Nomad ends its jobs first, whose processes are not in its group
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def ask(
    url: str, method: str = "GET", body: Any = None, headers: dict[str, str] | None = None
) -> Any:
    """Send an HTTP request; return the body, parsed if it is JSON, or None if it is empty.

    Raises:

        HTTPError: The response has an error status.
    """
    data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
    with urlopen(Request(url, data, headers or {}, method=method), timeout=60) as answer:
        text = answer.read()
        is_json = text and "json" in answer.headers.get("Content-Type", "")
        return json.loads(text) if is_json else text


def answers(url: str, **options: Any) -> bool:
    """Return whether a request to `url` succeeds."""
    try:
        ask(url, **options)
    except HTTPError as error:
        error.close()
        return False
    except OSError:
        return False
    return True


def until_it_answers(process: subprocess.Popen[bytes], url: str, **options: Any) -> None:
    """Wait until a request to `url` succeeds; fail immediately if the process exits."""

    def up() -> bool:
        if process.poll() is not None:
            raise RuntimeError(f"{process.args!r} has ended")
        return answers(url, **options)

    until(up)
