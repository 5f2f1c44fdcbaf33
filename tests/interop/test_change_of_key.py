"""The real `serf` command rotates the key of a running cluster."""

from __future__ import annotations

import subprocess
from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path

import pytest

from shoal.command.main import main
from tests.support.ports import free_place
from tests.support.serve import Process, serve

pytestmark = pytest.mark.interop

OLD, NEW = (b64encode(bytes([number]) * 32).decode() for number in (1, 2))


def test_members_and_servers_take_the_new_key_and_forget_the_old_one(
    serf: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ExitStack() as running:
        server = serve(tmp_path, "--name", "n1", "--key", OLD)
        running.callback(server.end)
        place = server.wait_for(r"listens on ([\d.:]+)")[1]
        rpc = free_place()
        words = f"-encrypt={OLD}", f"-join={place}"
        operator = Process(
            "agent", "-node=ops", f"-bind={free_place()}", f"-rpc-addr={rpc}", *words
        )
        running.callback(operator.end)
        # As in Serf, a change of tags right after it takes the place of a join.
        operator.wait_for("EventMember(Join|Update): n1")

        for change in (f"-install={NEW}", f"-use={NEW}", f"-remove={OLD}", "-list"):
            line = [serf, "keys", f"-rpc-addr={rpc}", change]
            done = subprocess.run(line, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr

        assert f"{NEW}  [2/2]" in done.stdout
        assert OLD not in done.stdout
        assert main(["members", "--at", place, "--key", NEW]) == 0
        assert "n1" in capsys.readouterr().out
