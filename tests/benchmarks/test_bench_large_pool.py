"""The model of a large pool takes a real agent through every action."""

import asyncio
import sys

import pytest

from tests.benchmarks.bench_large_pool import AGENTS, CROWD, run_round


@pytest.mark.slow
@pytest.mark.real_time
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_an_agent_among_a_few_modelled_members_loses_nothing():
    figures = asyncio.run(run_round(9, AGENTS["Shoal"]))

    assert figures[f"joins served, of {CROWD}"] == CROWD
    assert figures["a query's lost responses, %"] == 0
    assert figures["MiB after the join"] > 10
