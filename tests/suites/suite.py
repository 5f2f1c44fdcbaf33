"""Shared support for third-party suites: their description, installation and result formats."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Literal
from xml.etree import ElementTree as ET

from attrs import field, frozen

#: The server under test: Shoal's, or the one that it replaces.
Side = Literal["shoal", "original"]

#: "passed", "failed" or "skipped", by test name.
Results = dict[str, str]

#: Where downloaded suites are kept between runs.
CACHE = Path(os.environ.get("SHOAL_SUITES") or Path.home() / ".cache" / "shoal-suites")

#: Seconds that one run of a suite may take.
TIMEOUT = 3600


class Unavailable(Exception):
    """A suite, or a program that it needs, cannot be installed."""


@frozen
class Selection:
    """The tests to run; all tests by default.

    Attributes:
        quick: Whether to run only the part that CI runs.
        names: The names of test functions, without their package, class or parameters.
    """

    quick: bool = False
    names: Sequence[str] = ()

    def go_pattern(self, quick: str) -> str:
        """Return the argument of `-test.list`, given the pattern of the quick part."""
        if self.names:
            return f"^({'|'.join(self.names)})$"
        return quick if self.quick else "^Test"

    def pytest_arguments(self, quick: str) -> list[str]:
        """Return pytest's `-k` option, given the expression for the quick part."""
        return ["-k", " or ".join(self.names) or (quick if self.quick else "")]


@frozen
class Suite:
    """The test suite of another project.

    Attributes:
        name: The suite's name on the command line.
        install: Installs the suite into a directory in the cache; raises `Unavailable`.
        run: Runs the suite, given that directory, an empty working directory, the side and the
            selection.
        exceptions: The tests that are known to pass only upstream, with the reasons.
        patch: Source code that the installation compiles into the suite. If the code has changed,
            the suite is installed again.
    """

    name: str
    install: Callable[[Path], None]
    run: Callable[[Path, Path, Side, Selection], Results]
    exceptions: Mapping[str, str] = field(factory=dict)
    patch: str = ""

    def installed(self) -> Path:
        """Return the suite's directory in the cache, and install the suite if necessary."""
        directory = CACHE / self.name
        marker = directory / "installed"
        if not marker.exists() or marker.read_text() != self.patch:
            directory.mkdir(parents=True, exist_ok=True)
            self.install(directory)
            marker.write_text(self.patch)
        return directory


@frozen
class Comparison:
    """The results of one suite on both sides.

    If `failures_only` is true, the upstream server ran only the tests that Shoal did not pass.
    """

    suite: Suite
    shoal: Results
    original: Results
    failures_only: bool = False

    @property
    def regressions(self) -> list[str]:
        """The tests that pass only upstream and are not known exceptions."""
        passed = {name for name, result in self.original.items() if result == "passed"}
        missed = {name for name in passed if self.shoal.get(name) != "passed"}
        return sorted(missed - self.suite.exceptions.keys())

    def __str__(self) -> str:
        names = sorted(self.shoal.keys() | self.original.keys())
        ours, theirs = (list(each.values()).count("passed") for each in (self.shoal, self.original))
        head = f"{self.suite.name}: {len(names)} tests; Shoal passes {ours}, the original {theirs}"
        if self.failures_only:
            names = [name for name in names if self.shoal.get(name) != "passed"]
            head += f" of the other {len(names)}"
        lines = [head]
        for name in names:
            shoal, original = (each.get(name, "not run") for each in (self.shoal, self.original))
            if shoal != original:
                reason = (
                    f" ({self.suite.exceptions[name]})" if name in self.suite.exceptions else ""
                )
                lines.append(f"  {name}: Shoal {shoal}, original {original}{reason}")
        return "\n".join(lines)


def compare(
    suite: Suite, work: Path, selection: Selection, *, failures_only: bool = False
) -> Comparison:
    """Run a suite on both sides; the logs stay below `work`.

    With `failures_only`, the upstream server runs only the tests that Shoal did not pass.
    """
    directory = suite.installed()

    def run(side: Side, tests: Selection) -> Results:
        folder = work / f"{suite.name}-{side}"
        folder.mkdir(parents=True)
        return suite.run(directory, folder, side, tests)

    shoal = run("shoal", selection)
    if failures_only and "passed" in shoal.values():
        missed = [name for name, result in shoal.items() if result != "passed"]
        functions = sorted({name.partition("[")[0].rpartition(".")[2] for name in missed})
        original = run("original", Selection(names=functions)) if missed else {}
        original = {name: original.get(name, "not run") for name in missed}
        return Comparison(suite, shoal, original, failures_only=True)
    original = run("original", selection)
    if "passed" not in original.values():
        raise RuntimeError(f"no test of {suite.name} passes with the original; see {work}")
    return Comparison(suite, shoal, original)


def install_step(*command: str | Path, **options: object) -> None:
    """Run a command that is part of an installation."""
    try:
        subprocess.run(command, check=True, capture_output=True, text=True, **options)  # type: ignore[call-overload]
    except FileNotFoundError as error:
        raise Unavailable(f"{command[0]} is not installed") from error
    except subprocess.CalledProcessError as error:
        raise Unavailable(f"{' '.join(map(str, command))} failed: {error.stderr[-500:]}") from error


def python_environment(directory: Path, *requirements: str) -> None:
    """Create a virtual environment with pytest and some packages."""
    install_step(sys.executable, "-m", "venv", directory / "venv")
    install_step(directory / "venv/bin/pip", "install", "pytest", "pytest-timeout", *requirements)


def run_pytest(directory: Path, work: Path, arguments: Sequence[str], **variables: str) -> Results:
    """Run pytest in the environment that `python_environment` created."""
    report = work / "report.xml"
    command = [str(directory / "venv/bin/python"), "-m", "pytest", f"--junitxml={report}"]
    command += ["--timeout=120", "-p", "no:cacheprovider", *arguments]
    _run(command, work, variables)
    results = {}
    for case in ET.parse(report).iter("testcase"):
        tags = {child.tag for child in case}
        result = "skipped" if "skipped" in tags else "passed"
        name = f"{case.get('classname')}.{case.get('name')}"
        results[name] = "failed" if tags & {"failure", "error"} else result
    return results


def run_go_tests(program: Path, work: Path, pattern: str, **variables: str) -> Results:
    """Run the tests of a compiled Go test program, each in its own process to survive panics."""
    listed = subprocess.run(
        [program, "-test.list", pattern], check=True, capture_output=True, text=True
    )
    results = {}
    for name in listed.stdout.split():
        command = ["go", "tool", "test2json", str(program), "-test.v", "-test.timeout=15m"]
        output = _run([*command, f"-test.run=^{name}$"], work, variables, log=name)
        events = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
        actions = {event["Action"] for event in events if event.get("Test") == name}
        results[name] = (
            "passed" if "pass" in actions else "skipped" if "skip" in actions else "failed"
        )
    return results


def _run(
    command: Sequence[str], work: Path, variables: Mapping[str, str], log: str = "suite"
) -> str:
    """Run a command and then end every process that it left behind; return its output."""
    path = work / f"{log}.log"
    with (
        path.open("w") as output,
        subprocess.Popen(
            command,
            cwd=work,
            env={**os.environ, "TMPDIR": str(work), **variables},
            stdout=output,
            stderr=output,
            start_new_session=True,
        ) as process,
    ):
        try:
            process.wait(TIMEOUT)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    return path.read_text(errors="replace")
