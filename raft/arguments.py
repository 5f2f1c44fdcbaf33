"""Validation of the arguments that the application passes to `Raft`, before any state changes.

Most checks return the argument in the form in which `Raft` stores it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from typing import Any, TypeAlias

from raft.entries import Entries
from raft.errors import Drop, ProposalDropped
from raft.membership.changes import Change, SingleChange
from raft.membership.configuration import Configuration
from raft.stored import HardState, Snapshot, SnapshotData, SnapshotFile, Stored

#: Maximum absolute value of a `now` argument, in seconds. Larger floats are too imprecise for
#: deadlines.
TIME_MAX = 1e12

#: A step of this many seconds, about 32 years, is taken for a mix of Unix and monotonic time.
JUMP_MIN = 1e9

#: The arguments whose bytes reach the application's `apply` or `query`.
_FOR_APPLICATION = ("command", "query", "payload")

Time: TypeAlias = Any
"""An unvalidated time argument.

The type is `Any` and not `float`, because a module that is compiled with mypyc enforces its
annotations. With `float`, an argument of the wrong type would raise mypyc's generic `TypeError`
instead of the descriptive error from `check_time`.
"""


def check_type(value: object, kind: type, name: str) -> None:
    """Raise `TypeError` if `value`, the argument called `name`, is not an instance of `kind`."""
    if not isinstance(value, kind):
        if kind is bytes:
            raise not_bytes(value, name)
        wanted, found = kind.__name__, type(value).__name__
        if wanted == found:  # Each package has a `Config`, for example.
            wanted, found = f"{kind.__module__}.{wanted}", f"{type(value).__module__}.{found}"
        raise TypeError(f"{name} must be a {wanted}, not {found}")


def not_bytes(value: object, name: str, advice: str = "") -> TypeError:
    """Return the error for the argument `name`. `advice` is for a value of no known encoding."""
    if name in _FOR_APPLICATION and type(value).__module__ == "kvstore.commands":
        advice = ": encode it with `kvstore.encode_command`"
    return TypeError(f"{name} must be bytes, not {type(value).__name__}{advice}")


def check_time(now: Time) -> float:
    if type(now) is float and -TIME_MAX <= now <= TIME_MAX:
        return now  # The common case.
    if isinstance(now, bool) or not isinstance(now, (int, float)):
        raise TypeError(f"now must be a number of seconds, not {type(now).__name__}")
    if not -TIME_MAX <= now <= TIME_MAX:
        raise ValueError(f"now must be finite, and within {TIME_MAX:.0e} seconds, not {now}")
    return now


def later_time(latest: float, now: Time) -> float:
    """Return the later of two times, and raise ValueError if they come from different clocks.

    0 matches any clock, because programs pass it to the constructor.
    """
    check_time(now)
    if JUMP_MIN <= abs(now - latest) < inf and now and latest:
        raise ValueError(
            "`now` differs from the previous call's by decades, so timers would fire at once or"
            " never: pass the same clock, such as `time.monotonic()`, to every call"
        )
    later: float = max(latest, now)
    return later


def check_stored(stored: Stored) -> Stored:
    check_type(stored, Stored, "stored")
    check_type(stored.hard_state, HardState, "stored.hard_state")
    check_type(stored.entries, Entries, "stored.entries")
    if stored.snapshot is not None:
        check_type(stored.snapshot, Snapshot, "stored.snapshot")
    return stored


def check_payload(payload: bytes, size_max: int) -> int:
    """Validate a proposal's payload, and return its size in bytes."""
    if type(payload) is not bytes:
        raise not_bytes(payload, "payload", ": encode the command")
    if len(payload) > size_max:
        raise ProposalDropped(Drop.TOO_LARGE)
    return len(payload)


def check_payloads(payloads: Sequence[bytes], size_max: int) -> tuple[tuple[bytes, ...], int]:
    """Validate a non-empty sequence of payloads, and return the payloads and their total size."""
    if isinstance(payloads, (bytes, str)) or not isinstance(payloads, Iterable):
        raise TypeError(f"payloads must be a list of bytes, not {type(payloads).__name__}")
    checked = tuple(payloads)
    if not checked:
        raise ValueError("payloads must not be empty: nothing would be proposed")
    if set(map(type, checked)) != {bytes}:
        other = next(type(payload).__name__ for payload in checked if type(payload) is not bytes)
        raise TypeError(f"payloads must be bytes, not {other}: encode the commands")
    size = sum(map(len, checked))
    if size > size_max and max(map(len, checked)) > size_max:
        raise ProposalDropped(Drop.TOO_LARGE)
    return checked, size


def check_message(message: object) -> None:
    if not hasattr(message, "term"):
        hint = ""
        if isinstance(message, bytes):
            hint = ": decode the bytes with `raft.codec.decode`"
        elif isinstance(message, (str, bytearray, memoryview)):
            hint = ": an encoded message must be `bytes`"
        elif hasattr(message, "message"):
            hint = ": pass its `message` attribute"
        raise TypeError(
            "message must be an instance of a class in raft.messages, not "
            f"{type(message).__name__}{hint}"
        )


def check_change(change: Change | Iterable[SingleChange]) -> Change:
    """Return `change` as a `Change`; a list of single changes such as `AddVoter` is converted."""
    if isinstance(change, Change):
        return change
    if isinstance(change, (str, bytes)) or not isinstance(change, Iterable):
        raise TypeError(
            "change must be a Change or a list such as [AddVoter('n4')], not"
            f" {type(change).__name__}"
        )
    return Change(tuple(change))


def check_configuration(configuration: Configuration) -> Configuration:
    if not isinstance(configuration, Configuration):
        raise TypeError(
            "configuration must be a Configuration, such as Configuration(voters=['n1']), not"
            f" {type(configuration).__name__}"
        )
    if not configuration.voters:
        raise ValueError("configuration has no voters: a cluster needs at least one")
    return configuration


def check_snapshot(
    index: int, contents: SnapshotData | SnapshotFile, *, streaming: bool
) -> SnapshotData:
    """Validate a snapshot's index and contents, and return the value for `Snapshot.data`."""
    if isinstance(index, bool) or not isinstance(index, int):
        raise TypeError(f"index must be an integer, not {type(index).__name__}")
    if isinstance(contents, SnapshotFile):
        if not streaming:
            raise ValueError(
                "a SnapshotFile needs a server that was started from a raft.wal.StreamingStorage"
            )
        return contents.reference()
    if not isinstance(contents, (bytes, memoryview)):
        raise TypeError(f"data must be bytes or a memoryview, not {type(contents).__name__}")
    if SnapshotFile.referred_to(contents) is not None:
        raise ValueError("data is a reference to a snapshot file, not the application's state")
    return contents
