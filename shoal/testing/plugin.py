"""An optional pytest plugin: `pytest -p shoal.testing.plugin --shoal-seeds 200`.

The plugin adds command-line options. At the end of the pytest run, the plugin prints the summary of
seeds and faults for each simulated test that passed.

`PYTEST_DONT_REWRITE`: a program may import this module before it starts pytest.
"""

from __future__ import annotations

from typing import Any

import pytest

from shoal.testing.runner.decorator import DETERMINISM, SEEDS
from shoal.testing.runner.summary import PREFIX


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the `--shoal-...` command-line options to pytest."""
    group = parser.getgroup("shoal", "simulation with shoal.testing")
    group.addoption(
        "--shoal-seeds",
        metavar="N|FIRST-LAST",
        help="number or range of seeds to run for each test",
    )
    group.addoption(
        "--shoal-check-determinism",
        action="store_const",
        const="1",
        help="run each seed twice, and report the first event that differs",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Copy the command-line options to the environment variables that the simulator reads."""
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    for option, variable in (("shoal_seeds", SEEDS), ("shoal_check_determinism", DETERMINISM)):
        if (value := config.getoption(option)) is not None:
            patch.setenv(variable, value)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Copy the summary line of each simulated test that passed to pytest's terminal summary."""
    for report in terminalreporter.stats.get("passed", ()):
        for line in report.capstdout.splitlines():
            if line.startswith(PREFIX):
                terminalreporter.write_line(f"{report.nodeid}: {line.removeprefix(PREFIX)}")
