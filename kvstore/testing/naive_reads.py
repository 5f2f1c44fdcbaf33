"""The read operations of `NaiveStore`, which select, filter, sort and limit entries of a dict.

There is one function for each read operation, and one for the `Check` operation of transactions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from kvstore.acl.rules import Level
from kvstore.commands import Check, Count, Get, Keys, Range
from kvstore.entry import Entry
from kvstore.keys import first_of, prefix_end
from kvstore.refusals import CheckFailed, Compacted, Future
from kvstore.results import CheckOk, CountOk, GetOk, KeysOk, RangeOk
from kvstore.testing.naive_run import Refused, Run
from kvstore.testing.naive_state import Bounds, Entries, record_of, select, size_of

_OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": lambda one, other: one == other,
    "!=": lambda one, other: one != other,
    "<": lambda one, other: one < other,
    "<=": lambda one, other: one <= other,
    ">": lambda one, other: one > other,
    ">=": lambda one, other: one >= other,
}

_SORT_KEYS: Final[dict[str, Callable[[Entry], Any]]] = {
    "key": lambda entry: entry.key,
    "version": lambda entry: entry.version,
    "create": lambda entry: entry.create_revision,
    "mod": lambda entry: entry.mod_revision,
    "value": lambda entry: entry.value,
}


def bounds_of(command: Any) -> Bounds:
    """Return (inclusive start, exclusive end or None) of the key range that a command selects."""
    if command.prefix is not None:
        return command.prefix, prefix_end(command.prefix)
    return command.start, command.end


def chosen(command: Range, selected: Sequence[Entry]) -> tuple[list[Entry], bool]:
    """Apply a `Range` command's filters, sort order and limits to the `selected` entries.

    Return the resulting entries, and whether `limit` or `max_bytes` excluded any entry.
    """
    entries = [entry for entry in selected if _passes(command, entry)]
    # Python's sort is stable, also when reversed: equal entries stay in key order.
    entries.sort(key=_SORT_KEYS[command.sort], reverse=command.descending)
    if command.after is not None:
        entries = [entry for entry in entries if _is_behind(command, entry.key)]
    limit = len(entries) if command.limit is None else command.limit
    found: list[Entry] = []
    size = 0
    for each in entries:
        entry = each._replace(value=b"") if command.keys_only else each
        size += size_of(entry)
        too_large = command.max_bytes is not None and size > command.max_bytes
        if len(found) == limit or (found and too_large):
            return found, True
        found.append(entry)
    return found, False


def _is_behind(command: Range, key: str) -> bool:
    assert command.after is not None
    return key < command.after if command.descending else key > command.after


def _passes(command: Range, entry: Entry) -> bool:
    return (
        (command.min_mod_revision is None or entry.mod_revision >= command.min_mod_revision)
        and (command.max_mod_revision is None or entry.mod_revision <= command.max_mod_revision)
        and (
            command.min_create_revision is None
            or entry.create_revision >= command.min_create_revision
        )
        and (
            command.max_create_revision is None
            or entry.create_revision <= command.max_create_revision
        )
    )


def folded(command: Keys, keys: Sequence[str]) -> tuple[list[str], str | None]:
    """Group keys like a directory listing, using the prefix and separator of `command`.

    `keys` must be sorted. Return one page of the distinct truncated keys, and the cursor for the
    next page (None on the last page).
    """
    names: list[str] = []
    for key in keys:
        head, separator, _ = key[len(command.prefix) :].partition(command.separator or "\0")
        name = command.prefix + head + separator
        if name not in names:
            names.append(name)
    if command.after is not None:
        names = [name for name in names if name > command.after]
    if command.limit is None or len(names) <= command.limit:
        return names, None
    return names[: command.limit], names[command.limit - 1] if command.limit else command.after


def failing(command: Check, entries: Entries) -> tuple[str, Entry | None] | None:
    """Return (key, entry) for the first key that fails the `Check`, or None if all keys pass.

    If the check fails on a range that contains no keys, the result is (start of the range, None).
    """
    if command.key is not None:
        entry = entries.get(command.key)
        return None if _holds(command, entry) else (command.key, entry)
    bounds = bounds_of(command)
    selected = select(entries, bounds)
    for entry in selected:
        if not _holds(command, entry):
            return entry.key, entry
    return None if selected or _holds(command, None) else (bounds[0], None)


def _holds(command: Check, entry: Entry | None) -> bool:
    """Return whether `entry` passes a check. `entry` is None for an absent key."""
    compare = _OPERATORS[command.operator]
    found: object
    if command.target == "exists":
        found = entry is not None
    elif command.target == "value":
        if entry is None:
            return False
        found = entry.value
    elif command.target in {"lock", "owner"}:
        found = "" if entry is None else getattr(entry, _FIELDS[command.target])
    else:
        found = 0 if entry is None else getattr(entry, _FIELDS[command.target])
    return compare(found, command.operand)


_FIELDS: Final = {
    "lock": "lock_session",
    "owner": "owner",
    "create": "create_revision",
    "mod": "mod_revision",
    "version": "version",
    "flags": "flags",
}


def _check_revision(run: Run, revision: int | None) -> None:
    if revision is not None and revision > run.newest:
        raise Refused(Future(revision, run.newest))
    if revision is not None and revision < run.past.floor:
        raise Refused(Compacted(revision, run.past.floor))


def _entries(run: Run, revision: int | None) -> Entries:
    """Return the key-value entries as of `revision`."""
    if revision is None or revision == run.index:
        return run.state.entries
    if revision >= run.past.revision and not run.state.causes:
        return run.state.entries
    return {key: entry._replace(expires=None) for key, entry in run.past.at(revision).items()}


def _revision_read(run: Run, revision: int | None) -> int:
    return run.newest if revision is None else revision


def allow_check(run: Run, command: Check) -> None:
    """Raise `Refused` unless the caller's ACL token may read the key or key range of `command`."""
    if command.key is not None:
        run.allow("check", command.key)
    else:
        run.allow_range("check", bounds_of(command), Level.READ)


def check(run: Run, command: Check) -> CheckOk:
    """Evaluate a `Check` command in the naive reference model."""
    allow_check(run, command)
    found = failing(command, run.state.entries)
    if found is not None:
        raise Refused(CheckFailed(*found))
    entry = None if command.key is None else run.state.entries.get(command.key)
    return CheckOk(None if entry is None else record_of(entry))


def get(run: Run, command: Get) -> GetOk:
    """Execute a `Get` command in the naive reference model."""
    _check_revision(run, command.revision)
    run.allow("get", command.key)
    entry = _entries(run, command.revision).get(command.key)
    return GetOk(
        None if entry is None else record_of(entry),
        None if entry is None else entry.expires,
        run.past.last_change(command.key, run.state.entries),
        _revision_read(run, command.revision),
    )


def read_range(run: Run, command: Range) -> RangeOk:
    """Execute a `Range` command, which reads the keys in a range or under a prefix."""
    _check_revision(run, command.revision)
    _check_revision(run, command.include_deleted_since)
    bounds = bounds_of(command)
    readable, filtered = _readable(run, bounds, command.revision)
    found, is_cut = chosen(command, readable)
    return RangeOk(
        tuple(map(record_of, found)),
        len(readable),
        (found[-1].key if found else command.after) if is_cut and command.sort == "key" else None,
        is_cut,
        _index_of(run, bounds),
        _revision_read(run, command.revision),
        filtered,
        _deleted(run, bounds, command.include_deleted_since),
        tuple((entry.key, entry.expires) for entry in found if entry.expires is not None),
    )


def _readable(run: Run, bounds: Bounds, revision: int | None) -> tuple[list[Entry], bool]:
    """Return the entries within `bounds` that the command's token may read, and a `filtered` flag.

    The flag is true if access control omitted an entry, and the actor may learn that.
    """
    low, high = bounds
    if run.credential and high is not None and high <= low:
        return [], False
    authorizer = run.acl.authorizer(run.actor, run.clock)
    if authorizer is None or (run.credential and not authorizer.reach(first_of(low), high)):
        run.allow("range", low)
    if run.state.config.list_needs_right:
        run.allow_range("list", bounds, Level.LIST)
    selected = select(_entries(run, revision), bounds)
    readable = [entry for entry in selected if run.may("range", entry.key)]
    return readable, len(readable) < len(selected) and run.learns_of_filtering()


def _deleted(run: Run, bounds: Bounds, since: int | None) -> tuple[tuple[str, int], ...]:
    """Return the keys within `bounds` that were deleted after the revision `since`."""
    if since is None:
        return ()
    low, high = bounds
    deletions = [*run.past.deletions, *((key, run.index) for key in sorted(run.before))]
    last = {
        key: revision
        for key, revision in deletions
        if revision > since
        and key not in run.state.entries
        and low <= key
        and (high is None or key < high)
    }
    return tuple((key, last[key]) for key in sorted(last) if run.may("range", key))


def count(run: Run, command: Count) -> CountOk:
    """Execute a `Count` command in the naive reference model."""
    _check_revision(run, command.revision)
    bounds = bounds_of(command)
    readable, filtered = _readable(run, bounds, command.revision)
    return CountOk(
        len(readable), _index_of(run, bounds), _revision_read(run, command.revision), filtered
    )


def keys(run: Run, command: Keys) -> KeysOk:
    """Apply a `Keys` command, which lists the keys and subdirectories under a prefix."""
    _check_revision(run, command.revision)
    bounds = (command.prefix, prefix_end(command.prefix))
    readable, filtered = _readable(run, bounds, command.revision)
    names, last = folded(command, [entry.key for entry in readable])
    return KeysOk(
        tuple(names), last, _index_of(run, bounds), _revision_read(run, command.revision), filtered
    )


def _index_of(run: Run, bounds: Bounds) -> int:
    """Return the revision of the last change to any key within `bounds`, or 1 if none is known."""
    low, high = bounds
    known = [entry.mod_revision for entry in select(run.state.entries, bounds)]
    known += [
        revision
        for key, revision in run.past.deletions
        if low <= key and (high is None or key < high)
    ]
    return max([1, *known])
