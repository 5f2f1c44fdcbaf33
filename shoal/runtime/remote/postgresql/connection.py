"""A connection to the primary.

Statements go through `psycopg.pq`, because psycopg's connection classes belong to one event loop
or thread, and ask the server to cancel a statement when their caller is cancelled. Cancelling a
commit that waits for a standby makes it visible before it is replicated.
"""

from __future__ import annotations

import asyncio
import os
import re
import select
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Any, Final

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict

from shoal.base.engine.mailbox import resolve
from shoal.errors import Refused
from shoal.remote.postgresql_url import Login, PostgresqlUrl
from shoal.runtime.remote.inline import is_inline
from shoal.runtime.remote.postgresql.link import Failure, Unfinished

#: The default of libpq's `connect_timeout`, in seconds for each host.
CONNECT_TIMEOUT: Final = 3

#: Seconds to wait for a statement that prepares a new connection.
SETUP_TIME: Final = 10.0

# The lock timeout keeps abandoned connections from piling up behind a table lock.
_SCRIPT_SETTINGS: Final = (
    "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '2s'; "
    "SET LOCAL statement_timeout = 0; "
)

# libpq reports no SQLSTATE for a failed login.
_LOGIN_FAILED: Final = re.compile(
    "authentication failed|no password supplied|pg_hba.conf|no such (database|user)"
    '|(role|database) ".*" does not exist|permission denied for database|not permitted to log in'
)

_FIELD: Final = pq.DiagnosticField


def check_login(text: str) -> str:
    """Return a user or a password, unless libpq would cut it or an error would show it."""
    if re.search("[\0\ud800-\udfff]", text):
        raise ValueError("the user and the password must be valid UTF-8 without NUL")
    return text


def read_options(url: PostgresqlUrl, login: Login) -> dict[str, Any]:
    """Return libpq's connection parameters."""
    try:
        options: dict[str, Any] = conninfo_to_dict(url.conninfo)
    except (psycopg.Error, UnicodeError) as error:
        # libpq quotes the invalid text.
        is_secret = re.search("(?i)@|password", url.conninfo)
        reason = "check its parameters and percent-encoding" if is_secret else str(error).strip()
        problem = f"invalid PostgreSQL URL: {reason}"
    else:
        problem = ""
    if problem:  # outside the handler, so that the exception has no context
        raise ValueError(problem)
    for each in login.values():
        if isinstance(each, str):
            check_login(each)
    if login.keys() & options.keys():
        raise ValueError("pass the user and the password in the URL or as arguments, not both")
    if options.get("target_session_attrs", "any") not in {"any", "primary", "read-write"}:
        raise ValueError("the store needs the primary: use target_session_attrs=read-write")
    if "PGCONNECT_TIMEOUT" not in os.environ:
        options.setdefault("connect_timeout", CONNECT_TIMEOUT)
    options.setdefault("fallback_application_name", "shoal")
    return options | dict(login) | {"target_session_attrs": "read-write"}


class Connection:
    """A `Link` that runs on any event loop or inline (see `shoal.runtime.remote.inline`).

    Tasks of one event loop may share it; their statements run one at a time.

    Attributes:
        is_direct: Whether the connection has its own server process. Behind a pooler it does not,
            and must leave no prepared statement, setting or `LISTEN` in the session.
        is_listening: Whether `listen` has subscribed to notifications.
    """

    def __init__(self, connection: psycopg.AsyncConnection[Any]) -> None:
        self.is_direct = self.is_listening = self.is_closed = False
        self._owner = connection  # closes `_pq` when it is collected
        self._pq = connection.pgconn
        self._socket = self._pq.socket
        self._pq.notice_handler = self._on_notice
        self.advice = ""
        self.pid, self.user = self._pq.backend_pid, self._pq.user.decode(errors="replace")
        self._prepared: dict[bytes, bytes] = {}
        self._turn = asyncio.Lock()
        self._deadline = 0.0  # of the running statement
        self._give_up = inf  # when the current caller stops waiting
        self._is_busy = self._is_unreplicated = False
        self._failure: Failure | None = None
        self._notify: Callable[[bytes | None], None] = lambda _: None

    @classmethod
    async def open(cls, options: dict[str, Any]) -> Connection:
        """Connect.

        Raises:
            Failure: No primary is available.
            Refused: The login is rejected, or the server is too old.
        """
        try:
            self = cls(await psycopg.AsyncConnection.connect(autocommit=True, **options))
        except psycopg.Error as error:  # which refers to the password, so it must not be chained
            text, is_invalid = " ".join(str(error).split()), type(error) is psycopg.ProgrammingError
        else:
            if self._pq.server_version < 140000:
                self.close()
                raise Refused("the PostgreSQL backend needs PostgreSQL 14 or later")
            return self
        if is_invalid or _LOGIN_FAILED.search(text):
            raise Refused(f"PostgreSQL refuses the connection: {text}")
        raise Failure(text)

    async def run(self, script: str) -> bytes | None:
        """Run statements in one transaction, and return the last value."""
        async with self._turn:
            await self._begin(inf)
            text = (_SCRIPT_SETTINGS + script).encode()
            return await self._exchange(SETUP_TIME, self._pq.send_query, text)

    async def listen(self, channel: str, notify: Callable[[bytes | None], None]) -> None:
        """Pass each notification to `notify`, and None when the connection closes.

        The connection must then stay on this event loop. Behind a pooler, this method does nothing.
        """
        if self.is_direct:
            # The timeout disconnects a paused client, which would hold up the notification queue.
            await self.run(f'SET tcp_user_timeout = 30000; LISTEN "{channel}"')
            self._notify, self.is_listening = notify, True
            self._watch_idle()
            self.check()

    async def execute(
        self, statement: bytes, parameters: list[bytes | None], timeout: float, wait: float = inf
    ) -> bytes | None:
        """Run a statement that returns one value; see `Link.execute`."""
        async with self._turn:
            await self._begin(wait)
            if not self.is_direct:
                send = self._pq.send_query_params
                return await self._exchange(timeout, send, statement, parameters)
            if (name := self._prepared.get(statement)) is None:
                name = os.urandom(8).hex().encode()
                await self._exchange(timeout, self._pq.send_prepare, name, statement)
                self._prepared[statement] = name
            return await self._exchange(timeout, self._pq.send_query_prepared, name, parameters)

    async def _begin(self, wait: float) -> None:
        """Finish the statement of a caller that has stopped waiting."""
        self._give_up = time.monotonic() + wait
        if self._is_busy:
            with suppress(Failure):
                await self._exchange(self._deadline - time.monotonic(), lambda: None)
        if self.is_closed:
            raise Failure("PostgreSQL has not responded")

    async def _exchange(
        self, timeout: float, send: Callable[..., None], *args: Any
    ) -> bytes | None:
        self._deadline = time.monotonic() + timeout
        is_sent, self._is_busy, self._is_unreplicated, self._failure = False, True, False, None
        try:
            send(*args)
            while self._pq.flush():
                await self._wait(is_writing=True)
                self._receive()
            is_sent = True
            value = await self._read_results()
        except BaseException as error:
            if not (is_sent and isinstance(error, asyncio.CancelledError | Unfinished)):
                self.close()
            if isinstance(error, psycopg.Error | OSError):
                raise Failure(str(self._failure or error)) from None
            raise
        self._is_busy = False
        if self.is_listening:
            self._deliver()
            self._watch_idle()
        if self._is_unreplicated:
            raise Failure("the wait for a synchronous standby was cancelled")
        if self._failure is not None:
            raise self._failure
        return value

    async def _read_results(self) -> bytes | None:
        value = None
        while True:
            while self._pq.is_busy():
                await self._wait(is_writing=False)
                self._receive()
            if (result := self._pq.get_result()) is None:
                return value
            if result.status == pq.ExecStatus.FATAL_ERROR and self._failure is None:
                text = result.error_field(_FIELD.MESSAGE_PRIMARY) or result.error_message
                state = result.error_field(_FIELD.SQLSTATE) or b""
                self._failure = Failure(text.decode(errors="replace"), state.decode())
            elif result.ntuples:
                value = result.get_value(0, 0)

    async def _wait(self, *, is_writing: bool) -> None:
        """Wait for the socket. Data that has arrived counts even if this process was paused."""
        seconds = max(min(self._deadline, self._give_up) - time.monotonic(), 0.0)
        if is_inline():
            poll = select.poll()
            poll.register(self._socket, select.POLLIN | (select.POLLOUT if is_writing else 0))
            is_ready = bool(poll.poll(seconds * 1000))
        else:
            loop = asyncio.get_running_loop()
            ready = loop.create_future()
            loop.add_reader(self._socket, resolve, ready, True)
            if is_writing:
                loop.add_writer(self._socket, resolve, ready, True)
            timer = loop.call_later(seconds, resolve, ready, False)
            try:
                is_ready = await ready
            finally:
                timer.cancel()
                loop.remove_reader(self._socket)
                if is_writing:
                    loop.remove_writer(self._socket)
        if not is_ready and self._give_up < self._deadline:
            raise Unfinished
        if not is_ready:
            raise Failure("PostgreSQL has not responded")

    def _receive(self) -> None:
        self._pq.consume_input()
        self._deliver()

    def _deliver(self) -> None:
        while (notification := self._pq.notifies()) is not None:
            self._notify(notification.extra)

    def _watch_idle(self) -> None:
        asyncio.get_running_loop().add_reader(self._socket, self.check)

    def check(self) -> None:
        """Read what the server has sent, and close the connection if the server has closed it."""
        if self._turn.locked():  # the running statement waits for the socket
            return
        try:
            self._receive()
            self._receive()  # an error message may precede the end of the stream
        except psycopg.Error:
            self.close()

    def _on_notice(self, notice: pq.abc.PGresult) -> None:
        if notice.error_field(_FIELD.SOURCE_FUNCTION) == b"SyncRepWaitForLSN":
            self._is_unreplicated = True

    def close(self) -> None:
        """Close the connection. No statement may be running on another task or thread."""
        self.is_closed = True
        if self.is_listening:
            self.is_listening = False
            with suppress(OSError):  # libpq has closed the socket of a broken connection
                asyncio.get_running_loop().remove_reader(self._socket)
            self._notify(None)
        self._pq.finish()
