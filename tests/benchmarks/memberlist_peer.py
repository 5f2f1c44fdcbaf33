"""Build a Go program that runs the `bench_memberlist` workloads on hashicorp/memberlist.

Requires Debian's `golang-go` and `golang-github-hashicorp-memberlist-dev`. The measured functions
are unexported, so `peers/go_memberlist.go` is added to a copy of the library's package.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

GO_PATH = Path("/usr/share/gocode")
PACKAGE = "github.com/hashicorp/memberlist"
MAIN = f'package main\n\nimport "{PACKAGE}"\n\nfunc main() {{ memberlist.Measure() }}\n'


def available() -> bool:
    """Return whether Go and the library are installed."""
    return shutil.which("go") is not None and (GO_PATH / "src" / PACKAGE).is_dir()


def build(folder: Path) -> Callable[[], dict[str, float]]:
    """Build the program; return a function that runs it and returns CPU microseconds by row."""
    package = folder / "src" / PACKAGE
    unwanted = shutil.ignore_patterns("*_test.go")
    shutil.copytree(GO_PATH / "src" / PACKAGE, package, ignore=unwanted)
    shutil.copy(Path(__file__).parent / "peers/go_memberlist.go", package / "measure.go")
    main = folder / "main.go"
    main.write_text(MAIN)
    program = folder / "measure"
    paths = {"GO111MODULE": "off", "GOPATH": f"{folder}{os.pathsep}{GO_PATH}"}
    subprocess.run(["go", "build", "-o", program, main], env=os.environ | paths, check=True)
    return lambda: json.loads(subprocess.check_output([program]))
