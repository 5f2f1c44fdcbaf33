"""Simulated programs receive command-line arguments and environment variables."""

from __future__ import annotations

import argparse
import asyncio
import importlib
import os
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from shoal.testing import Cluster, faults

pytestmark = pytest.mark.slow


def script() -> None:
    main()


def main(argv: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("name")
    parser.add_argument("--join", nargs="*")
    print(vars(parser.parse_args(argv)))


async def namespace(args: argparse.Namespace) -> None:
    print(vars(args))


class Command:
    """A program as `click` and `typer` make it: it takes anything, and reads `sys.argv`."""

    def __call__(self, *args: object, **options: object) -> None:
        main(*args, **options)  # type: ignore[arg-type]


def command_line(host: Any) -> list[str]:
    return [host.name, "--join", *host.others]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "arguments"),
    [
        (main, command_line),
        (main, lambda host: [command_line(host)]),
        (script, command_line),
        (Command(), command_line),
        (namespace, lambda host: [argparse.Namespace(name=host.name, join=host.others)]),
    ],
)
@faults(seeds=1, servers=2)
async def test_a_script_has_its_command_line(
    cluster: Cluster, program: Callable[..., object], arguments: Callable[[Any], Sequence[Any]]
) -> None:
    await cluster.run(program, arguments=arguments, virtual_minutes=0.1)
    assert sorted(cluster.printed) == [
        "{'name': 'n1', 'join': ['127.0.1.2:7946']}",
        "{'name': 'n2', 'join': ['127.0.1.1:7946']}",
    ]


def test_wrong_arguments_get_no_advice_to_pass_arguments() -> None:
    @faults(seeds=1)
    async def test(cluster: Cluster) -> None:
        await cluster.run(main, arguments=lambda _: ["a", "b"], virtual_minutes=0.1)

    with pytest.raises(ValueError, match=r"does not accept the arguments \['a', 'b'\]\n"):
        test()


async def shop(name: str, others: Sequence[str], pay: Callable[[str], None]) -> None:
    pay(f"{name} {len(others)}")


@faults(seeds=1)
async def test_a_program_receives_arguments_bound_with_partial(cluster: Cluster) -> None:
    paid: list[str] = []
    await cluster.run(partial(shop, pay=paid.append), virtual_minutes=0.1)
    assert sorted(paid) == ["n1 2", "n2 2", "n3 2"]


@pytest.mark.parametrize("program", [shop, partial(shop)])
@faults(seeds=1)
async def test_a_missing_argument_gets_advice(
    cluster: Cluster, program: Callable[..., object]
) -> None:
    with pytest.raises(
        TypeError, match=r"the parameter 'pay' of .*functools.partial\(main, pay=...\)"
    ):
        await cluster.run(program)


@faults(seeds=1, servers=2)
async def test_each_process_has_its_own_environment(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SHOP", "open")

    async def settled() -> None:
        for _ in range(2):
            print(os.environ["SHOP"], os.getenv("SHOP_PORT"), os.environ.get("SHOP_NAME"))
            os.environ["SHOP"] = "closed"
            await asyncio.sleep(1.0)

    await cluster.run(
        settled,
        environment=lambda host: {"SHOP_NAME": host.name, "SHOP_PORT": 80},
        virtual_minutes=0.1,
    )
    assert sorted(cluster.printed) == [
        *("closed 80 n1", "closed 80 n2", "open 80 n1", "open 80 n2"),
    ]
    assert os.environ["SHOP"] == "open"
    assert "SHOP_PORT" not in os.environ


SCRIPT = """
import sys
import time

def main(argv=sys.argv[1:]):
    time.sleep(1.0)
    print(*argv)
"""


@pytest.mark.slow
def test_a_command_line_default_becomes_the_process_default(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "script_with_default.py").write_text(SCRIPT)
    monkeypatch.syspath_prepend(tmp_path)
    program = importlib.import_module("script_with_default").main

    @faults(seeds=1, servers=2)
    async def test(cluster: Cluster) -> None:
        await cluster.run(program, arguments=lambda host: [host.name, 5], virtual_minutes=0.1)
        assert sorted(cluster.printed) == ["n1 5", "n2 5"]

    test()
