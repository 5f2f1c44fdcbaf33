"""Runs a scenario of the overload benchmark in a process of its own."""

import json
import subprocess
import sys

from tests.support.source import ROOT

PROGRAM = """
import json, sys
from tests.benchmarks.bench_overload import SCENARIOS, simulate
print(json.dumps(simulate(SCENARIOS[sys.argv[1]], 1)))
"""


def run_scenario(name):
    """Return the scenario's figures for seed 1, with `failed` as a number."""
    result = json.loads(subprocess.check_output([sys.executable, "-c", PROGRAM, name], cwd=ROOT))
    return result | {"failed": sum(result.get("failed", {}).values())}
