"""The connections of one client."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

from shoal.base import timeouts
from shoal.errors import Refused
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.postgresql import schema, setup
from shoal.runtime.remote.postgresql.connection import SETUP_TIME, Connection, check_login
from shoal.runtime.remote.postgresql.hints import Hints
from shoal.runtime.remote.postgresql.link import Failure
from shoal.runtime.remote.postgresql.sender import Sender

LOGGER = logging.getLogger("shoal.node")

#: The first and the longest pause between attempts to upgrade the schema, in seconds.
UPGRADE_PAUSES: Final = (1.0, 60.0)

# libpq reports no SQLSTATE for a failed login.
_NO_ROOM: Final = re.compile("too many (connections|clients)|connection slots|no more connections")

_LACKS: Final = {
    1: "`enqueue`, `guard` and fast queues",
    3: "an `enqueue` that delays no other commit, and a `guard` that detects stale snapshots",
}

_Sender: TypeAlias = Sender[Connection]


class Pool:
    """Three senders, which connect on first use, and share a connection if connections are scarce.

    Attributes:
        direct: For the application's threads, when it is free.
        shared: For all other requests.
        leases: For leases and hints, so that no request delays a renewal.
        level: The schema's level when it was last read; 0 while the pool is not open.
    """

    def __init__(
        self, backend: BackgroundStore, options: dict[str, Any], name: str, timeout: float
    ) -> None:
        self._backend, self._options, self._name = backend, options, name
        self.direct: _Sender = Sender(backend, self._connect, name, timeout)
        self.shared: _Sender = Sender(backend, self._connect, name, timeout)
        self.leases: _Sender = Sender(backend, self._connect_and_listen, name, timeout)
        self.hints = Hints(backend, self.leases)
        self.level = 0
        self._channel = ""
        self._is_scarce = self._may_upgrade = False

    async def open(self, *, create: bool) -> None:
        """Open the first connection; see `setup.prepare`."""
        sender = self.direct if self._backend.runs_inline else self.shared
        sender.connection = await self._open(create=create)

    async def _open(self, *, create: bool = False) -> Connection:
        options = self._options
        if callable(options.get("password")):
            options = options | {"password": await _fetch_password(options["password"])}
        connection = await Connection.open(options)
        try:
            head = await setup.prepare(connection, self._name, create=create)
            self._is_scarce = await setup.is_near_limit(connection)
        except BaseException:
            connection.close()
            raise
        self.level, self._channel, self._may_upgrade = head.level, head.channel, head.is_owner
        return connection

    async def upgrade(self, timeout: float) -> None:
        """Upgrade an old schema in the background, and wait up to `timeout` for one attempt."""
        if self.level < schema.LEVEL:
            tried = asyncio.get_running_loop().create_future()
            self._backend.spawn(self._keep_upgrading(tried))
            await asyncio.wait([tried], timeout=timeout)

    async def _keep_upgrading(self, tried: asyncio.Future[None]) -> None:
        try:
            if problem := await self._try_upgrade():
                text = "%s: the schema %r lacks %s: %s. %s"
                lack, advice = _LACKS[self.level], schema.upgrade_advice(self._name)
                LOGGER.warning(text, self._backend.name, self._name, lack, problem, advice)
        finally:
            tried.set_result(None)
        pause = UPGRADE_PAUSES[0]
        while self.level < schema.LEVEL:
            await asyncio.sleep(pause)
            pause = min(2 * pause, UPGRADE_PAUSES[1])
            await self._try_upgrade()

    async def _try_upgrade(self) -> str:
        """Return why the schema is still out of date, or "" if it is current."""
        problem = "the role does not own it"
        try:
            connection = await self.shared.connect()
            if self._may_upgrade:
                try:
                    await connection.run(schema.install_sql(self._name))
                except Failure as error:
                    problem, self._may_upgrade = str(error), error.is_transient
            self.level = (await setup.read_head(connection, self._name)).level
            if self.level < schema.QUEUES_LEVEL:
                with suppress(Failure):  # another client may be adding them
                    await connection.run(schema.stubs_sql(self._name))
        except (Failure, Refused) as error:
            problem = str(error)
        return problem if self.level < schema.LEVEL else ""

    async def _connect(self) -> Connection:
        if self._is_scarce and (connection := self._borrow()) is not None:
            return connection
        try:
            return await self._open()
        except Failure as error:
            if _NO_ROOM.search(str(error)):
                self._is_scarce = True  # for the sender's next attempt
            raise
        except Refused as error:
            # During a rotation, the function may return the old password for a moment.
            if callable(self._options.get("password")) and "authentication failed" in str(error):
                raise Failure(str(error)) from None
            raise

    def _borrow(self) -> Connection | None:
        """Return an open connection, which from now on only the background I/O thread uses."""
        for sender in (self.direct, self.shared, self.leases):
            if (connection := sender.connection) is not None and not connection.is_closed:
                if not self.direct.retire() and connection is self.direct.connection:
                    raise Failure("the role has no free connection, and the shared one is busy")
                return connection
        return None

    async def _connect_and_listen(self) -> Connection:
        connection = await self._connect()
        try:
            await connection.listen(self._channel, self.hints.on_notification)
        except BaseException:
            if connection not in {self.direct.connection, self.shared.connection}:
                connection.close()
            raise
        self.hints.on_notification(None)  # poll for what was missed
        return connection

    def close(self) -> None:
        """Close the connections. No background task may be using them."""
        for sender in (self.direct, self.shared, self.leases):
            sender.close()
        self.hints.wake_all()
        self.level = 0


async def _fetch_password(function: Callable[[], object]) -> str:
    try:
        async with timeouts.timeout(SETUP_TIME):
            password = await asyncio.to_thread(function)
    except Exception as error:  # noqa: BLE001 - a secret store may be unavailable for a while
        raise Failure(f"the password function failed: {error!r}") from None
    if not isinstance(password, str):
        raise Refused(f"the password function returned {type(password).__name__}, not str")
    try:
        return check_login(password)
    except ValueError as error:
        raise Refused(str(error)) from None
