"""Each simulated process has a separate copy of the program's modules."""

from __future__ import annotations

import importlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import patch

import pytest

import kvstore
import shoal.sync
from shoal.testing import Cluster
from shoal.testing.runner.decorator import play

pytestmark = pytest.mark.slow

#: A package as people write it: what it knows of itself lies in several modules.
FILES = {
    "__init__.py": "",
    "state.py": """
import threading

guard = threading.Lock()
seen = []
number = 0

def count():
    global number
    number += 1
    return number
""",
    "orders.py": """
from dataclasses import dataclass

@dataclass
class Order:
    number: int

@dataclass
class Cart:
    order: "Order"
""",
    "app.py": """
import pickle
import time
from enum import Enum
from typing import get_type_hints

from . import state
from .orders import Cart, Order

def main(name):
    with state.guard:
        state.seen.append(name)
        time.sleep(1.0)
    from shop_of_modules.lazy import known
    known.append(name)
    order = pickle.loads(pickle.dumps(Order(1)))
    assert isinstance(order, get_type_hints(Cart)["order"])
    print(time.monotonic(), state.seen, known)

async def serve(name):
    main(name)

class Declined(Exception):
    pass

class Speed(Enum):
    FAST = 1

async def order(name, charge, speed):
    try:
        charge(name)
    except Declined:
        print(pickle.loads(pickle.dumps(speed)) is Speed.FAST)

RETRIES = 5

class Gateway:
    SECONDS = 5
    def charge(self):
        return "paid"
    def ask(self):
        return "asked"

gateway = Gateway()
Bank = None

async def pay():
    print(RETRIES, Gateway.SECONDS, gateway.charge(), gateway.ask(), state.count())
    assert Bank in (None, Gateway)
""",
    "lazy.py": "known = []",
}


@pytest.fixture
def app(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ModuleType]:
    """The package's main module, as a test imports it."""
    package = tmp_path / "shop_of_modules"
    package.mkdir()
    for name, text in FILES.items():
        (package / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("shop_of_modules.app")
    for name in [name for name in sys.modules if name.startswith("shop_of_modules")]:
        del sys.modules[name]


@pytest.mark.parametrize("kind", ["blocking", "async", "partial"])
def test_nothing_of_a_module_is_shared_by_processes(app: ModuleType, kind: str) -> None:
    main = {"blocking": app.main, "async": app.serve, "partial": partial(app.main)}[kind]
    before = dict(sys.modules)

    async def test(cluster: Cluster) -> None:
        await cluster.run(main, virtual_minutes=0.1, arguments=lambda host: [host.name])
        assert sorted(cluster.printed) == [f"1.0 ['{name}'] ['{name}']" for name in cluster.hosts]

    play(test, 1, ("n1", "n2", "n3"))
    assert sys.modules == before


shop: Any = None  # as by `import shop`


def test_a_program_recognises_classes_that_the_test_passes(
    app: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As if both had one copy of the module."""
    monkeypatch.setitem(globals(), "shop", app)
    asked = []

    def charge(name: str) -> None:
        asked.append(name)
        raise shop.Declined

    async def around(name: str) -> None:
        await shop.order(name, charge, shop.Speed.FAST)

    def run(main: Callable[..., object]) -> None:
        async def test(cluster: Cluster) -> None:
            await cluster.run(main, virtual_minutes=0.1)
            assert cluster.printed == ["True"] * 2
            assert shop is app

        play(test, 1, ("n1", "n2"))

    run(partial(app.order, charge=charge, speed=app.Speed.FAST))
    run(around)
    assert sorted(asked) == ["n1", "n1", "n2", "n2"]


def test_a_tests_patches_apply_in_each_process(
    app: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    @shoal.testing.faults(seeds=1)
    async def test(cluster: Cluster) -> None:
        with patch.object(app.Gateway, "charge", return_value="free"):
            await cluster.run(app.pay, virtual_minutes=0.1)
        assert cluster.printed == ["1 6 free called 1"] * 3

    app.state.count()  # what the program has changed itself is no patch
    monkeypatch.setattr(app, "RETRIES", 1)
    monkeypatch.setattr(app, "Bank", app.Gateway)
    monkeypatch.setattr(app.Gateway, "SECONDS", 6)
    monkeypatch.setattr(app.gateway, "ask", lambda: "called")
    test()
    monkeypatch.undo()
    with pytest.raises(AssertionError, match="5 5 free asked 1"):
        test()


def test_a_librarys_registry_is_separate_for_each_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = tmp_path / "site-packages"
    installed.mkdir()
    (installed / "schedule.py").write_text("jobs = []")
    monkeypatch.syspath_prepend(installed)

    async def program(name: str) -> None:
        schedule = importlib.import_module("schedule")
        schedule.jobs.append(name)
        print(schedule.jobs)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        assert sorted(cluster.printed) == ["['n1']", "['n2']", "['n3']"]

    play(test, 1, ("n1", "n2", "n3"))


BLOCKING = """
import time
import shoal.sync
from shoal.testing.runner.decorator import play

def program(name):
    with shoal.sync.Node(name, directory=name) as node:
        time.sleep(1.0)
        print(len(node.members))

async def test(cluster):
    await cluster.run(program, virtual_minutes=0.1)

print(play(test, 1, ("n1",)).printed)
"""


def test_installed_shoal_keeps_its_own_clocks_and_locks(tmp_path: Path) -> None:
    """Where it lies among others' packages, which get simulated ones."""
    installed = tmp_path / "site-packages"
    installed.mkdir()
    (installed / "shoal").symlink_to(Path(shoal.__file__).parent)
    source = Path(kvstore.__file__).parents[1]
    for name in ("kvstore", "memberlist", "raft", "serfevents", "vivaldi"):
        (installed / name).symlink_to(source / name)
    # A compiled build has a part beside the packages.
    environment = {**os.environ, "PYTHONPATH": f"{installed}{os.pathsep}{source}"}
    command = [sys.executable, "-c", BLOCKING]
    assert subprocess.check_output(command, env=environment, cwd=tmp_path) == b"['1']\n"
