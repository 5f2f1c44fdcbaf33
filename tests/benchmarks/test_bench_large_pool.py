"""The model of a large pool takes a real agent through every action."""

import asyncio
import sys

import pytest

from tests.benchmarks.bench_large_pool import CROWD, EVENT_TIMEOUT, run_round
from tests.support.source import ROOT


@pytest.mark.slow
@pytest.mark.real_time
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_an_agent_among_a_few_modelled_members_loses_nothing():
    figures = asyncio.run(run_round(9, ROOT))

    assert figures["joins served"] == CROWD
    assert figures["a query's lost responses, %"] == 0
    assert figures["s until an event then leaves"] < EVENT_TIMEOUT
    assert figures["CPU s: a restart, and the next 5 s"] > 0
