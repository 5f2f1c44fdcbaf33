"""Works out how an application takes snapshots, and tracks a snapshot that is being read."""

from __future__ import annotations

from collections import deque
from collections.abc import Generator
from typing import Final
from warnings import warn

from raft.statemachine.applying.calls import has_methods

_CONCURRENT: Final = "concurrent_snapshots"


def is_chunked(application: object) -> bool:
    """Return whether the server calls the chunked methods, and check that they hide no others."""
    if not has_methods(application, "snapshot_chunks", "restore_chunks"):
        has_methods(application, "snapshot", "restore", required=True)
        return False
    if hidden := [name for name in ("snapshot", "restore") if _is_hidden(application, name)]:
        chunked = " and ".join(f"`{name}_chunks`" for name in hidden)
        message = (
            f"the server calls the inherited {chunked} of {type(application).__name__}, never its"
            f" `{'` and `'.join(hidden)}`: override {chunked} instead, or keep your own state in a"
            " separate class with `raft.statemachine.Extended`"
        )
        # A base class with only the chunked methods may be an adapter that calls the others.
        adapter = _definers(application, "snapshot_chunks")
        if not adapter or any(_definers(application, name)[-1] >= adapter[0] for name in hidden):
            raise TypeError(message)
        warn(message, RuntimeWarning, stacklevel=1)
    return True


def is_concurrent(application: object) -> bool:
    """Return whether the class that defines `snapshot_chunks` declares `concurrent_snapshots`."""
    declaring = _definers(application, _CONCURRENT)
    defining = _definers(application, "snapshot_chunks")
    own = getattr(application, "__dict__", ())
    if "snapshot_chunks" in own or getattr(application, _CONCURRENT, False) is not True:
        return False
    if defining and defining[0] in declaring:
        return bool(vars(type(application).__mro__[defining[0]])[_CONCURRENT])
    if _CONCURRENT in own or (declaring and not (defining and defining[0] < declaring[0])):
        warn(
            f"`{type(application).__name__}.{_CONCURRENT}` has no effect: set it in the body of"
            " the class that defines `snapshot_chunks`",
            RuntimeWarning,
            stacklevel=1,
        )
    return False


def _definers(application: object, name: str) -> list[int]:
    """Return the positions in the MRO of the classes that define `name`, except our protocols."""
    return [
        position
        for position, each in enumerate(type(application).__mro__)
        if name in vars(each) and each.__module__ != "raft.statemachine.application"
    ]


def _is_hidden(application: object, name: str) -> bool:
    whole, chunked = _definers(application, name), _definers(application, f"{name}_chunks")
    if not whole or f"{name}_chunks" in getattr(application, "__dict__", ()):
        return False
    return not chunked or whole[0] < chunked[0]


class SnapshotCancelled(Exception):
    """A snapshot was closed before its last chunk."""


class OpenSnapshot:
    """The chunks of a snapshot. Only the application's thread may use it.

    The constructor reads the application's first chunk, which fixes its view at the header's index.

    Attributes:
        is_concurrent: Whether other tasks may run between the chunks.
    """

    def __init__(
        self, header: bytes, chunks: Generator[bytes, None, None], *, is_concurrent: bool
    ) -> None:
        self.is_concurrent = is_concurrent
        self._chunks = chunks
        self._buffer = deque([header, next(chunks, b"")])
        self._error: Exception | None = None

    def read(self) -> bytes | None:
        """Return the next chunk, or None after the last one."""
        if self._error is not None:
            raise self._error
        return self._buffer.popleft() if self._buffer else next(self._chunks, None)

    def detach(self) -> None:
        """Buffer the remaining chunks, so that the application can begin another snapshot."""
        try:
            self._buffer.extend(self._chunks)
        except Exception as error:  # noqa: BLE001  # `read` raises it.
            self._error = error

    def close(self) -> None:
        """Release the application's view. `read` then raises `SnapshotCancelled`."""
        self._error = SnapshotCancelled()
        self._buffer.clear()
        self._chunks.close()
