"""etcd's own integration tests, from Debian's `golang-etcd-server-dev`, with servers as processes.

`cluster.go` replaces the suite's cluster helper, `launcher.py` starts the servers, and `runner.py`
runs the tests.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.suites.etcd.runner import PACKAGES, SOURCE
from tests.suites.suite import TIMEOUT, Results, Selection, Side, Suite, Unavailable, install_step

HERE = Path(__file__).parent

#: The tests that CI runs.
QUICK = (
    "^Test(KV(Put|Range|Delete|Compact|Large)|Txn(Error|Success|Compare|Nested)|User|Role|Namespace"
    "|V3(Auth(User|Revision|NonAuth)|Election|Txn|Range|TooLarge|StorageQuota|WatchWith))"
)

_EDITS_BBOLT = "the test edits the server's bbolt file, and Shoal has none"

#: Each is in the compatibility table of the manual.
EXCEPTIONS = {
    "server.TestV3CorruptAlarm": _EDITS_BBOLT,
    "server.TestV3CorruptAlarmWithLeaseCorrupted": _EDITS_BBOLT,
    "server.TestV3LeaseFailover": "a leader without a quorum acknowledges no renewal",
    "client.TestDropReadUnderNetworkPartition": "a read is retried when the leader changes",
}


def install(directory: Path) -> None:
    """Compile the tests of both packages."""
    if not (SOURCE / "integration").exists() or not shutil.which("etcd"):
        raise Unavailable("install Debian's golang-etcd-server-dev, golang-go and etcd-server")
    helpers = SOURCE.glob("integration/*_test.go")  # the others need a server in their own process
    replaced = {str(path): "" for path in helpers if not path.name.startswith(("v3", "util_"))}
    replaced[str(SOURCE / "integration/cluster.go")] = str(HERE / "cluster.go")
    overlay = directory / "overlay.json"
    overlay.write_text(json.dumps({"Replace": replaced}))
    variables = {"GO111MODULE": "off", "GOPATH": str(SOURCE.parents[2]), "CGO_ENABLED": "0"}
    for program, package in PACKAGES.items():
        build = ("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", directory / program)
        install_step(*build, f"go.etcd.io/etcd/{package}", env=os.environ | variables)


def run(directory: Path, work: Path, side: Side, selection: Selection) -> Results:
    """Run the tests, in a private network if this user can create one."""
    command = [sys.executable, str(HERE / "runner.py"), str(directory), str(work), side]
    command += [selection.go_pattern(QUICK)]
    probe = ["unshare", "--net", "nft", "list", "tables"]
    if (
        shutil.which("unshare")
        and not subprocess.run(probe, capture_output=True, check=False).returncode
    ):
        command = ["unshare", "--net", *command, "--firewall"]
    variables = os.environ | {"SUITE_EXCEPTIONS": " ".join(EXCEPTIONS if side == "shoal" else ())}
    subprocess.run(command, check=True, timeout=TIMEOUT, env=variables, cwd=HERE.parents[2])
    return json.loads((work / "results.json").read_text())


SUITES = [Suite("etcd", install, run, EXCEPTIONS, (HERE / "cluster.go").read_text())]
