"""The clients' store interface for ZooKeeper, implemented with kazoo."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

from attrs import frozen
from kazoo.client import KazooClient
from kazoo.exceptions import (
    BadVersionError,
    KazooException,
    NodeExistsError,
    NoNodeError,
    SessionExpiredError,
)
from kazoo.handlers.threading import KazooTimeoutError

from tests.nemesis.history import Change
from tests.nemesis.stores import Held, Nothing, Unsure

#: Seconds that a call may take, and a session without a sign of its client.
TIMEOUT, SESSION = 5.0, 4.0


@frozen
class _Place:
    """A position in a lock's queue, represented by an ephemeral node."""

    client: Any
    fencing: int

    @property
    def is_held(self) -> bool:
        return bool(self.client.connected)


class ZookeeperStore:
    """A ZooKeeper client for the given addresses."""

    def __init__(self, addresses: list[str]) -> None:
        self._client = KazooClient(",".join(addresses), timeout=SESSION, randomize_hosts=False)

    async def start(self) -> None:
        """Connect, and create the parent nodes."""
        await asyncio.to_thread(self._client.start, 60)
        for path in ("/register", "/added", "/lock"):
            with suppress(KazooException):
                await asyncio.to_thread(self._client.ensure_path, path)

    async def _ask(self, begin: Callable[..., Any], *arguments: Any) -> Any:
        try:
            return await asyncio.to_thread(lambda: begin(*arguments).get(timeout=TIMEOUT))
        except (BadVersionError, NodeExistsError, NoNodeError):
            raise
        except (KazooException, KazooTimeoutError) as error:
            raise Unsure from error

    async def get(self, key: str) -> tuple[str, int] | None:
        """See `Store`; the revision is one more than ZooKeeper's version."""
        try:
            # A server answers reads from its own copy, which may be behind.
            await self._ask(self._client.sync_async, f"/{key}")
            data, stat = await self._ask(self._client.get_async, f"/{key}")
        except NoNodeError:
            return None
        except Unsure as error:  # a read changes nothing
            raise Nothing from error
        return data.decode(), stat.version + 1

    async def put(self, key: str, value: str, revision: int | None = None) -> bool:
        """See `Store`."""
        data, version = value.encode(), -1 if revision is None else revision - 1
        while True:
            if revision != 0:
                try:
                    await self._ask(self._client.set_async, f"/{key}", data, version)
                except BadVersionError:
                    return False
                except NoNodeError:
                    if revision:
                        return False
                else:
                    return True
            try:
                await self._ask(self._client.create_async, f"/{key}", data)
            except NodeExistsError:
                if revision == 0:
                    return False
            else:
                return True

    @asynccontextmanager
    async def lock(self, name: str, ttl: float) -> AsyncIterator[Held]:
        """See `Store`. The client that owns the lock node's first child holds the lock."""
        create, lists = self._client.create_async, self._client.get_children_async
        path = await self._ask(create, f"/{name}/n-", b"", None, True, True)
        try:
            own = path.rpartition("/")[2]
            while min(await self._ask(lists, f"/{name}")) != own:  # noqa: ASYNC110 - over a network
                await asyncio.sleep(0.05)
            _, stat = await self._ask(self._client.get_async, path)
            yield _Place(self._client, stat.czxid)
        except NoNodeError as error:  # the session has expired
            raise Nothing from error
        finally:
            with suppress(KazooException, Unsure, SessionExpiredError):
                await self._ask(self._client.delete_async, path)

    async def watch(self, prefix: str) -> AsyncIterator[Change]:
        """Never yield, because ZooKeeper's watches do not report every change."""
        await asyncio.Event().wait()
        yield Change(0, "", None)
