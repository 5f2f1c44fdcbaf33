"""The protocols that a user's application implements, and checks of its declarations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from inspect import signature
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias
from warnings import warn

from raft.statemachine.state import NEVER


class Application(Protocol):
    """The user's application, which holds the replicated state.

    The same commands must produce the same state and the same results on every server.

    Optional methods:

    - `query(query: bytes) -> Any` evaluates a query and must not change the state.
    - `save_checkpoint(checkpoint: bytes) -> None` and `load_checkpoint() -> bytes | None` are
      required if the application stores its own state durably. A checkpoint is an opaque value that
      contains the applied index and the Raft client sessions, which are used to detect retries.
      `save_checkpoint` must commit the checkpoint in one transaction with all of the application's
      changes since the previous checkpoint. `load_checkpoint` returns the last committed
      checkpoint, or None. A checkpoint that does not belong to the log raises `raft.StoredInvalid`.
    - `append_checkpoint(increment: bytes) -> None` replaces most calls of `save_checkpoint`, and
      must commit in the same way. An increment's size does not depend on the number of idle
      clients. `load_checkpoint` must return the last checkpoint that was passed to
      `save_checkpoint`, concatenated with the later increments in order.
    - `snapshot_chunks() -> Iterable[bytes]` and `restore_chunks(chunks: Iterator[bytes]) -> None`
      replace `snapshot` and `restore` for a state that is larger than memory. Such a state also
      needs a `raft.wal.StreamingStorage`; otherwise the chunks are joined in memory.
      `restore_chunks` may receive the data split differently than `snapshot_chunks` yielded it.
      If the file of a streamed snapshot is damaged, the iterator `chunks` raises an exception
      before yielding its last chunk.
    - The attribute `supported_versions = (lowest, highest)` declares the behaviours that this code
      implements. `apply` then takes a third argument: the version in force at its entry. A cluster
      starts at version 1, and activates a higher one once every member supports it.
    - With `supported_versions`, the methods that take or restore a snapshot may have a parameter
      `version`. It receives the version in force at the snapshot, whose format the data must have,
      because servers that support no later version restore it.
    - `upgrade(version: int) -> None` migrates the state when `version` is activated. It is called
      once for each version, in order, and only if `supported_versions` is declared.
    - `state_digest() -> bytes` returns a value that is equal on servers with equal states, in every
      release that supports the version in force. A server whose digest differs from that of an
      agreeing majority fails all requests; see `DigestMismatch`.
    - The attribute `time_from_version` asks for the cluster's time. A new cluster may set it to 1;
      an existing one needs a new version. `apply` then takes the keyword argument `now`, in
      seconds. The time starts at 0 when that version is activated, and is 0 until then. If the
      method that restores a snapshot has a parameter `now`, it receives the time at the snapshot.
    - `next_deadline() -> float | None` and `expire(index: int, now: float) -> None` need
      `time_from_version`. Once the time has reached the deadline, every server calls `expire` at
      a log entry of its own, repeatedly until the deadline moves. Commands may precede that entry.
      The deadline must depend only on the replicated state. Like the snapshot methods, `expire`
      may have a parameter `version`.
    """

    def apply(self, index: int, command: bytes, /) -> bytes | None:
        """Execute a command and return its result of at most 64 MiB. None means `b""`."""

    def snapshot(self) -> bytes:
        """Return the application's whole state, serialized as bytes."""

    def restore(self, data: bytes, /) -> None:
        """Replace the whole state with a snapshot that `snapshot` returned."""


class ChunkedApplication(Protocol):
    """An `Application` that produces and restores its snapshots in chunks."""

    def apply(self, index: int, command: bytes, /) -> bytes | None:
        """Execute a command and return its result of at most 64 MiB. None means `b""`."""

    def snapshot_chunks(self) -> Iterable[bytes]:
        """Yield the application's whole state, serialized as chunks of bytes."""

    def restore_chunks(self, chunks: Iterator[bytes], /) -> None:
        """Replace the whole state with a snapshot that `snapshot_chunks` yielded."""


class _Applying(Protocol):
    def apply(self, index: int, command: bytes, /, *args: Any, **kwargs: Any) -> bytes | None:
        """Further parameters receive the version and the time."""


class _Whole(_Applying, Protocol):
    def snapshot(self, *args: Any, **kwargs: Any) -> bytes:
        """See `Application`."""

    def restore(self, data: bytes, /, *args: Any, **kwargs: Any) -> None:
        """See `Application`."""


class _Chunked(_Applying, Protocol):
    def snapshot_chunks(self, *args: Any, **kwargs: Any) -> Iterable[bytes]:
        """See `ChunkedApplication`."""

    def restore_chunks(self, chunks: Iterator[bytes], /, *args: Any, **kwargs: Any) -> None:
        """See `ChunkedApplication`."""


AnyApplication: TypeAlias = Application | ChunkedApplication | _Whole | _Chunked
"""An `Application` or a `ChunkedApplication`, with or without `version` and `now` parameters."""

if TYPE_CHECKING:  # With the default, a bare `InlineStateMachine` is a complete annotation.
    from typing_extensions import TypeVar

    A_co = TypeVar("A_co", bound=AnyApplication, covariant=True, default=Any)
else:
    from typing import TypeVar

    A_co = TypeVar("A_co", bound=AnyApplication, covariant=True)


def has_methods(application: object, *names: str, required: bool = False) -> bool:
    """Return whether the application has the methods; raise `TypeError` if it has only some."""
    found = required or any(hasattr(application, name) for name in names)
    for name in names if found else ():
        if not callable(getattr(application, name, None)):
            raise TypeError(f"{type(application).__name__} must have a method `{name}`")
    return found


def check_time_from_version(application: Any, versions: tuple[int, int] | None) -> int:
    """Return the application's `time_from_version`, or `NEVER`."""
    version = getattr(application, "time_from_version", None)
    parameters = ("index", "command", "version") if versions else ("index", "command")
    if version is None:
        _check_needs_no_time(application, len(parameters))
        return NEVER
    highest = 1 if versions is None else versions[1]
    if type(version) is not int or not 1 <= version <= highest:
        raise ValueError(
            f"time_from_version must be an integer from 1 to the highest supported version,"
            f" {highest}, not {version!r}"
        )
    _check_call(application, "apply", *parameters, now=0.0)
    if callable(getattr(application, "expire", None)):
        with suppress(ValueError):  # a built-in method may have no signature
            has_version = versions and "version" in signature(application.expire).parameters
            options = {"version": version} if has_version else {}
            _check_call(application, "expire", "index", "now", **options)
    return version


def _check_needs_no_time(application: Any, arguments: int) -> None:
    name, omission = type(application).__name__, ""
    with suppress(ValueError, KeyError):  # no signature, or no such parameter
        parameters = signature(application.apply, follow_wrapped=False).parameters
        now = parameters["now"]
        is_passed = now.kind is not now.KEYWORD_ONLY and "now" in list(parameters)[:arguments]
        if now.default is now.empty and not is_passed:
            raise TypeError(f"`{name}.apply` needs `now`, so set `time_from_version`")
        if not is_passed:
            omission = f"passes `now` to `{name}.apply`"
        elif "now" in list(parameters)[2:]:
            warn(
                f"`{name}.apply` receives the version as `now`: add a parameter `version` before"
                " it, and set `time_from_version`",
                RuntimeWarning,
                stacklevel=1,
            )
    if hasattr(application, "next_deadline") and hasattr(application, "expire"):
        omission = f"calls `{name}.expire`"
    # Not an error, because an application may call these methods itself.
    if omission and not hasattr(application, "time_from_version"):
        warn(
            f"the server never {omission}: set `time_from_version` to a version that the cluster"
            " has not run (1 in a new cluster), or to None if the application needs no time",
            RuntimeWarning,
            stacklevel=1,
        )


def _check_call(application: object, name: str, *arguments: str, **options: float) -> None:
    try:
        with suppress(ValueError):  # a built-in method may have no signature
            signature(getattr(application, name)).bind(*arguments, **options)
    except TypeError:
        raise TypeError(
            f"{type(application).__name__} sets `time_from_version`, so it must have a method"
            f" `{name}({', '.join((*arguments, *options))})`"
        ) from None
