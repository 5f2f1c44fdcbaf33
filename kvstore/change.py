"""The representations of a change to one key: a tuple internally, an `Event` in the API.

The store's history is a list of `Change` values. A `Change` is a plain tuple, not a named tuple.
The stored records of keys are also plain tuples; see `kvstore.entry`.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, Literal, TypeAlias

import attrs

from kvstore.entry import Entry, Record, make_entry


class Cause(IntEnum):
    """The reason for a change to a key."""

    COMMAND = 0
    LOCK = 1
    UNLOCK = 2
    SESSION = 3
    TTL = 4
    RANGE = 5


# One change of a key: (revision, key, the new record or None for a deletion, the previous record or
# None, cause, link). If the change creates the key, the link is the sequence number, in the
# history, of the change that last deleted the key. The link is -1 if the key was never deleted, if
# the deletion was compacted, or if the change does not create the key.
Change: TypeAlias = tuple[int, str, Record | None, Record | None, int, int]

REVISION: Final = 0
CHANGED_KEY: Final = 1
NEW: Final = 2
OLD: Final = 3
LINK: Final = 5

NO_LINK: Final = -1

Kind: TypeAlias = Literal["put", "delete"]


@attrs.frozen
class Event:
    """A change to one key, as reported by a watch.

    Attributes:
        kind: "put" or "delete".
        key: The key.
        revision: The revision of the change; by default, the log index of the command that made it.
        entry: The entry after the change; None for a deletion.
        previous: The entry before the change; None if the key was absent or the watch did not
            request previous entries.
        cause: The reason for the change.
    """

    kind: Kind
    key: str
    revision: int
    entry: Entry | None
    previous: Entry | None
    cause: Cause


def make_event(change: Change, *, previous: bool = False, keys_only: bool = False) -> Event:
    """Convert an internal `Change` tuple to the public `Event`."""
    revision, key, new, old, cause, _ = change
    return Event(
        "delete" if new is None else "put",
        key,
        revision,
        None if new is None else _entry(new, keys_only),
        _entry(old, keys_only) if previous and old is not None else None,
        Cause(cause),
    )


def _entry(record: Record, keys_only: bool) -> Entry:
    return make_entry((record[0], b"", *record[2:]) if keys_only else record)
