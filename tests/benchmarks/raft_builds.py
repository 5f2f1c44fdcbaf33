"""Compare the pure and compiled builds of `raft`.

Both builds are made from copies of the checkout. The compiled build uses the command in
`docs/how-to/install.md`, which needs a C compiler and takes a minute or two. Each implementation
runs in a separate process. The implementations alternate over several passes, so that other load on
the host affects them equally.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[2]
BATCHES = (1, 16, 256)
PASSES = 5

#: Prints the CPU time per entry for each batch, in microseconds, garbage collection included.
OURS = """
import json
from statistics import fmean
from tests.benchmarks.bench_raft import per_entry
print(json.dumps([fmean(per_entry(batch, 16)) * 1e6 for batch in (1, 16, 256)]))
"""


def copy(folder: Path, *, compiled: bool) -> Path:
    """Copy the checkout to `folder`, and compile its modules in place if `compiled` is true."""
    unwanted = shutil.ignore_patterns(".*", "__pycache__", "*.so", "*.pyd", "build", "dist")
    shutil.copytree(ROOT, folder, ignore=unwanted)
    if compiled:
        shutil.copytree(ROOT / ".packaging", folder / ".packaging")
        subprocess.run(
            [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "-w", "dist", "."],
            cwd=folder,
            env=os.environ | {"HATCH_BUILD_HOOK_ENABLE_MYPYC": "1"},
            check=True,
        )
        assert list(folder.glob("raft/server/core.*")) != [folder / "raft/server/core.py"]
    return folder


def run(program: str, folder: Path) -> list[float]:
    """Run Python code with `folder` on `PYTHONPATH`, and return its parsed JSON output."""
    paths = {"PYTHONPATH": str(folder)}
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=folder,
        env=os.environ | paths,
        check=True,
        capture_output=True,
    )
    found: list[float] = json.loads(done.stdout)
    return found


def main() -> None:
    """Print microseconds per entry for each batch size, and the ratio to the compiled build."""
    with TemporaryDirectory() as temporary:
        pure = copy(Path(temporary, "pure"), compiled=False)
        programs: dict[str, Callable[[], list[float]]] = {
            "compiled": partial(run, OURS, copy(Path(temporary, "compiled"), compiled=True)),
            "pure": partial(run, OURS, pure),
        }
        passes = [{name: measure() for name, measure in programs.items()} for _ in range(PASSES)]
    print("\nus per entry through three servers, 16-byte payloads; ratio to the compiled build")
    print(f"{'batch':>6}" + "".join(f"{name:>20}" for name in programs))
    for at, batch in enumerate(BATCHES):
        least = {name: min(each[name][at] for each in passes) for name in programs}
        shown = (f"{us:.2f} ({us / least['compiled']:.1f} x)" for us in least.values())
        print(f"{batch:>6}" + "".join(f"{text:>20}" for text in shown))


if __name__ == "__main__":
    main()
