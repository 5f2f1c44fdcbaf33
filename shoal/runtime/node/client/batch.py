"""`Batch` sends concurrent writes as one request, which becomes one log entry.

Each write remains a `Call`, with its own deadline and result. One that is cancelled or times out is
left out of the batch's later attempts, so a retry cannot apply it after its caller has moved on.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

from raft.sessions import Command, decode_request, encode_request
from shoal.coordination.errors import OutcomeUnknown, StoreRefused
from shoal.runtime.node.client import call as calls
from shoal.runtime.node.client.call import Call
from shoal.runtime.node.client.pending import plain
from shoal.runtime.node.client.request import ClientSessions, OversizedResponse, Write, outcome_of
from shoal.runtime.node.wire.batches import OVERHEAD, Batching, decode_batch, encode_batch
from shoal.runtime.node.wire.responses import Oversized

_NEVER: Final = Batching.NEVER
_LAST: Final = Batching.LAST


class Client(calls.Client, Protocol):
    """What a `Batch` needs of its `StoreClient`."""

    def requeue(self, writes: Sequence[Call[Any]]) -> None: ...


def next_batch(waiting: Iterable[Call[Any]], count: int, size: int) -> list[Call[Any]]:
    """Return the first writes that may share an entry: at most `count`, of `size` bytes in all."""
    writes: list[Call[Any]] = []
    for write in waiting:
        request = write.request
        size -= len(request.payload) + OVERHEAD
        if request.batching is _NEVER or size < 0 or len(writes) == count:
            break
        writes.append(write)
        if request.batching is _LAST:
            break
    return writes


class _BatchWrite(Write):
    __slots__ = ("_commands", "_is_changed")

    def __init__(self, sessions: ClientSessions, commands: list[bytes], deadline: float) -> None:
        super().__init__(sessions, encode_batch(commands), deadline)
        self._commands = commands
        self._is_changed = False

    def omit(self, position: int) -> None:
        """Keep the other positions, because the response may be that of an earlier attempt."""
        self._commands[position], self._is_changed = b"", True

    def prepare(self) -> bool:
        if self._is_changed:
            self.payload, self._is_changed = encode_batch(self._commands), False
            if self._session is not None:
                sent = decode_request(self.data)
                assert type(sent) is Command
                command = Command(sent.session, sent.serial, sent.acknowledged, self.payload)
                self.data = encode_request(command)
        return super().prepare()


class Batch(Call[bytes]):
    """The request that carries `writes`.

    Attributes:
        size: The number of writes that the batch began with.
    """

    __slots__ = ("_positions", "size")

    _client: Client
    request: _BatchWrite

    def __init__(
        self, client: Client, sessions: ClientSessions, writes: Sequence[Call[Any]], now: float
    ) -> None:
        deadline = max([write.request.deadline for write in writes])
        request = _BatchWrite(sessions, [write.request.payload for write in writes], deadline)
        super().__init__(client, request, plain, now)
        self.size = len(writes)
        self._positions = dict(zip(writes, range(self.size), strict=True))
        for write in writes:
            write.batch = self

    def withdraw(self, write: Call[Any]) -> bool:
        """Leave a write out of later attempts; return whether it may be applied nevertheless."""
        position = self._positions.pop(write)
        if self._is_done:  # the callback of an earlier write has cancelled this one
            return True
        self.request.omit(position)
        may_run = self.recall()
        if not self._positions:
            self.cancel()
        return may_run

    def end(self, result: bytes | None, failure: BaseException | None) -> None:
        """Give each write its outcome, and send those again that were not executed."""
        if self._is_done:
            return
        super().end(result, failure)
        results = None if result is None else decode_batch(result)
        if results is not None:
            self._complete(results)
        elif failure is None or type(failure) is StoreRefused:
            # The store has no batches, or refuses one of the writes. Each needs its own response.
            for write in self._positions:
                write.request.batching = _NEVER
        else:
            for write in tuple(self._positions):
                if self._positions.pop(write, None) is not None:
                    write.batch = None
                    write.abort(_own_copy(failure))
        if remaining := list(self._positions):
            self._positions.clear()
            for write in remaining:
                write.batch = None
            self._client.requeue(remaining)

    def _complete(self, results: list[bytes]) -> None:
        positions = self._positions
        for write, position in tuple(positions.items()):
            if position < len(results) and positions.pop(write, None) is not None:
                write.batch = None
                write.finish(results[position] or outcome_of(Oversized()))


def _own_copy(error: BaseException) -> BaseException:
    """Return a batch's error for one of its writes; callers must not share a traceback."""
    if type(error) is OversizedResponse:  # only the response tells where the batch stopped
        return OutcomeUnknown("the response is no longer cached; the command may have been applied")
    return OutcomeUnknown(str(error)) if type(error) is OutcomeUnknown else error
