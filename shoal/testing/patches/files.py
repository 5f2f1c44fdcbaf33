"""What programs hold of real files; the system takes it back when a process ends, however."""

from __future__ import annotations

import sqlite3
from typing import Any, Final
from weakref import ref

from shoal.testing.patches.stdio import speaker


class _Connection(sqlite3.Connection):
    """One that can be referred to weakly."""


def _connect(*args: Any, **options: Any) -> Any:
    """Do what `sqlite3.connect` does; an open transaction ends with its process."""
    here = speaker()
    if here is None:
        return _REAL_CONNECT(*args, **options)
    if len(args) < 5:  # by position it would be the fifth, and the factory the sixth
        options["check_same_thread"] = False  # another thread closes it
    if len(args) < 6:
        options.setdefault("factory", _Connection)
    connection = _REAL_CONNECT(*args, **options)
    known = ref(connection)

    def close() -> None:
        if (left := known()) is not None:
            left.close()

    here.process.held.append(close)
    return connection


_REAL_CONNECT: Final[Any] = sqlite3.connect

#: What is replaced: a module, a name of it, and the simulated thing.
CHANGES: Final = (
    (sqlite3, "connect", _connect),
    (sqlite3.dbapi2, "connect", _connect),
)
