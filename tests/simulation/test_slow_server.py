"""The cells of `bench_slow_server` that need each rule of the client and of the server."""

import json
import subprocess
import sys

import pytest

from tests.support.source import ROOT

pytestmark = pytest.mark.simulation

PROGRAM = """
import json, sys
from tests.benchmarks.bench_slow_server import measure
print(json.dumps(measure(*sys.argv[1:])))
"""


@pytest.mark.parametrize(
    "cell",
    [
        ("is frozen", "follower", "balancer"),
        ("loses the messages that it sends", "follower", "balancer"),
        ("takes 2 s for a sync", "follower", "balancer"),
        ("takes 20 ms for `apply`", "leader", "listed"),
    ],
    ids=", ".join,
)
def test_a_client_keeps_its_rate(cell):
    output = subprocess.check_output([sys.executable, "-c", PROGRAM, *cell], cwd=ROOT)
    first, second, failed, new_terms, _ = json.loads(output)

    assert first >= 0.7
    assert second >= 0.9
    assert (failed, new_terms) == (0, 0)
