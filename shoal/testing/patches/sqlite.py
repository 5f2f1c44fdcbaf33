"""SQLite connections whose busy timeout elapses in virtual time.

SQLite's busy handler sleeps in real time, during which the simulated thread that holds the lock
cannot run. These classes disable the busy handler, and retry the statement that failed with
`SQLITE_BUSY`. Such a statement has had no effect on the database.
"""

from __future__ import annotations

import os
import re
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import lru_cache, partial
from itertools import chain, repeat
from types import TracebackType
from typing import Any, Final, Literal, Self, TypeVar

from shoal.testing.patches.clocks import sleep
from shoal.testing.patches.state import is_simulated

__tracebackhide__ = True  # pytest shows the program's frames, not the simulator's

_T = TypeVar("_T")

#: The delays of SQLite's default busy handler, in milliseconds. The last delay repeats.
_DELAYS: Final = (1, 2, 5, 10, 15, 20, 25, 25, 25, 50, 50, 100)

# `(?!)` never matches. It avoids a bug in `*+` before Python 3.11.5 (python/cpython#100061).
_COMMENTS: Final = r"(?:[\s;]|--[^\n]*|/\*.*?\*/|(?!))*+"
_COMMIT: Final = re.compile(rf"(?is){_COMMENTS}(?:commit|end|release)\b")
_TIMEOUT_PRAGMA: Final = re.compile(rf"(?is){_COMMENTS}pragma\W+(?:\w+\W*\.\W*)?busy_timeout\b")


def _query(connection: sqlite3.Connection, sql: str) -> list[Any]:
    with closing(sqlite3.Cursor(connection)) as cursor:
        return cursor.execute(sql).fetchall()


def _is_busy(error: sqlite3.OperationalError) -> bool:
    """Return whether `error` reports a lock that another connection may release."""
    code = getattr(error, "sqlite_errorcode", None)
    is_busy = code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_BUSY_RECOVERY)
    return is_busy and "in progress" not in str(error)  # the connection's own statements


def _could_deadlock(connection: sqlite3.Connection) -> bool:
    """Return whether the connection already holds a lock on each of its database files.

    SQLite does not call the busy handler to upgrade a read transaction to a write transaction. The
    `sqlite3` module does not expose the transaction state, but a checkpoint fails with
    `SQLITE_LOCKED` exactly if a transaction has begun, in every journal mode.
    """
    try:
        for _, name, file in _query(connection, "pragma database_list"):
            if file and not _holds_lock(connection, os.fsdecode(name)):
                return False
    except (sqlite3.Error, TypeError):  # caused by the program's authorizer or text factory
        return False
    return True


def _holds_lock(connection: sqlite3.Connection, schema: str) -> bool:
    quoted = schema.replace('"', '""')
    try:
        _query(connection, f'pragma "{quoted}".wal_checkpoint(passive)')
    except sqlite3.OperationalError as error:
        return error.sqlite_errorcode == sqlite3.SQLITE_LOCKED
    return False


class _BusyHandler:
    """The busy timeout of one statement."""

    def __init__(self, connection: Connection, sql: object) -> None:
        self._connection, self._sql = connection, sql
        self._remaining = connection.shoal_busy_timeout()
        self._delays = chain(_DELAYS, repeat(_DELAYS[-1]))

    def wait(self, error: sqlite3.OperationalError) -> bool:
        """Sleep and return True if the statement that raised `error` must be retried."""
        if self._remaining <= 0 or not _is_busy(error):
            return False
        if not _COMMIT.match(str(self._sql)) and _could_deadlock(self._connection):
            return False
        delay = min(next(self._delays), self._remaining)
        self._remaining -= delay
        (sleep if is_simulated() else time.sleep)(delay / 1000)
        return True


def _retry(connection: Connection, sql: object, attempt: Callable[[], _T]) -> _T:
    """Call `attempt`, which executes the single statement `sql`, until the busy timeout expires."""
    handler = _BusyHandler(connection, sql)
    if isinstance(sql, str) and _TIMEOUT_PRAGMA.match(sql):
        return connection.shoal_with_real_timeout(attempt)
    while True:
        try:
            return attempt()
        except sqlite3.OperationalError as error:
            if not handler.wait(error):
                raise
        finally:
            connection.shoal_on_use()


def _statements(script: str) -> Iterator[str]:
    start = 0
    for semicolon in re.finditer(";", script):
        if sqlite3.complete_statement(statement := script[start : semicolon.end()]):
            yield statement
            start = semicolon.end()
    yield script[start:]


class Cursor(sqlite3.Cursor):
    """A cursor that waits for database locks in virtual time."""

    #: The number of rows that `executemany` modified before its last retry.
    __earlier_rows = 0

    @property
    def rowcount(self) -> int:
        """The number of rows that the last call modified, including all retries."""
        count = super().rowcount
        return count if count < 0 else count + self.__earlier_rows

    def execute(self, sql: str, parameters: Any = (), /) -> Self:
        """Execute one statement."""
        self.__earlier_rows = 0
        connection: Any = self.connection
        return _retry(connection, sql, partial(super().execute, sql, parameters))

    def executemany(self, sql: str, parameters: Any, /) -> Self:
        """Execute a statement for each item of `parameters`; a retry resumes at the failed item."""
        connection: Any = self.connection
        items, handler = iter(parameters), _BusyHandler(connection, sql)
        unfinished: list[Any] = []
        modified, is_iterating = 0, False

        def remaining() -> Iterator[Any]:
            nonlocal handler, modified, is_iterating
            while True:
                if not unfinished:
                    is_iterating = True
                    try:
                        unfinished.append(next(items))
                    except StopIteration:
                        return
                    is_iterating = False
                yield unfinished[0]
                unfinished.clear()
                connection.shoal_on_use()
                handler, modified = _BusyHandler(connection, sql), Cursor.rowcount.__get__(self)

        while True:
            self.__earlier_rows = max(modified, 0)
            try:
                return super().executemany(sql, remaining())
            except sqlite3.OperationalError as error:
                if is_iterating or not handler.wait(error):
                    raise

    def executescript(self, script: str, /) -> Self:
        """Execute a script one statement at a time, so that a retry repeats no other statement."""
        connection: Any = self.connection
        run = super().executescript
        if not isinstance(script, str) or "\0" in script:
            run(script)  # raises
        _retry(connection, "commit", partial(run, ""))  # the implicit commit, if any
        for sql in _statements(script):
            # `executescript` would commit an open transaction, and `execute` would begin one.
            execute = partial(_query, connection) if connection.in_transaction else run
            _retry(connection, sql, partial(execute, sql))
        return self


class Connection(sqlite3.Connection):
    """A connection that waits for database locks in virtual time.

    The added attributes have a prefix, because this class is mixed into the program's subclasses.

    Attributes:
        shoal_on_use: Called after each operation that may have modified the database's files.
        shoal_on_commit: Called after `commit` or a `with` block has committed a transaction.
    """

    shoal_on_use: Callable[[], object] = bool
    shoal_on_commit: Callable[[], object] = bool
    __timeout: int | None = None

    def shoal_busy_timeout(self) -> int:
        """Return the busy timeout in milliseconds. The first call disables the real timeout."""
        if self.__timeout is None:
            self.__timeout = int(_query(self, "pragma busy_timeout")[0][0])
            _query(self, "pragma busy_timeout = 0")
        return self.__timeout

    def shoal_with_real_timeout(self, pragma: Callable[[], _T]) -> _T:
        """Call `pragma`, a function that reads or sets the timeout with `PRAGMA busy_timeout`."""
        _query(self, f"pragma busy_timeout = {self.shoal_busy_timeout()}")
        try:
            return pragma()
        finally:
            self.__timeout = None
            self.shoal_busy_timeout()

    def cursor(self, factory: Any = sqlite3.Cursor) -> Any:
        """Return a cursor that waits for database locks in virtual time."""
        return super().cursor(extended(factory, Cursor))

    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        """Call `execute` on a new cursor."""
        return super().cursor(Cursor).execute(sql, parameters)

    def executemany(self, sql: str, parameters: Any, /) -> sqlite3.Cursor:
        """Call `executemany` on a new cursor."""
        return super().cursor(Cursor).executemany(sql, parameters)

    def executescript(self, script: str, /) -> sqlite3.Cursor:
        """Call `executescript` on a new cursor."""
        return super().cursor(Cursor).executescript(script)

    def blobopen(self, *args: Any, **options: Any) -> sqlite3.Blob:
        """Open a BLOB."""
        return _retry(self, "", partial(super().blobopen, *args, **options))

    def commit(self) -> None:
        """Commit the open transaction, if any."""
        is_open = self.in_transaction
        _retry(self, "commit", super().commit)
        if is_open:
            self.shoal_on_commit()

    def close(self) -> None:
        """Close the connection."""
        super().close()
        self.shoal_on_use()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> Literal[False]:
        if kind is not None:
            return super().__exit__(kind, error, traceback)
        try:
            Connection.commit(self)  # the base class would roll back after the first attempt
        except sqlite3.Error:
            with suppress(sqlite3.ProgrammingError):  # the connection is closed
                super().rollback()
            raise
        return False


def extended(factory: Any, mixin: type) -> Any:
    """Return a connection or cursor factory that also inherits from `mixin`.

    Return `factory` itself if `factory` is not a subclass of the base class of `mixin`.
    """
    base = mixin.__mro__[1]
    if factory is base:
        return mixin
    if isinstance(factory, type) and issubclass(factory, base) and not issubclass(factory, mixin):
        return _subclass(factory, mixin)  # type: ignore[arg-type]
    return factory


@lru_cache(maxsize=32)  # bounded, because each simulated process has separate copies of its classes
def _subclass(factory: type, mixin: type) -> type:
    return type(factory.__name__, (factory, mixin), {"__module__": factory.__module__})
