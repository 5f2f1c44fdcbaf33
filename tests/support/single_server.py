"""A replicated store with one server, driven by hand."""

from __future__ import annotations

from random import Random
from typing import Any

from raft import (
    Config,
    Configuration,
    Persist,
    Role,
)
from raft.sessions import ClientSession, Register, encode_request
from shoal.runtime.node.state.replica import (
    Replica,
)
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.responses import (
    Answer,
    Answered,
    Opened,
)

ONE = Configuration(voters=["n1"])


class Alone:
    """A cluster of one server, whose disk is as fast as it is asked."""

    def __init__(
        self, *, compact_every: int = 1000, replica: Replica | None = None, **options: Any
    ) -> None:
        self.machine = ReplicatedStore(
            "n1",
            Config(**options),
            rng=Random(1),
            now=0.0,
            compact_every=compact_every,
            replica=replica,
        )
        self.outputs: list[Any] = []
        self.now = 0.0

    def led(self) -> Alone:
        self.machine.bootstrap(ONE, self.now)
        self.drain()
        self.machine.campaign(self.now)
        self.drain()
        assert self.machine.raft.role is Role.LEADER
        return self

    def drain(self) -> list[Any]:
        """Fetch all outputs, writing what is to be written."""
        came = []
        while (output := self.machine.poll()) is not None:
            came.append(output)
            if isinstance(output, Persist):
                self.machine.persisted(output.seq, self.now)
        self.outputs += came
        return came

    def answer(self, request: int) -> Answer:
        self.drain()
        (found,) = [
            each.answer
            for each in self.outputs
            if isinstance(each, Answered) and each.request == request
        ]
        return found

    def execute(self, request: bytes) -> Answer:
        return self.answer(self.machine.execute(request, self.now))

    def session(self) -> ClientSession:
        opened = self.execute(encode_request(Register()))
        assert isinstance(opened, Opened)
        return ClientSession(opened.session)
