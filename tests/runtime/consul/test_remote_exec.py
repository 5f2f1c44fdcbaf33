"""An agent runs jobs in the formats that HashiCorp's `consul exec` writes."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import pytest

from shoal.runtime.servers.consul.agent.remote_exec import RemoteExec
from shoal.runtime.servers.consul.command import exec as exec_command

pytestmark = pytest.mark.real_time


def run_job(job: dict[str, Any]) -> tuple[bytes, int]:
    """Run `job`, and return the job's output and exit code."""

    async def run() -> tuple[bytes, int]:
        written: dict[str, bytes] = {}
        exited = asyncio.Event()

        async def read(*_: Any) -> Any:
            return SimpleNamespace(value={"Value": json.dumps(job)})

        async def write(_token: str, _put: Any, key: str, value: bytes, *_: Any) -> bool:
            written[key.removeprefix("p/s/n/")] = value
            if key.endswith("/exit"):
                exited.set()
            return True

        client: Any = SimpleNamespace(read=read, write=write)
        jobs = RemoteExec("n", client, str)
        jobs.start_job({"Payload": json.dumps({"Prefix": "p", "Session": "s"})})
        await asyncio.wait_for(exited.wait(), 10)
        await jobs.close()
        output = b"".join(value for key, value in written.items() if key.startswith("out/"))
        return output, int(written["exit"])

    return asyncio.run(run())


def test_args_are_run_without_a_shell() -> None:
    assert run_job({"Args": ["echo", "$HOME;", "a  b"]}) == (b"$HOME; a  b\n", 0)
    assert run_job({"Args": ["false"]}) == (b"", 1)


def test_a_missing_program_is_reported() -> None:
    output, code = run_job({"Args": ["/no/such/program"]})

    assert b"/no/such/program" in output
    assert code == 255


@pytest.mark.parametrize(("args", "warns"), [(None, False), ([], False), ("a", True), ([1], True)])
def test_the_command_is_run_if_args_are_empty_or_invalid(
    args: Any, warns: bool, caplog: pytest.LogCaptureFixture
) -> None:
    assert run_job({"Command": "echo a", "Args": args}) == (b"a\n", 0)
    assert ("not a list of strings" in caplog.text) == warns


def test_a_long_wait_does_not_exceed_the_socket_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0

    def ask(*request: Any, timeout: float = 60.0, **_: Any) -> Any:
        nonlocal now
        wait = float(request[3].get("wait", "0s").removesuffix("s"))
        assert wait * 17 / 16 < timeout  # an agent adds up to 1/16 of the wait as jitter
        now += wait
        return SimpleNamespace(index=1, json=[])

    line: Any = SimpleNamespace(client=SimpleNamespace(ask=ask), seconds=lambda *_: 200.0)
    monkeypatch.setattr(exec_command, "time", SimpleNamespace(monotonic=lambda: now))

    exec_command._follow(line, "p/s/")

    assert now == 200
