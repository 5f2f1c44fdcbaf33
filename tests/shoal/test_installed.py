"""Shoal runs after `pip install` from a wheel, a source archive and a git URL.

Each installation uses a new virtual environment outside the checkout, with only base dependencies.
"""

from __future__ import annotations

import email
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.manual import blocks
from tests.support.guide_service import four_ports
from tests.support.ports import free_port
from tests.support.reports import copy_folder, free_network
from tests.support.waiting import wait_until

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
    line = [programs / "python", "-m", "shoal.server", "--dev"]
    told = subprocess.run(line, cwd=elsewhere, env=ENVIRONMENT, capture_output=True, check=False)
    assert told.stderr.endswith(b"needs Shoal's extra `http`: run `pip install aiohttp`\n")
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


def test_the_toolkit_runs_without_the_runtime(sources, tmp_path, monkeypatch):
    def start(folder, *words):
        """Start a program, and return a function that waits for a text in its output."""
        log = folder / f"{words[1]}.log"
        output = stack.enter_context(log.open("w"))
        options = {"cwd": folder, "env": ENVIRONMENT, "stdout": output, "stderr": output}
        process = stack.enter_context(subprocess.Popen([python, "-u", *words], **options))
        stack.callback(process.kill)
        return lambda text: wait_until(lambda: text in log.read_text(), log.read_text, timeout=60)

    monkeypatch.setitem(ENVIRONMENT, "KEY", "5e" * 32)
    monkeypatch.setitem(ENVIRONMENT, "CREDENTIALS_DIRECTORY", "secrets")
    python = environment(tmp_path / "venv", f"{sources['wheel']}[http]", "hypothesis") / "python"
    (runtime,) = tmp_path.glob("venv/lib/*/site-packages/shoal/runtime")
    shutil.rmtree(runtime)
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    gossip, total, cluster, _, test = blocks("../README.md", "python")
    (tmp_path / "total.py").write_text(total)
    (tmp_path / "cluster.py").write_text(re.sub(r"700\d", lambda _: str(free_port()), cluster))
    reports, host = copy_folder(tmp_path / "reports"), f"{free_network()}.1"

    assert "Killed the leader" in run(python, "-m", "examples.registry", folder=tmp_path)
    assert "MemberFailed c" in run(python, "-c", gossip, folder=tmp_path)
    assert "[5, 5, 5]" in run(python, "total.py", folder=tmp_path)
    run(python, "-c", f"{test}test_replicas_agree()", folder=tmp_path)
    with ExitStack() as stack:
        for wait_for in [start(tmp_path, "cluster.py", name) for name in "abc"]:
            wait_for("with leader")
        start(reports, "server.py", "a", f"{host}:7900", "--alone")("is saved")
        assert run(python, "client.py", f"https://{host}:7903", folder=reports) == "visit 1\n"
        start(tmp_path, "-m", "shoal.server", "--dev", str(four_ports() + 3))("caught up")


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
