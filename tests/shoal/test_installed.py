"""Shoal runs after `pip install` from a wheel, a source archive and a git URL.

Each installation uses a new virtual environment outside the checkout, with only base dependencies.
"""

from __future__ import annotations

import email
import os
import re
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

#: Omits the developer's `PYTHONPATH`, which an installed program must not need.
ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}

#: Makes a wheel and a source archive, in the folder that follows.
BUILD = (sys.executable, "-m", "hatchling", "build", "--directory")

MAIN_JOB = ("cluster", "--members", "2", "--duration", "2")


def run(*line: str | Path, folder: Path) -> str:
    done = subprocess.run(
        line, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def environment(folder: Path, *packages: str) -> Path:
    """Make a virtual environment with these packages; return its programs' folder."""
    run(sys.executable, "-m", "venv", "--without-pip", folder, folder=folder.parent)
    python = folder / "bin" / "python"
    pip = [sys.executable, "-m", "pip", "--python", str(python), "install", "--no-compile"]
    run(*pip, *packages, folder=folder.parent)
    return python.parent


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Build what can be installed; return pip's arguments, by kind."""
    folder = tmp_path_factory.mktemp("built")
    run(*BUILD, folder, folder=ROOT)
    (wheel,) = folder.glob("*.whl")
    (archive,) = folder.glob("*.tar.gz")
    with tarfile.open(archive) as packed:
        packed.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        packed.extractall(folder)
    repository = archive.with_name(archive.name.removesuffix(".tar.gz"))
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in (["init", "--quiet"], ["add", "."], ["commit", "--quiet", "--message=all"]):
        run(*git, *command, folder=repository)
    return {"wheel": str(wheel), "archive": str(archive), "git": f"git+file://{repository}"}


@pytest.mark.parametrize("kind", ["wheel", "archive", "git"])
def test_an_installed_shoal_runs_the_main_job(
    kind: str, sources: dict[str, str], tmp_path: Path
) -> None:
    programs = environment(tmp_path / "venv", sources[kind])
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()

    for line in ([programs / "shoal"], [programs / "python", "-m", "shoal"]):
        told = run(*line, *MAIN_JOB, folder=elsewhere)
        assert "all members know each other" in told
        assert re.search(r"^shoal-2 .* left$", told, re.MULTILINE)
    assert list(elsewhere.iterdir()) == []

    question = "import shoal; print(shoal.__version__, shoal.__path__[0])"
    version, place = run(programs / "python", "-c", question, folder=elsewhere).split()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert version == project["version"]
    assert Path(place, "py.typed").is_file()
    installed = {each.name.partition("-")[0] for each in Path(place).parent.glob("*.dist-info")}
    extras = {
        re.split(r"[^\w-]", each)[0].replace("-", "_")
        for extra in project["optional-dependencies"].values()
        for each in extra
    }
    assert installed & extras <= {"shoal"}  # which is in an extra for the sake of another


@pytest.mark.parametrize(
    "remote",
    [
        "https://somebody:secret@example.org/team/shoal.git",
        "ssh://git@example.org:2222/team/shoal",
        "git@example.org:team/shoal.git",
    ],
)
def test_the_metadata_links_to_where_the_source_came_from(
    remote: str, sources: dict[str, str], tmp_path: Path
) -> None:
    clone = tmp_path / "clone"
    run("git", "clone", "--quiet", sources["git"].removeprefix("git+file://"), clone, folder=ROOT)
    run("git", "remote", "set-url", "origin", remote, folder=clone)
    run(*BUILD, tmp_path, folder=clone)
    (archive,) = tmp_path.glob("*.tar.gz")
    unpacked = tmp_path / archive.name.removesuffix(".tar.gz")
    with tarfile.open(archive) as packed:
        packed.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        packed.extractall(tmp_path)
    run(*BUILD, tmp_path / "again", folder=unpacked)  # away from git, the links stay

    for folder in (tmp_path, tmp_path / "again"):
        (wheel,) = folder.glob("*.whl")
        with zipfile.ZipFile(wheel) as files:
            (name,) = (name for name in files.namelist() if name.endswith("/METADATA"))
            links = email.message_from_bytes(files.read(name)).get_all("Project-URL")
        assert links == [
            "Source, https://example.org/team/shoal",
            "Documentation, https://example.org/team/shoal#readme",
            "Issues, https://example.org/team/shoal/issues",
        ]
