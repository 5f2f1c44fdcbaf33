"""The two representations of a key-value pair: the internal `Record` and the public `Entry`.

Records are plain tuples. Creating a tuple of strings, bytes and numbers is three times as fast as
instantiating even a minimal class. The garbage collector also stops tracking such a tuple, which
shortens collection pauses. The constants in this module name the positions of a record's fields. An
`Entry` is built from a record only when a caller needs the entry.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

from kvstore.durations import Milliseconds

# The less common fields of an entry: (lock_count, lock_session, lock_revision, owner, ttl).
# The TTL is a plain `int`, because the garbage collector tracks instances of a subclass.
LockAndTtl: TypeAlias = tuple[int, str, int, str, int | None]

# The stored form of an entry: (key, value, flags, create_revision, mod_revision, version,
# lock_and_ttl, sequence, directory). `sequence` is the position of the key's last change among all
# changes ever made to the store. `directory` is the number of the key's directory (see
# `Directories`), and is the only field that may differ between replicas.
Record: TypeAlias = tuple[str, bytes, int, int, int, int, LockAndTtl | None, int, int]

KEY: Final = 0
VALUE: Final = 1
FLAGS: Final = 2
CREATE_REVISION: Final = 3
MOD_REVISION: Final = 4
VERSION: Final = 5
LOCK_AND_TTL: Final = 6
SEQUENCE: Final = 7
DIRECTORY: Final = 8

LOCK_COUNT: Final = 0
LOCK_SESSION: Final = 1
LOCK_REVISION: Final = 2
OWNER: Final = 3
TTL: Final = 4

NO_LOCK_AND_TTL: Final[LockAndTtl] = (0, "", 0, "", None)

# The trailing fields of an `Entry` that has no lock, no TTL and therefore no deadline.
BARE: Final = (*NO_LOCK_AND_TTL, None)

#: The tuple constructor. Calling `Entry(...)` takes twice as long, because the call binds each
#: argument to a named parameter.
new_tuple: Final = tuple.__new__


class Entry(NamedTuple):
    """One key with its value and metadata, at one revision.

    This is a named tuple because reads create millions of entries, and a named tuple is faster to
    build than a frozen class.

    Attributes:
        key: A non-empty string without NUL, except that a leading NUL marks a hidden key. Hidden
            keys hold a server's internal state; see `kvstore.keys`.
        value: Opaque bytes.
        flags: An opaque number set by the client, 0 to 2**64 - 1.
        create_revision: The revision at which the key was most recently created.
        mod_revision: The revision of the last change to the key. A compare-and-set (a command's
            `cas` field) compares its expected revision with this value.
        version: 1 when the key is created. Each later revision that changes the key adds 1.
        lock_count: Number of times that the key has been locked since its creation. With
            `Config.writes_reset_locks`, a `Put` resets the count to 0. It is no fencing token,
            because it restarts when the key is deleted.
        lock_session: The ID of the session that holds the key's lock, or "" if the key is not
            locked.
        lock_revision: The revision at which the current lock was acquired, or 0 if the key is not
            locked. This revision is the lock's fencing token.
        owner: The ID of the session that owns the key, or "" if the key has no owner. The key is
            deleted when the owning session ends.
        ttl: The key's TTL in milliseconds, counted from the last write or `Touch` command, or None
            if the key has no TTL.
        expires: The time at which the key expires, in milliseconds on the store's logical clock
            (`Store.clock`). `expires` is None if the key has no TTL. `expires` is also None if the
            entry comes from a past revision, a watch event, a `CheckOk` or a result's `previous`
            attribute.
    """

    key: str
    value: bytes
    flags: int
    create_revision: int
    mod_revision: int
    version: int
    lock_count: int = 0
    lock_session: str = ""
    lock_revision: int = 0
    owner: str = ""
    ttl: Milliseconds | None = None
    expires: int | None = None


def make_entry(record: Record, expires: int | None = None) -> Entry:
    """Convert a `Record`, the internal tuple for one key, to a public `Entry`.

    >>> make_entry(("key", b"value", 0, 7, 9, 2, None, 1, -1)).mod_revision
    9
    """
    lock_and_ttl = record[LOCK_AND_TTL]
    if lock_and_ttl is None:
        return new_tuple(Entry, record[:LOCK_AND_TTL] + BARE)
    count, holder, since, owner, ttl = lock_and_ttl
    if ttl is not None:
        ttl = Milliseconds(ttl)
    return new_tuple(Entry, record[:LOCK_AND_TTL] + (count, holder, since, owner, ttl, expires))  # noqa: RUF005 (faster)


def make_lock_and_ttl(
    lock_count: int, lock_session: str, lock_revision: int, owner: str, ttl: int | None
) -> LockAndTtl | None:
    """Pack a key's lock, owner and TTL fields; return None if all have their defaults."""
    lock_and_ttl = (lock_count, lock_session, lock_revision, owner, ttl)
    return None if lock_and_ttl == NO_LOCK_AND_TTL else lock_and_ttl


def ttl_of(record: Record | None) -> int | None:
    lock_and_ttl = None if record is None else record[LOCK_AND_TTL]
    return None if lock_and_ttl is None else lock_and_ttl[TTL]


def unlocked(lock_and_ttl: LockAndTtl) -> LockAndTtl | None:
    """Return a copy of a key's `LockAndTtl` tuple with the lock's session and revision cleared."""
    count, _, _, owner, ttl = lock_and_ttl
    return make_lock_and_ttl(count, "", 0, owner, ttl)


def shared(record: Record | None) -> object:
    """Return the fields of `record` that are equal on all replicas, or None if `record` is None.

    Only the last field is omitted. That field is the number that this replica has assigned to the
    key's directory; see `kvstore.state.directories`.
    """
    return None if record is None else record[:DIRECTORY]


def all_shared(records: tuple[Record, ...]) -> object:
    """Return the records with only the fields that are equal on all replicas; see `shared`."""
    return tuple(map(shared, records))
