"""Prints the results of `shoal kv`. The `print_*` functions return an exit code."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from shoal.base.parsing.text import printable
from shoal.base.process.terminal import table, terminal_width

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from kvstore.entry import Entry
    from shoal.coordination.holds.contenders import Contender

_CONTENDER = "kind", "state", "session", "value"


def print_value(key: str, entry: Entry | None) -> int:
    """Print the entry's value as raw bytes, and return the exit code 0.

    If `entry` is None, report on standard error that the key does not exist, and return 1.
    """
    if entry is None:
        print(f"there is no key {key!r}", file=sys.stderr)
        return 1
    sys.stdout.buffer.write(entry.value)
    if sys.stdout.isatty() and not entry.value.endswith(b"\n"):
        print()
    return 0


def print_revision(entry: Entry) -> int:
    """Print the revision at which a key was last modified."""
    print(f"revision {entry.mod_revision}")
    return 0


def print_deleted(count: int) -> int:
    """Print how many keys were deleted; return the exit code, which is 1 if `count` is 0."""
    print(f"deleted {count} key{'' if count == 1 else 's'}")
    return 0 if count else 1


def print_entries(entries: Iterable[Entry]) -> int:
    """Print a table with each entry's key, revision and value; return the exit code 0."""
    rows = [(printable(entry.key), entry.mod_revision, shown(entry.value)) for entry in entries]
    print(table(("key", "revision", "value"), rows, terminal_width()))
    return 0


def print_contenders(name: str, contenders: Sequence[Contender]) -> int:
    """Print a table of holders and waiters; return the exit code, which is 1 if there are none."""
    if not contenders:
        print(f"nobody holds or waits for {name!r}", file=sys.stderr)
        return 1
    print(table(_CONTENDER, list(map(_cells, contenders)), terminal_width()))
    return 0


def print_all_contenders(found: Mapping[str, Sequence[Contender]]) -> int:
    """Print a table of the holders and waiters of every name; return the exit code 0."""
    rows = [(printable(name), *_cells(each)) for name in sorted(found) for each in found[name]]
    print(table(("name", *_CONTENDER), rows, terminal_width()))
    return 0


def print_revoked(name: str, holder: Contender | None) -> int:
    """Print whose hold was revoked; return the exit code, which is 1 if there was no holder."""
    if holder is None:
        print(f"nobody holds {name!r}", file=sys.stderr)
        return 1
    print(f"revoked {name!r} from {shown(holder.value)} (session {printable(holder.session)})")
    return 0


def _cells(contender: Contender) -> tuple[str, ...]:
    return contender.kind, contender.state, printable(contender.session), shown(contender.value)


def shown(value: bytes) -> str:
    """Decode a stored value for display on one line, escaping unprintable characters."""
    return printable(value.decode(errors="backslashreplace"))
