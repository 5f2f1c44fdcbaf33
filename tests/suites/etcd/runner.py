"""Runs the compiled tests: `python runner.py PROGRAMS WORK SIDE PATTERN`.

Each test runs in its own process. `WORK` receives the logs and `results.json`. With `--firewall`,
which must be used only in a new network namespace, tests can partition the servers. A test
that fails runs once more, unless the variable `SUITE_EXCEPTIONS` lists the test.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SOURCE = Path("/usr/share/gocode/src/go.etcd.io/etcd")

#: The Go packages, by the names of their test programs.
PACKAGES = {"server.test": "integration", "client.test": "clientv3/integration"}

#: Tests that run concurrently; most of a test's time is spent waiting.
WORKERS = 6

#: Each server has its own group ID and address. `cut` holds the pairs that cannot communicate.
FIREWALL = """
table ip suite {
  set cut { typeof meta skgid . ip daddr; }
  chain output {
    type filter hook output priority 0;
    meta skgid . ip daddr @cut drop
  }
}
"""


def run_test(program: Path, work: Path, name: str, variables: dict[str, str]) -> str:
    """Run one test; return "passed", "failed" or "skipped"."""
    folder = work / f"{program.stem}.{name}"
    directory = folder / PACKAGES[program.name]
    for path in (directory, folder / "integration", folder / "data"):
        path.mkdir(parents=True, exist_ok=True)
    for fixtures in ("fixtures", "fixtures-expired"):
        (folder / "integration" / fixtures).symlink_to(SOURCE / "integration" / fixtures)
    done = subprocess.run(
        [program, "-test.v", "-test.timeout=180s", f"-test.run=^{name}$"],
        cwd=directory,
        env=variables | {"SUITE_DATA": str(folder / "data"), "TMPDIR": str(folder / "data")},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    (folder / "test.log").write_bytes(done.stdout)
    found = re.search(rf"^--- (PASS|SKIP): {name} ".encode(), done.stdout, re.MULTILINE)
    if found is None:
        return "failed"
    shutil.rmtree(folder, ignore_errors=True)
    return "passed" if found[1] == b"PASS" else "skipped"


def main(programs: str, folder: str, side: str, pattern: str, firewall: str = "") -> None:
    """Run the tests whose names match `pattern`."""
    work = Path(folder)
    variables = os.environ | {"SUITE_LAUNCHER": f"@shoal-suite-{os.getpid()}"}
    if firewall:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        subprocess.run(["nft", "-f", "-"], input=FIREWALL, text=True, check=True)
        variables["SUITE_FIREWALL"] = "1"
    tests = {}
    for program in (Path(programs) / name for name in PACKAGES):
        listed = subprocess.check_output([program, "-test.list", pattern], text=True)
        tests |= {f"{program.stem}.{name}": (program, work, name) for name in listed.split()}
    command = [
        sys.executable,
        str(Path(__file__).with_name("launcher.py")),
        variables["SUITE_LAUNCHER"],
    ]
    command += ["etcd"] if side == "original" else []
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=variables, stdin=pipe, stdout=pipe) as launcher:
        launcher.stdout.readline()
        with ThreadPoolExecutor(WORKERS) as pool:
            outcomes = pool.map(lambda test: run_test(*test, variables), tests.values())
            results = dict(zip(tests, outcomes, strict=True))
        # Many tests assume an idle host, so a failed test runs again, with fewer beside it.
        known = variables.get("SUITE_EXCEPTIONS", "").split()
        failed = [name for name in results if results[name] == "failed" and name not in known]
        (work / "again").mkdir()
        again = [(tests[name][0], work / "again", tests[name][2], variables) for name in failed]
        with ThreadPoolExecutor(WORKERS // 2) as pool:
            results |= zip(failed, pool.map(lambda test: run_test(*test), again), strict=True)
    (work / "results.json").write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main(*sys.argv[1:])
