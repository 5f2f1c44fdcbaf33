"""The guide's extension that uses the store."""

import re

import pytest

import kvstore as kv
from raft.statemachine import Extended, for_extension
from tests.manual import blocks

GUIDE = "../kvstore/README.md"


@pytest.mark.slow
def test_the_example_prints_its_output(capsys):
    [script] = [each for each in blocks(GUIDE, "python") if "asyncio.run" in each]
    exec(script, {})

    assert [capsys.readouterr().out] == blocks(GUIDE, "text")


def test_an_early_request_has_the_documented_result():
    expected = eval(re.search(r"result equals\s+`(.*?)`", kv.Replica.__doc__)[1], vars(kv).copy())
    both = Extended(kv.Replica(), kv.Replica(), from_version=2)

    assert both.apply(1, for_extension(b"x"), 1) == both.query(for_extension(b""), 1) == expected
