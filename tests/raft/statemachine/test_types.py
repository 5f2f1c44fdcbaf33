"""mypy reports exactly the wrong calls."""

import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

PROGRAM = """
from random import Random
from raft import Raft
from raft.groups import Groups
from raft.statemachine import InlineStateMachine, ReplicatedStateMachine, RequestFailed
from raft.statemachine import MemoryStorage
from raft import statemachine as sm
from raft.wal import StreamingStorage, WalStorage

class Plain:
    def apply(self, index: int, command: bytes) -> None: pass
    def snapshot(self) -> bytes: return b""
    def restore(self, data: bytes) -> None: pass

class Timed:
    def apply(self, index: int, command: bytes, version: int, *, now: float) -> None: pass
    def snapshot(self, version: int) -> bytes: return b""
    def restore(self, data: bytes, version: int) -> None: pass

class Booking(sm.Application, sm.SupportsDeadlines, sm.SupportsQuery, sm.SupportsDigest):
    time_from_version = 1
    def apply(self, index: int, command: bytes, *, now: float) -> bytes: return b""
    def query(self, query: bytes, version: int) -> int: return 0
    def next_deadline(self) -> None: pass
    def expire(self, index: int, now: float) -> None: pass
    def snapshot(self) -> bytes: return b""
    def restore(self, data: bytes) -> None: pass
    state_digest = snapshot

class Durable(Plain, sm.SupportsIncrements, sm.SupportsUpgrade):
    supported_versions = (1, 2)
    def upgrade(self, version: int) -> None: pass
    def save_checkpoint(self, checkpoint: bytes) -> None: pass
    def append_checkpoint(self, increment: bytes, version: int) -> None: pass
    def load_checkpoint(self) -> bytes: return b""

class Mistaken(sm.Application, sm.SupportsVersions, sm.SupportsDeadlines, sm.SupportsDigest):
    supported_versions = "1,2"  # wrong
    time_from_version = "1"  # wrong
    def apply(self, command: bytes) -> None: pass  # wrong
    def expire(self, index: int) -> None: pass  # wrong
    def state_digest(self) -> int: return 0  # wrong

InlineStateMachine(Booking(), "a", rng=Random(), now=0.0).application.query(b"", 1)
InlineStateMachine(Durable(), "a", rng=Random(), now=0.0)
timed: sm.Application = Timed()
queried: sm.SupportsQuery = Timed()  # wrong

def calls(log: WalStorage | StreamingStorage, groups: Groups[InlineStateMachine]) -> None:
    app, rng = Plain(), Random()
    Raft("a", rng=rng, now=0.0)
    InlineStateMachine(Timed(), "a", rng=rng, now=0.0)
    server = InlineStateMachine(app, "a", rng=rng, now=0.0, storage=log)
    InlineStateMachine(rng, "a", rng=rng, now=0.0)  # wrong
    InlineStateMachine(app, 7, rng=rng, now=0.0)  # wrong
    InlineStateMachine(app, "a", rgn=rng, now=0.0)  # wrong
    InlineStateMachine(app, "a", rng=rng, now="noon")  # wrong
    InlineStateMachine(app, "a", rng=rng, now=0.0, storage=3)  # wrong
    InlineStateMachine(app, "a", rng=rng, now=0.0, storage=MemoryStorage())
    server.application.snapshot()
    server.application.snapshto()  # wrong
    server.applier.application.snapshto()  # wrong
    groups["g"].application.anything
    InlineStateMachine(app, "a", rng=rng, now=0.0, inital=["a"])  # wrong
    ReplicatedStateMachine("a", rng=rng, now=0.0, storage="data")  # wrong
    server.pump(0.0, len)  # wrong
    server.poll().request  # wrong
    groups["g"].submit("text", 0.0)  # wrong
    for outcome in server.pump(0.0, print) + groups.pump(0.0, print):
        outcome.result  # wrong
        outcome.reason if isinstance(outcome, RequestFailed) else outcome.result
"""


@pytest.mark.slow
@pytest.mark.real_time
def test_mypy_reports_the_wrong_calls(tmp_path):
    pytest.importorskip("mypy")
    (path := tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", path]

    root = Path(__file__).parents[3]
    output = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False).stdout

    reported = {int(line) for line in re.findall(r"program\.py:(\d+):.*error", output)}
    lines = enumerate(PROGRAM.splitlines(), 1)
    assert reported == {number for number, line in lines if line.endswith("# wrong")}, output


def test_the_protocols_can_be_inherited_in_any_order():
    module = import_module("raft.statemachine")
    protocols = [getattr(module, name) for name in module.__all__ if name.startswith("Supports")]

    for bases in protocols, protocols[::-1]:
        assert set(protocols) < set(type("Service", (module.Application, *bases), {}).__mro__)
