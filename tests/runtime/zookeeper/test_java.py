"""ZooKeeper's command-line client and Curator's recipes, both of which need Java.

The Curator tests are skipped unless Debian's `libcurator-recipes-java` and a JDK are installed.

    python -m pytest --all tests/runtime/zookeeper/test_java.py
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import shoal.zookeeper
from shoal.zookeeper import RunningServer
from tests.interop.conftest import required
from tests.interop.servers import JAVA

pytestmark = pytest.mark.interop

JARS = Path("/usr/share/java")

RECIPES = """\
a second holder: false
the next holder: true
a second leader: false
the next leader: true
a counter: 5
a cache: [NODE_CHANGED /tree/a, NODE_CREATED /tree, NODE_CREATED /tree/a, NODE_DELETED /tree/a]
a node that comes back: true
a barrier: true
"""


@pytest.fixture(scope="module")
def server() -> Iterator[RunningServer]:
    with shoal.zookeeper.server(enforceQuota="true") as running:
        yield running


def java(*words: str, text: str = "") -> tuple[str, str]:
    """Run a program with the jars of the system; return its output, and its errors."""
    path = ":".join(str(jar) for jar in JARS.glob("*.jar") if "slf4j-simple" not in jar.name)
    program = required(JAVA, "java", "zookeeper")
    line = [program, "-cp", path, *words]
    done = subprocess.run(
        line, check=False, input=text, capture_output=True, text=True, timeout=120
    )
    return done.stdout, done.stderr


@pytest.mark.essential
def test_quotas_match_zookeepers_command_line(server: RunningServer) -> None:
    def cli(*commands: str) -> tuple[str, str]:
        main = "org.apache.zookeeper.ZooKeeperMain"
        return java(main, "-server", str(server), text="\n".join([*commands, "quit\n"]))

    said, errors = cli(
        "create /t data", "create /t/e", "setquota -N 2 /t", "listquota /t", "create /t/more"
    )
    assert "countHardLimit=2" in said
    assert "Output stat for /t count=2,bytes=4" in said
    assert "Quota has exceeded : /t/more" in errors  # and it ends

    _, errors = cli("delquota -N /t", "create /t/more")
    assert "Created /t/more" in errors


def test_curator_s_recipes_work(server: RunningServer) -> None:
    if not (JARS / "curator-recipes.jar").exists() or shutil.which("javac") is None:
        pytest.skip("apt-get install libcurator-recipes-java default-jdk-headless")
    assert java(str(Path(__file__).with_name("Recipes.java")), str(server))[0] == RECIPES
