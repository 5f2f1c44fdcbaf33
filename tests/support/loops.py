"""Runs a test on asyncio's own event loop and on uvloop."""

import asyncio

import pytest


def _on_asyncio(main):
    return asyncio.run(main)


def _on_uvloop(main):
    return pytest.importorskip("uvloop").run(main)


#: Passes the test a function `run` that stands for `asyncio.run`.
on_both_loops = pytest.mark.parametrize("run", [_on_asyncio, _on_uvloop], ids=["asyncio", "uvloop"])
