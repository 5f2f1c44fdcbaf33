"""The watchdog's script in each shell that `/bin/sh` may be on Linux."""

import os
import shutil
import signal
import subprocess
from contextlib import suppress

import pytest

from shoal.base.process.watchdog import _WATCHDOG

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.mark.parametrize(
    "shell", ["dash", "bash", pytest.param("busybox", marks=pytest.mark.interop)]
)
def test_a_command_that_outlasts_sigterm_is_killed(shell):
    if not (path := shutil.which(shell)):
        pytest.skip(f"{shell} is not installed")
    script = "trap 'echo told' TERM; echo ready; while :; do sleep 0.05; done"
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(["sh", "-c", script], process_group=0, **pipes) as command:
        try:
            assert command.stdout.readline() == b"ready\n"
            line = ["sh", "-c", _WATCHDOG, "sh", "10"]
            subprocess.run(line, executable=path, input=b"%d\n" % command.pid, env={}, check=True)

            assert command.wait(10) == -signal.SIGKILL
            assert command.stdout.read() == b"told\n"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(command.pid, signal.SIGKILL)
