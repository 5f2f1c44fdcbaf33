"""The way to the replicated store: any command, executed once, by whichever server leads."""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from attrs import evolve

from kvstore.codec.codec import decode_result, encode_command
from kvstore.commands import Command, Count, Get, Keys, Operation, Range
from kvstore.entry import Entry
from kvstore.refusals import CasMismatch, Refusal, TxnFailed, VersionMismatch
from kvstore.results import RangeOk, Result
from shoal.coordination.errors import Conflict, StoreRefused
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.watch_messages import encode_wait

if TYPE_CHECKING:
    from shoal.node.client.client import StoreClient

#: Bytes of keys and values that one answer of a listing has.
PAGE_BYTES = 1 << 19

_T = TypeVar("_T")


class StoreAccess:
    """The replicated store, by commands of `kvstore`.

    Every call finds the leader by itself, waits while there is none, and is executed once. It can
    be cancelled at any time, also by `asyncio.timeout`.
    """

    #: Set by the subclass.
    name: str

    def _store_client(self) -> StoreClient:
        """Return the object that asks the servers."""
        raise NotImplementedError

    async def run_core(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine where the requests run: here, on the same event loop."""
        return await work

    async def execute(self, command: Command, *, actor: str | None = None) -> Result:
        """Execute any command of `kvstore`, once, and return its result, which may be a refusal.

        Args:
            command: The command.
            actor: The accessor of a token, where access is controlled.
        """
        return decode_result(await self.change(encode_command(command, actor=actor)))

    async def read(
        self, command: Operation, *, stale: bool = False, actor: str | None = None
    ) -> Result:
        """Execute any command of `kvstore` that only reads.

        Args:
            command: The command.
            stale: Whether to read the nearest copy, which may be behind. Otherwise the answer
                has everything that was acknowledged before the call.
            actor: The accessor of a token, where access is controlled.
        """
        kind = RequestKind.STALE if stale else RequestKind.READ
        return decode_result(await self.ask(encode_command(command, actor=actor), kind=kind))

    async def wait(self, command: Get | Range | Count | Keys, index: int, within: float) -> Result:
        """Execute a read once its answer may have changed: a blocking query, as Consul has them.

        Args:
            command: The read.
            index: The `index` of an earlier answer: wait for a later change.
            within: Seconds after which it is answered in any case.
        """
        question = encode_wait(index, within, encode_command(command))
        return decode_result(await self.ask(question, kind=RequestKind.WAIT, within=within))

    async def ask(self, question: bytes, *, kind: RequestKind, within: float = 0.0) -> bytes:
        """Send a server an encoded read; `within` is how many seconds it may wait for a change."""
        client = self._store_client()
        return await client.read(question, kind=kind, timeout=within + client.timeout)

    async def change(self, request: bytes) -> bytes:
        """Have an encoded command executed, once, and return the encoded result."""
        return await self._store_client().write(request)

    async def select(self, selection: Range, *, stale: bool = False) -> tuple[Sequence[Entry], int]:
        """Return all selected entries, and the revision that they were read at."""
        entries: list[Entry] = []
        while True:
            command = evolve(selection, max_bytes=PAGE_BYTES)
            found = expect(await self.read(command, stale=stale), RangeOk)
            entries += found.entries
            if not found.more:
                return entries, found.revision
            selection = evolve(selection, after=found.next, revision=found.revision)


def expect(result: Result, kind: type[_T]) -> _T:
    """Return a result of the expected kind; raise what the store refuses."""
    if isinstance(result, kind):
        return result
    refusals = (
        [each.refusal for each in result.errors] if isinstance(result, TxnFailed) else [result]
    )
    if any(isinstance(each, CasMismatch | VersionMismatch) for each in refusals):
        raise Conflict(str(result), result)
    if isinstance(result, Refusal):
        raise StoreRefused(str(result), result)
    raise TypeError(f"the store answered {type(result).__name__}, not {kind.__name__}")
