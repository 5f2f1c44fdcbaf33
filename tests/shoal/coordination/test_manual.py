"""The examples of the recipes page print what the page shows."""

import ast
import asyncio
import json
import re
from pathlib import Path

import pytest

import shoal
from tests.support.nodes import node, play

PAGE = (Path(__file__).parents[3] / "docs" / "how-to" / "recipes.md").read_text()
BLOCK = r"((?:(?!```).*\n)*)```\n"

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_each_example_prints_its_output(tmp_path, capsys):
    examples = re.findall(rf"```python\n{BLOCK}\n```text\n{BLOCK}", PAGE)
    assert len(examples) == PAGE.count("```python") - 1

    async def story():
        async with node("n1", tmp_path, tags={"role": "cache"}) as one:
            for source, output in examples:
                code = compile(source, "recipes.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
                await eval(code, {"asyncio": asyncio, "json": json, "shoal": shoal, "node": one})
                assert capsys.readouterr().out == output

    play(story)


def test_the_surrounding_program_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    source = re.findall(rf"```python\n{BLOCK}", PAGE)[0]

    exec(source.replace('"n1",', '"n1", bind="127.0.0.1:0",'), {})

    assert (tmp_path / "data").is_dir()
