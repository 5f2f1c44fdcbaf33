"""mypy and pyright report exactly the wrong calls in `typed_calls.py`."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.real_time

ROOT = Path(__file__).parents[3]
LINES = Path(__file__).with_name("typed_calls.py").read_text().splitlines()


@pytest.mark.slow
@pytest.mark.parametrize(
    "checker", [["mypy", "--follow-imports=silent"], ["pyright", "--pythonpath", sys.executable]]
)
def test_a_type_checker_reports_the_wrong_calls(checker, monkeypatch):
    pytest.importorskip(checker[0])
    if checker[0] == "pyright" and not shutil.which("node"):
        pytest.skip("pyright needs Node.js")
    monkeypatch.setenv("PYRIGHT_PYTHON_IGNORE_WARNINGS", "1")  # disables its update check
    command = [sys.executable, "-m", *checker, "tests/runtime/objects/typed_calls.py"]

    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout

    reported = {int(line) for line in re.findall(r"typed_calls\.py:(\d+):.*error", output)}
    assert reported == {number for number, line in enumerate(LINES, 1) if line.endswith("# wrong")}
