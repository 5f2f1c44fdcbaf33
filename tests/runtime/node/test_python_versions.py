"""Replicas on different Python versions produce the same results, digests and snapshots.

The other interpreters come from `SHOAL_PYTHONS`, a colon-separated list, or otherwise from pyenv.
An interpreter without attrs and msgpack uses this environment's copies in pure Python mode.
Replicas must agree with or without C extensions.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import attrs
import msgpack
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kvstore.codec.codec import encode_command
from kvstore.testing import strategies as kv
from kvstore.testing.strategies import LogEntry
from raft.sessions import Register, encode_request
from raft.statemachine.replicated.state import request_entry
from tests.support import replica_trace
from tests.support.log_entries import ENTRIES

pytestmark = pytest.mark.real_time

ROOT = Path(__file__).resolve().parents[3]
OLDEST = (3, 11)
#: Where attrs and msgpack are.
LIBRARIES = {str(Path(one.__file__ or "").parents[1]) for one in (attrs, msgpack)}


def others() -> list[Path]:
    """Return the interpreters of other versions that this machine has."""
    if told := os.environ.get("SHOAL_PYTHONS"):
        return [Path(one) for one in told.split(os.pathsep)]
    folder = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv")) / "versions"
    found = {}
    for python in folder.glob("3.*/bin/python"):
        version = tuple(map(int, python.parts[-3].split(".")[:2]))
        if version >= OLDEST and version != sys.version_info[:2]:
            found[version] = python
    return [found[version] for version in sorted(found)]


def entry_of(logged: LogEntry) -> bytes:
    """Return the entry that a leader makes of a command of its own."""
    command, now, actor = logged
    return b"\x01" + encode_command(command, now=now, actor=actor)


def drawn_entries() -> list[bytes]:
    """Return a long log: sensible commands, and whatever else an entry can hold."""
    drawn: list[bytes] = [request_entry(encode_request(Register()), 0)] * 4

    @settings(max_examples=25, phases=[Phase.generate], database=None, derandomize=True)
    @given(kv.logs(min_size=15), st.lists(ENTRIES, min_size=10))
    def draw(log: list[LogEntry], entries: list[bytes]) -> None:
        drawn.extend([*map(entry_of, log), *entries])

    draw()
    return drawn


@pytest.mark.slow
def test_replicas_on_all_versions_of_python_agree() -> None:
    pythons = others()
    if not pythons:
        pytest.skip("there is no other Python: name some in SHOAL_PYTHONS, or install pyenv's")
    entries = drawn_entries()
    expected = list(replica_trace.trace(entries))
    paths = os.pathsep.join([str(ROOT), *sorted(LIBRARIES)])

    for python in pythons:
        run = subprocess.run(
            [python, "-P", replica_trace.__file__],
            input="".join(f"{entry.hex()}\n" for entry in entries),
            env=os.environ | {"PYTHONPATH": paths, "PYTHONDONTWRITEBYTECODE": "1"},
            capture_output=True,
            text=True,
            check=False,
        )

        assert run.returncode == 0, f"{python}: {run.stderr[-2000:]}"
        assert run.stdout.splitlines() == expected, python
