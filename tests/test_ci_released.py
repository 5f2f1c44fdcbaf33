"""The CI stage `released` passes only if the check completes, and reports only accepted lines."""

import subprocess
import sys

import pytest

from tests.support.source import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="needs bash")]

ACCEPTED = "API: one"


@pytest.mark.parametrize(
    ("lines", "code", "passes"),
    [
        (["all that earlier releases promised works"], 0, True),
        ([ACCEPTED, "known: API: other", "1 lines about what broke"], 1, True),
        ([ACCEPTED, "API: other", "2 lines about what broke"], 1, False),
        ([f"{ACCEPTED} more", "1 lines about what broke"], 1, False),
        (["# comment", "1 lines about what broke"], 1, False),
        (["", "1 lines about what broke"], 1, False),
        ([ACCEPTED], 1, False),
        ([ACCEPTED, "1 lines about what broke"], 2, False),
        ([], 1, False),
    ],
)
def test_the_result_and_the_output(tmp_path, lines, code, passes):
    (tmp_path / "released").write_bytes((ROOT / ".ci" / "released").read_bytes())
    (tmp_path / "released-accepted.txt").write_text(f"# comment\n\n{ACCEPTED}\n")
    text = "".join(f"{line}\n" for line in lines)
    command = ["bash", tmp_path / "released", "sh", "-c", f"cat; exit {code}"]

    result = subprocess.run(command, input=text, capture_output=True, text=True, check=False)

    assert (result.returncode == 0) is passes
    assert result.stdout.startswith(text)
