"""The exceptions of this package. A call that raises one of them has not changed the store.

A command from a replicated log never raises an exception when it fails. The command returns a
`Refusal` (see `kvstore.refusals`), which is the same on every replica. An exception reports one
of these problems:

- a mistake in the calling program;
- too many watches;
- invalid input, such as a corrupt snapshot;
- an unavailable revision in a direct read, such as `Store.get`.
"""

from __future__ import annotations

from collections.abc import Iterable


def name_beside(found: type, wanted: Iterable[type]) -> str:
    """Return the name of a wrong type, with its module if a wanted type has the same name."""
    is_ambiguous = any(found.__name__ == each.__name__ for each in wanted)
    return f"{found.__module__}.{found.__name__}" if is_ambiguous else found.__name__


def reduce_error(error: Exception) -> tuple[object, ...]:
    """Pickle or copy an exception without its `__init__`, which may not accept `args`."""
    return _restore, (type(error), error.args), error.__dict__


def _restore(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)


class KvstoreError(Exception):
    """Base class of the exceptions that this package defines."""

    __reduce__ = reduce_error


class StaleIndex(KvstoreError):
    """A command's log index is not greater than the last log index that the store applied.

    Attributes:
        index: The log index of the rejected command.
        applied_index: The last log index that the store applied; the next command needs a greater
            index.
    """

    def __init__(self, index: int, applied_index: int) -> None:
        super().__init__(
            f"the log index must increase, but index {index} is not above the applied index "
            f"{applied_index}"
        )
        self.index = index
        self.applied_index = applied_index


class CompactedRevision(KvstoreError):
    """A read method, such as `Store.get`, was called with a revision that has been compacted.

    Attributes:
        revision: The requested revision.
        floor: The oldest revision that can still be read.
    """

    def __init__(self, revision: int, floor: int) -> None:
        super().__init__(
            f"revision {revision} is compacted; the oldest available revision is {floor}"
        )
        self.revision = revision
        self.floor = floor


class FutureRevision(KvstoreError):
    """A read method, such as `Store.get`, was called with a revision that does not exist yet.

    Attributes:
        revision: The requested revision.
        applied_index: The newest revision at which the store can be read.
    """

    def __init__(self, revision: int, applied_index: int) -> None:
        super().__init__(
            f"revision {revision} is in the future; the current revision is {applied_index}"
        )
        self.revision = revision
        self.applied_index = applied_index


class WatchExists(KvstoreError):
    """A watch was registered with an ID that is already in use.

    Attributes:
        watch: The watch ID.
    """

    def __init__(self, watch: int) -> None:
        super().__init__(f"a watch with ID {watch} already exists")
        self.watch = watch


class UnknownWatch(KvstoreError):
    """No watch has this ID.

    The watch never existed, was cancelled, or has already returned its final batch.

    Attributes:
        watch: The watch ID.
    """

    def __init__(self, watch: int) -> None:
        super().__init__(f"no watch has the ID {watch}")
        self.watch = watch


class TooManyWatches(KvstoreError):
    """A `Watches` object has reached its limit on watches and blocking queries.

    Attributes:
        limit: The maximum total number of watches and blocking queries.
    """

    def __init__(self, limit: int) -> None:
        super().__init__(f"the limit of {limit} watches is reached: cancel a watch first")
        self.limit = limit


# Applications put the messages of the next two errors into replicated results, which must be equal
# on servers of different releases. The wording of those messages therefore must not change.
class ImportRefused(KvstoreError):
    """State that was exported from a store, for example as a snapshot, cannot be imported.

    For example, a row of the exported state is malformed, missing, duplicated or out of order.
    """


class DecodeError(KvstoreError):
    """The bytes cannot be decoded as a command, a result or a snapshot of a supported version.

    `SnapshotReader` also raises this error if a snapshot cannot be imported.

    Attributes:
        reason: A short, stable label for metrics, such as `truncated` or `too-large`.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class RulesError(KvstoreError, ValueError):
    """A string cannot be parsed as access control rules.

    Attributes:
        reason: A description of the error.
        line: The line of the error, counted from 1.
        column: The column, counted from 1.
    """

    def __init__(self, reason: str, line: int, column: int) -> None:
        super().__init__(f"line {line}, column {column}: {reason}")
        self.reason = reason
        self.line = line
        self.column = column
