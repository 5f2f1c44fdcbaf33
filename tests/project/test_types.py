"""Type checkers infer a result's type from its command, and accept the README's examples."""

import os
import re
import shutil
import subprocess
import sys

import pytest

import kvstore as kv
from kvstore.commands import Returns
from tests.manual import ROOT

TYPED_RESULTS = ROOT / "tests" / "shoal" / "typed_results.py"


def test_each_command_declares_the_result_that_it_documents():
    commands = set(kv.Command.__args__) - {kv.Check, kv.Unknown}  # The store refuses these two.

    for command in commands:
        (base,) = command.__orig_bases__
        documented = re.search(r"Result: `(\w+)`", command.__doc__)[1]
        assert base == Returns[f"results.{documented}"]


@pytest.mark.slow
def test_mypy_rejects_wrong_arguments_and_narrows_outputs():
    pytest.importorskip("mypy")
    calls = [TYPED_RESULTS.parent / name for name in ("typed_calls.py", "serf/typed_calls.py")]
    # Without further options, mypy reuses the cache from its check of the source.
    subprocess.run([sys.executable, "-m", "mypy", *calls, TYPED_RESULTS], cwd=ROOT, check=True)


@pytest.mark.slow
@pytest.mark.real_time
def test_pyright_accepts_the_results_and_the_examples_of_the_readme(tmp_path):
    pytest.importorskip("pyright")
    if not shutil.which("node"):
        pytest.skip("pyright needs Node.js")
    readme = (ROOT / "README.md").read_text()
    blocks = re.findall(r"^```python\n(.*?)^```$", readme, re.MULTILINE | re.DOTALL)
    for number, block in enumerate(blocks):
        name = "total" if "class Total" in block else f"example_{number}"
        (tmp_path / f"{name}.py").write_text(block)
    shutil.copy(TYPED_RESULTS, tmp_path)
    # Outside the checkout, pyright treats the packages as a library. The variable disables its
    # check for updates.
    env = {**os.environ, "PYTHONPATH": str(ROOT), "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}
    command = [sys.executable, "-m", "pyright", "--pythonpath", sys.executable]

    run = subprocess.run(
        command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False
    )

    assert len(blocks) >= 3
    assert run.stdout.startswith("0 errors, 0 warnings"), run.stdout
