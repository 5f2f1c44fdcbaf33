"""OpenTofu and Terraform store and lock their state in `shoal consul`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from shoal.consul import testing
from tests.interop.programs.running import answers, ask, conda_forge, environment, find

pytestmark = pytest.mark.interop


def test_a_state_is_locked_while_it_changes(tmp_path: Path) -> None:
    tofu = find("tofu", conda_forge("opentofu"))
    with testing.server() as consul:
        (tmp_path / "look.py").write_text(
            f"""
from urllib.request import urlopen
with urlopen("{consul.url}/v1/kv/states/web/.lockinfo?raw") as answer, open("seen", "wb") as file:
    file.write(answer.read())
"""
        )
        (tmp_path / "main.tf").write_text(
            f"""
            terraform {{
              backend "consul" {{
                address = "127.0.0.1:{consul.port}"
                scheme  = "http"
                path    = "states/web"
              }}
            }}
            resource "terraform_data" "slow" {{
              provisioner "local-exec" {{
                command = "{sys.executable} look.py"
              }}
            }}
            output "colour" {{ value = "blue" }}
            """
        )

        def run(*command: str) -> str:
            done = subprocess.run(
                [tofu, *command, "-no-color"],
                cwd=tmp_path,
                env=environment(tmp_path),
                capture_output=True,
                text=True,
                check=False,
            )
            return done.stdout + done.stderr

        assert "successfully initialized" in run("init")
        assert "Apply complete! Resources: 1 added" in run("apply", "-auto-approve")

        assert "OperationTypeApply" in (tmp_path / "seen").read_text()
        kept = f"{consul.url}/v1/kv/states/web"
        assert not answers(f"{kept}/.lockinfo")
        assert b'"blue"' in ask(f"{kept}?raw")

        session = ask(f"{consul.url}/v1/session/create", "PUT", {"LockDelay": "0s"})["ID"]
        assert ask(f"{kept}/.lock?acquire={session}", "PUT", b"") is True
        assert "Error acquiring the state lock" in run("apply", "-auto-approve", "-lock-timeout=1s")
