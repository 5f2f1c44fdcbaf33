"""Sends operator commands to a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final, TypeVar
from uuid import uuid4

import msgspec

from raft.discovery.peers import server_name
from shoal.base import timeouts
from shoal.coordination.errors import NoAnswer, OutcomeUnknown
from shoal.errors import Refused, ShoalError
from shoal.runtime.node.admin.backup_file import BackupWriter, Header
from shoal.runtime.node.admin.errors import TryAgain
from shoal.runtime.node.admin.messages import (
    ANY,
    LEADER,
    PREFIX,
    BeginBackup,
    BeginStaleBackup,
    Command,
    EndBackup,
    GetStatus,
    Locate,
    Overview,
    ReadBackup,
    Remove,
    TakeSnapshots,
    Transfer,
    encode_request,
)
from shoal.runtime.node.client.client import data_of
from shoal.runtime.node.client.pending import plain
from shoal.runtime.node.wire.framing import WireError
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Retry

if TYPE_CHECKING:
    from shoal.runtime.node.client.client import StoreClient

_T = TypeVar("_T")

#: Seconds for which a client tries to release the snapshot of a backup.
END_TIMEOUT: Final = 2.0

#: A command without a timeout is tried this often on each of this many servers.
ATTEMPTS: Final = 3
RETRY_PAUSE: Final = 0.2


class AdminClient:
    """The operator commands. Use it on the event loop of `client`."""

    def __init__(self, client: StoreClient) -> None:
        self._client = client

    async def call(self, target: str, command: Command, result: type[_T]) -> _T:
        """Run a command on `target` (a server ID, `LEADER` or `ANY`), retrying until the timeout.

        Raises:
            Refused: The command was rejected.
            NoAnswer: No response arrived in time.
        """
        request = encode_request(target, command)
        return _decode(await self._client.read(request, kind=RequestKind.STALE), result)

    async def ask(self, server: str, command: Command, result: type[_T]) -> _T:
        """Run a command on the server with this ID, directly and without retrying.

        Raises:
            TryAgain: The server is unreachable, or cannot run the command at the moment.
            Refused: The command was rejected.
        """
        try:
            answer = await self._client.read_from(server, encode_request(ANY, command))
        except ConnectionError as error:
            raise TryAgain(f"{server_name(server)} does not respond") from error
        if isinstance(answer, Retry):
            raise TryAgain(answer.reason)
        try:
            response = data_of(answer)
        except WireError as error:
            raise Refused(f"{server_name(server)} sent an invalid response") from error
        return _decode(response, result)

    async def status(self) -> Overview:
        """Return the state of every server. The call does not need a quorum."""
        return await self.call(ANY, GetStatus(), Overview)

    async def remove_server(self, name: str) -> None:
        """Remove a server; see `Node.remove_server`."""
        await self._change(Remove(_checked(name)))

    async def transfer_leadership(self, name: str | None) -> str:
        """Transfer leadership; see `Node.transfer_leadership`."""
        return await self._change(Transfer(None if name is None else _checked(name)))

    async def take_snapshot(self, name: str | None) -> dict[str, int]:
        """Request snapshots; see `Node.take_snapshot`."""
        command = TakeSnapshots(None if name is None else _checked(name))
        return (await self._call_slow(self._locate, lambda _: command, dict[str, int]))[1]

    async def backup(
        self, file: BinaryIO, progress: Callable[[int, int], None], *, stale: bool = False
    ) -> Header:
        """Write a backup to `file`, calling `progress` with the bytes done and their total.

        With `stale`, no quorum is needed: the reachable server that has applied the most is used.
        """
        backup = uuid4().hex
        locate = self._locate_latest if stale else partial(self._locate, catch_up=True)
        begin = partial(BeginStaleBackup if stale else BeginBackup, backup)
        server, header = await self._call_slow(locate, begin, Header)
        try:
            writer, done, is_direct = BackupWriter(file, header), 0, True
            while done < header.size:
                send = self.ask if is_direct else self.call
                try:
                    async with timeouts.timeout(self._client.timeout if is_direct else None):
                        part = await send(server, ReadBackup(backup, done), bytes)
                except (TryAgain, TimeoutError):
                    if not is_direct:
                        raise
                    is_direct = False  # retry, through any server
                    continue
                if not 0 < len(part) <= header.size - done:
                    raise Refused("the server sent a snapshot of the wrong size")
                await asyncio.to_thread(writer.write, part)  # a full pipe must not block the loop
                progress(done := done + len(part), header.size)
            writer.finish()
        finally:
            with suppress(ShoalError, TimeoutError):  # the server also abandons an idle backup
                async with timeouts.timeout(END_TIMEOUT):
                    await self.call(server, EndBackup(backup), object)
        return header

    async def _locate(self, server: str = ANY, *, catch_up: bool = False) -> tuple[str, int]:
        return await self.call(server, Locate(catch_up), tuple[str, int])

    async def _locate_latest(self) -> tuple[str, int]:
        servers = (await self.status()).servers
        found = [await self._locate(it.id) for it in servers if it.release and it.role != "none"]
        return max(found, key=lambda each: each[1]) if found else await self._locate()

    async def _call_slow(
        self,
        locate: Callable[[], Awaitable[tuple[str, int]]],
        make: Callable[[int], Command],
        result: type[_T],
    ) -> tuple[str, _T]:
        """Run `make(applied_index)` on a server, while it responds to pings; also return its ID.

        A snapshot takes time in proportion to the store, so the request timeout does not apply.
        """
        command = None
        for _ in range(ATTEMPTS):
            server, index = await locate()
            command = command or make(index)
            for _ in range(ATTEMPTS):  # after a lost connection, its snapshot is still under way
                try:
                    return server, await self.ask(server, command, result)
                except TryAgain as error:
                    reason = str(error)
                await asyncio.sleep(RETRY_PAUSE)
        raise NoAnswer(reason, sent=True)

    async def _change(self, command: Command) -> str:
        call = self._client.begin_read(encode_request(LEADER, command), plain, RequestKind.STALE)
        try:
            response = await call
        except (NoAnswer, Refused) as error:
            # The refusal of a retry says nothing about an earlier attempt.
            if call.request.may_have_run:
                raise OutcomeUnknown(f"{error}; the command may still take effect") from error
            raise
        return _decode(response, str)


def _checked(name: str) -> str:
    if not isinstance(name, str):
        raise TypeError(f"a server's name must be a string, not {type(name).__name__}")
    return name


def _decode(response: bytes, result: type[_T]) -> _T:
    if not response.startswith(PREFIX):
        raise Refused("the server does not support operator commands: upgrade it")
    try:
        return msgspec.msgpack.decode(response[len(PREFIX) :], type=result)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise Refused(f"the server's response cannot be read: {error}") from error
