"""The tests in the manual pass as written."""

from __future__ import annotations

import inspect
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings

from shoal.testing.sim.fault_plan import KINDS
from tests.runtime.testing.support import write_module

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "how-to" / "testing.md").read_text()
SHOP, *BLOCKS = re.findall(r"^```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


@pytest.mark.slow
@pytest.mark.parametrize("block", BLOCKS, ids=lambda block: block.split("def test_")[-1][:20])
def test_an_example_passes(block, monkeypatch, request, tmp_path):
    write_module(monkeypatch, tmp_path, "shop", SHOP)
    monkeypatch.setenv("SHOAL_SEED", "1")
    before = settings.get_current_profile_name()
    settings.register_profile("few", max_examples=3)
    settings.load_profile("few")
    try:
        names: dict[str, Any] = {"__name__": __name__}
        exec(block, names)
        (test,) = (value for name, value in names.items() if name.startswith("test_"))
        needs_server = "shoal_server" in inspect.signature(test).parameters
        test(request.getfixturevalue("shoal_server")) if needs_server else test()
    finally:
        settings.load_profile(before)


PUT = 'await store.put(f"guests/{guest}", b"%d" % seat)'


@pytest.mark.slow
@pytest.mark.parametrize(
    ("right", "wrong", "message"),
    [
        ('get("last-seat")', 'get("last-seat", stale=True)', "printed more than once"),
        (PUT, f"with suppress(shoal.ShoalError): {PUT}", "values were lost"),
        ('store.lock("seats")', "nullcontext()", "printed more than once"),
    ],
    ids=["stale read", "swallowed error", "no lock"],
)
def test_the_first_test_under_faults_finds_a_bug(right, wrong, message, monkeypatch, tmp_path):
    monkeypatch.setattr("shoal.testing.runner.decorator.TRIES", 0)  # no shrinking
    source = "from contextlib import nullcontext, suppress\n" + SHOP.replace(right, wrong)
    write_module(monkeypatch, tmp_path, "shop", source)
    names = {"__name__": __name__}
    exec(BLOCKS[1], names)

    with pytest.raises(AssertionError, match=message):
        names["test_each_guest_keeps_a_seat_of_their_own"]()


@pytest.mark.slow
def test_the_example_with_a_file_fails_without_its_fsync(monkeypatch):
    monkeypatch.setattr("shoal.testing.runner.decorator.TRIES", 0)  # no shrinking
    (block,) = (block for block in BLOCKS if "os.fsync" in block)
    names = {"__name__": __name__}
    exec(block.replace("os.fsync(", "("), names)

    with pytest.raises(AssertionError, match="loses unsynced data: issued"):
        names["test_no_id_is_issued_twice"]()


def test_the_reference_lists_every_kind_of_fault():
    page = (DOCS / "reference" / "simulation.md").read_text()
    section = page.partition("## Faults")[2].partition("\n## ")[0]

    assert set(re.findall(r"^\| `([a-z ]+)`", section, re.MULTILINE)) == set(KINDS)


USERS_TEST = """
import shoal.testing

@shoal.testing.faults
async def test_it(cluster):
    await cluster.run(lambda: None, virtual_minutes=2)
"""


@pytest.mark.slow
def test_the_plugin_sets_the_seeds_and_prints_the_summary(tmp_path):
    (tmp_path / "test_it.py").write_text(USERS_TEST)
    command = [sys.executable, "-m", "pytest", "-p", "shoal.testing.plugin", "--shoal-seeds", "3"]

    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)

    assert "test_it.py::test_it: 3 seeds, 6.0 virtual minutes" in done.stdout
