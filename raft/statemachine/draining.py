"""Passes outputs to a storage and a transport, for both forms of `pump`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from raft.codec import encode
from raft.outputs import Persist, SendMessage
from raft.statemachine.outputs import Output, RequestCompleted, RequestFailed, Task
from raft.stored import NOTHING_STORED, Stored


class _Server(Protocol):
    """What `pump` needs of a `ReplicatedStateMachine`."""

    def poll(self) -> Output | None:
        """Return the next output."""

    def handle_timeout(self, now: float, /) -> None:
        """Fire the timers that are due."""

    def persisted(self, seq: int, now: float, /) -> None:
        """Report a durable write."""


class Storage(Protocol):
    """The durable log of a server, such as `raft.wal.WalStorage` or `shoal.disk.LogDirectory`."""

    def write(self, persists: list[Persist], /) -> object:
        """Write the `Persist`s in order; they must be durable when this returns."""


class LoadableStorage(Storage, Protocol):
    """A `Storage` from which a server also starts."""

    def load(self) -> Stored:
        """Return the stored state, including every completed write."""


def load(storage: LoadableStorage | None, stored: Stored) -> Stored:
    """Return the state from which a server starts, given these two arguments."""
    if storage is None:
        return stored
    if stored is not NOTHING_STORED:
        raise ValueError("pass `storage` or `stored`, not both")
    if not (hasattr(storage, "load") and hasattr(storage, "write")):
        raise TypeError(
            "storage must have the methods `load` and `write`, as a `LogDirectory` or a"
            f" `WalStorage` has, but {type(storage).__name__} does not"
        )
    return storage.load()


def drain(
    server: _Server,
    now: float,
    send: Callable[[str, bytes], object],
    storage: Storage | None,
    handle: Callable[[Output], object] | None,
) -> list[RequestCompleted | RequestFailed]:
    outcomes: list[RequestCompleted | RequestFailed] = []
    server.handle_timeout(now)
    while True:
        persists: list[Persist] = []
        while (output := server.poll()) is not None:
            if isinstance(output, SendMessage):
                send(output.to, encode(output.message))
            elif isinstance(output, Persist):
                persists.append(output)
            elif isinstance(output, (RequestCompleted, RequestFailed)):
                outcomes.append(output)
            elif handle is not None:
                handle(output)
            elif isinstance(output, Task):
                raise TypeError(
                    "the state machine returned a Task, but `handle` is None: pass `handle` to "
                    "run the tasks, or use an InlineStateMachine"
                )
        if not persists:
            return outcomes
        if storage is not None:
            storage.write(persists)
        server.persisted(persists[-1].seq, now)
