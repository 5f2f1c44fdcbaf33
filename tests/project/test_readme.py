"""The README's code runs, and its commands are the commands that CI runs.

pytest runs the `>>>` examples directly (`--doctest-glob=README.md`).
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.releases import RELEASES
from tests.support.source import PACKAGES

ROOT = Path(__file__).resolve().parents[2]

README = (ROOT / "README.md").read_text()


def blocks(language: str) -> list[str]:
    """Return the fenced blocks of one language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", README, re.MULTILINE | re.DOTALL)


def commands() -> list[str]:
    """Return the commands for a fresh machine."""
    return [block.removesuffix("\n") for block in blocks("bash")]


# --- commands


def test_there_are_two_commands_the_main_job_and_the_tests() -> None:
    main_job, tests = commands()

    assert main_job.endswith(".venv/bin/python -m examples.registry")
    assert tests.endswith("-m pytest -n auto")


def test_each_command_is_one_line_that_begins_with_a_new_virtual_environment() -> None:
    for command in commands():
        venv, install, run = command.split(" && ")

        assert "\n" not in command
        assert venv == "python3 -m venv .venv"
        assert install.startswith(".venv/bin/pip install ")
        assert run.startswith(".venv/bin/")


def test_ci_runs_the_same_two_commands() -> None:
    shown = subprocess.run(
        ["bash", ROOT / ".ci" / "run", "--commands"], capture_output=True, text=True, check=True
    )

    assert shown.stdout.splitlines() == commands()


# --- what it shows


@pytest.mark.parametrize("package", PACKAGES)
def test_each_package_has_a_page_with_an_example_that_is_run(package: str) -> None:
    page = (ROOT / package / "README.md").read_text()

    assert re.search(rf"^>>> .*from {package}[. ]", page, re.MULTILINE)


def test_the_manual_lists_the_commit_of_each_release_that_tests_run() -> None:
    text = (ROOT / "docs" / "project" / "compatibility.md").read_text()

    assert RELEASES.items() <= set(re.findall(r"^\| ([\d.]+) \| `(\w+)` \|$", text, re.MULTILINE))


FOLDERS = (*PACKAGES, "docs", "examples", "shoal", "tests")
PAGES = [ROOT / "README.md", *sorted(page for it in FOLDERS for page in (ROOT / it).rglob("*.md"))]


@pytest.mark.parametrize("page", PAGES, ids=[str(page.relative_to(ROOT)) for page in PAGES])
def test_every_link_leads_somewhere(page: Path) -> None:
    for place in re.findall(r"\]\((?!https?:)([^)]+)\)", page.read_text()):
        path, _, anchor = place.partition("#")
        target = page.parent / path if path else page
        assert target.exists(), place
        if anchor:
            titles = re.findall(r"^#+ (.*)$", target.read_text(), re.MULTILINE)
            anchors = [re.sub(r"[^\w\- ]", "", each.lower()).replace(" ", "-") for each in titles]
            assert anchor in anchors, place
