"""Arbitrary log entries."""

from __future__ import annotations

from random import Random
from typing import Any

import msgpack
from hypothesis import strategies as st

from kvstore.codec.codec import encode_command
from raft import Config, Configuration, Entries, HardState, Persist, Stored
from raft.sessions import Command, Register, encode_request
from raft.statemachine.replicated.state import INTERNAL, request_entry
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.responses import Answer, Answered
from tests.kvstore.messages import any_command

ONE = Configuration(voters=("n1",))

#: 990 arrays in each other: to format them ends in a RecursionError.
NESTED = b"\x91" * 990 + b"\xc0"


def upkeep_entry(command, milliseconds: int) -> bytes:
    """Return the log entry for a command that comes from the leader, not a client."""
    return INTERNAL + encode_command(command, now=milliseconds)


class Disk:
    """A server of one, and what its disk keeps when it crashes."""

    def __init__(self) -> None:
        self.state = HardState()
        self.entries: list[Any] = []
        self.answers: dict[int, Answer] = {}
        self.machine = self.start(0.0)
        self.machine.bootstrap(ONE, 0.0)
        self.pump()
        self.machine.campaign(0.0)
        self.pump()

    def start(self, now: float) -> ReplicatedStore:
        """Return the server as it starts from the disk."""
        stored = None
        if self.entries:
            stored = Stored(hard_state=self.state, entries=Entries.of(self.entries))
        self.machine = ReplicatedStore("n1", Config(), rng=Random(1), now=now, stored=stored)
        return self.machine

    def pump(self) -> None:
        """Act on outputs until there are none."""
        written = -1
        while written:
            written = 0
            while (output := self.machine.poll()) is not None:
                if isinstance(output, Persist):
                    written = output.seq
                    self.state = output.hard_state
                    if output.entries:
                        first = output.entries.first_index
                        self.entries = [e for e in self.entries if e.index < first]
                        self.entries += output.entries
                elif isinstance(output, Answered):
                    self.answers[output.request] = output.answer
            if written:
                self.machine.persisted(written, 0.0)

    def propose(self, entry: bytes) -> None:
        """Write an entry that no honest proposer would."""
        self.machine.raft.propose(entry, 0.0)
        self.pump()


def command(payload: bytes, serial: int = 1) -> bytes:
    """Return what a client sends that its session has a command."""
    return encode_request(Command(SESSION, serial, 1, payload))


SHARED = Disk()
REGISTRATION = SHARED.machine.execute(encode_request(Register()), 0.0)
SHARED.pump()

SESSION = SHARED.answers[REGISTRATION].session

TIMES = st.integers(0, 2**64 - 1) | st.sampled_from([2**62, 2**62 + 1, 2**63, 2**64 - 1])
#: A value of any kind, and what is worse: bytes that are four times as long when formatted.
PIECES = st.one_of(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats(),
    st.text(max_size=9) | st.binary(max_size=9),
    st.sampled_from([b"\0" * (1 << 20), "\u0378" * 99_999]),
).map(msgpack.packb) | st.sampled_from([NESTED, b"\x91" * 500 + b"\xc0", b"\xdd\xff\xff\xff\xff"])
PAYLOADS = st.one_of(
    st.binary(max_size=40),
    # The beginning of a command, or of one that another release wrote, and then anything.
    st.tuples(
        st.sampled_from([(), (b"\x01",), (b"\x01", b"\x01"), (b"\x01", b"\x0d", b"\xc0", b"\xc0")]),
        st.lists(PIECES, max_size=7),  # Raft takes no entry of 8 MiB
    ).map(
        lambda parts: (
            bytes([0x90 + len(parts[0]) + len(parts[1])]) + b"".join((*parts[0], *parts[1]))
        )
    ),
    st.builds(encode_command, any_command()),
)
ENTRIES = st.one_of(
    st.binary(max_size=40),
    st.builds(lambda kind, rest: bytes([kind]) + rest, st.integers(0, 3), PAYLOADS),
    st.builds(
        lambda payload, time, serial: request_entry(command(payload, serial), time),
        PAYLOADS,
        TIMES,
        st.integers(1, 400),
    ),
)
