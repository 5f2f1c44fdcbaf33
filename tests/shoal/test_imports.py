"""A program imports only the slow libraries that it uses."""

import os
import subprocess
import sys

import pytest

from tests.manual import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.smoke]

UNUSED = {"cryptography", "email", "tempfile", "time_machine", "shoal.remote", "shoal.testing"}


def test_the_first_example_imports_no_library_that_it_does_not_use(tmp_path):
    example = (ROOT / "README.md").read_text().split("```")[1].removeprefix("python")
    example = example.replace('"data"', '"data", bind="127.0.0.1:0"')
    program = f"import sys; start = set(sys.modules){example}print(*set(sys.modules) - start)"
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=True,
    )

    loaded = set(done.stdout.splitlines()[-1].split())
    assert "shoal.node.node" in loaded
    assert not loaded & UNUSED
