"""Locks as context managers; the body is cancelled when the lock is lost.

A lock belongs to a session, which ends unless it is renewed. The holder counts from when it sent
the last renewal that was answered. So by its own clock the session ends before another client can
get the lock.

The session is renewed where the store's requests run. That may be another thread than the holder's,
which only hears of the loss.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Any, Final, Self
from uuid import uuid4

from kvstore.codec.codec import encode_command
from kvstore.commands import Check, Get, SessionClose, SessionOpen, SessionRenew, Txn, Unlock
from kvstore.commands import Lock as TakeLock
from kvstore.entry import Entry
from kvstore.refusals import Delayed, Held, NoSession, TxnFailed
from kvstore.results import GetOk, LockOk, RenewOk, Result, SessionOk, TxnOk
from shoal.coordination.errors import LockLost, NoAnswer, OutcomeUnknown, StoreRefused
from shoal.coordination.store import StoreAccess
from shoal.engine.mailbox import own_mailbox
from shoal.errors import ShoalError
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.watch_messages import encode_wait
from shoal.parsing.durations import milliseconds

#: The clock, where the system has one; others' monotonic clocks do so themselves.
_CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def boot_time() -> float:
    """Return seconds on a clock that doesn't stand still while the machine sleeps."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


LOGGER = logging.getLogger("shoal.node")

#: The shortest `ttl`, in seconds.
TTL_MIN = 1.0

#: Renewals in a session's time to live: all but one of them may fail.
RENEWALS = 4

#: The part of a session's `ttl` for which nobody gets the lock after its holder vanished: writes
#: that the holder had sent may still arrive, and it may still clean up.
LOCK_DELAY = 0.25

#: Seconds for which a cancelled holder still tries to release the lock.
RELEASE_TIMEOUT = 1.0

#: Seconds that one request for our turn waits at a server.
IN_LINE = 20.0

#: The most seconds between two looks at the clock that goes on while the machine sleeps.
AWAKE = 1.0


class Lock:
    """A lock for `async with`: see `Node.lock`. It can be used again after its end."""

    def __init__(self, store: Any, name: str, ttl: float, value: bytes | None) -> None:
        if not isinstance(name, str):
            raise TypeError(f"the name of a lock must be text, not {type(name).__name__}")
        if value is not None and type(value) is not bytes:
            raise TypeError(f"value must be bytes, not {type(value).__name__}: encode it")
        self._life = milliseconds("ttl", ttl)
        if ttl < TTL_MIN:
            raise ValueError(f"ttl must be at least {TTL_MIN:g} second, not {ttl}")
        self.name = name
        self._store: StoreAccess = store
        self._ttl = ttl
        self._value = value
        # What somebody had stored under the key when our `value` took its place.
        self._stored: bytes | None = None
        self._fencing = 0
        self._session = ""
        # When the session ends unless it is renewed: by the loop's clock, and by `boot_time`.
        self._until = self._until_boot = 0.0
        self._keeper: asyncio.Task[None] | None = None
        self._loss: str | None = None
        self._has_told = False  # whether the log says whom we wait for
        # What hears of the loss, on the thread that renews.
        self._tell: Callable[[], None] = _nobody
        # The task that holds the lock, and what it was by then: how often it had been cancelled by
        # others, and whether we have cancelled it.
        self._owner: asyncio.Task[object] | None = None
        self._cancelling = 0
        self._is_cancelled = False

    @property
    def is_held(self) -> bool:
        """Whether we hold the lock right now. Any thread may read this."""
        keeper = self._keeper
        return keeper is not None and self._loss is None and self._lasts(keeper.get_loop())

    @property
    def fencing(self) -> int:
        """A number that is greater for each later holder; 0 before the first, and after a loss.

        The resource that you protect should refuse numbers smaller than the greatest it has seen.
        """
        return 0 if self._keeper is not None and not self.is_held else self._fencing

    def _lasts(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Return whether our session is sure to be there."""
        return loop.time() < self._until and boot_time() < self._until_boot

    async def __aenter__(self) -> Self:
        owner, mailbox = asyncio.current_task(), own_mailbox()
        assert owner is not None

        def tell() -> None:
            with suppress(RuntimeError):  # the owner's loop is closed
                mailbox.post(self._cancel_owner)

        try:
            await self._store.run_core(self.take(tell))
        except asyncio.CancelledError:
            if self._tell is tell:  # we got it all the same
                await self._store.run_core(self.release(RELEASE_TIMEOUT))
            raise
        self._cancelling, self._is_cancelled = owner.cancelling(), False
        self._owner = owner
        if self._loss is not None:  # already
            self._cancel_owner()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        owner, self._owner = self._owner, None
        assert owner is not None
        is_ours = self._is_cancelled and owner.uncancel() <= self._cancelling
        is_cancelled = kind is not None and issubclass(kind, asyncio.CancelledError)
        loss = await self._store.run_core(
            self.release(RELEASE_TIMEOUT if is_cancelled else self._ttl)
        )
        if loss is not None and (kind is None or (is_ours and is_cancelled)):
            raise LockLost(f"lock {self.name!r}: {loss}") from error

    def _cancel_owner(self) -> None:
        if self._owner is not None and not self._is_cancelled:
            self._is_cancelled = True
            self._owner.cancel()

    # --- where the requests run

    async def take(self, tell: Callable[[], None]) -> None:
        """Wait until we have the lock, and keep it from then on.

        Args:
            tell: Called if the lock is lost, on the event loop that this runs on.
        """
        if self._keeper is not None or self._session:
            raise RuntimeError("the lock is in use: create another one by `lock(...)`")
        self._has_told = False
        try:
            while not await self._acquire():
                pass
        except BaseException:
            await self._free(RELEASE_TIMEOUT)
            raise
        self._loss = None
        self._tell = tell
        self._keeper = asyncio.create_task(self._keep())

    async def release(self, within: float) -> str | None:
        """Give the lock back, if a server answers in time; return why it was lost, if it was."""
        keeper, self._keeper = self._keeper, None
        assert keeper is not None
        keeper.cancel()
        self._tell = _nobody
        if self._loss is None:
            await self._free(within)
        self._session = ""
        return self._loss

    async def _acquire(self) -> bool:
        """Return whether we got the lock; if not, first wait until it may be free."""
        loop = asyncio.get_running_loop()
        found = await self._store.read(Get(self.name))
        if not isinstance(found, GetOk):
            raise StoreRefused(str(found), found)
        entry = found.entry
        if entry is not None and entry.lock_session not in {"", self._session}:
            if not self._has_told:
                self._has_told = True
                holder = entry.lock_session.rpartition("-")[0] or "another client"
                text = "%s: waits for the lock %r, which %s holds"
                LOGGER.info(text, self._store.name, self.name, holder)
            await self._wait_in_line(found.index)
            return False
        if not self._session or not self._lasts(loop):
            await self._open_session(loop)
        result = await self._take(entry)
        match result:
            case LockOk():
                self._fencing = result.entry.lock_revision
                return self._lasts(loop)
            case Held() | TxnOk():
                pass  # another was faster
            case Delayed(_, until, now):
                await asyncio.sleep((until - now) / 1000 + 0.01)
            case NoSession():
                self._session = ""
            case _:
                raise StoreRefused(str(result), result)
        return False

    async def _open_session(self, loop: asyncio.AbstractEventLoop) -> None:
        self._session = f"{self._store.name}-{uuid4().hex}"
        sent = loop.time(), boot_time()
        opened = await self._store.execute(
            SessionOpen(
                self._session,
                ttl=self._life,
                lock_delay=round(self._life * LOCK_DELAY),
                name=self._store.name,
            )
        )
        if not isinstance(opened, SessionOk):
            self._session = ""
            raise StoreRefused(str(opened), opened)
        self._renewed(sent)

    def _renewed(self, sent: tuple[float, float]) -> None:
        self._until, self._until_boot = sent[0] + self._ttl, sent[1] + self._ttl

    async def _take(self, entry: Entry | None) -> Result:
        """Try to take the lock of a key that was last seen as `entry`."""
        is_stored = _is_stored(entry)
        value = self._value
        if value is None:
            if is_stored:
                return await self._store.execute(TakeLock(self.name, self._session))
            value = self._store.name.encode()
        self._stored = entry.value if entry is not None and is_stored else None
        seen = 0 if entry is None else entry.mod_revision
        # In one step with the comparison, so that what somebody stores meanwhile is never lost.
        result = await self._store.execute(
            Txn(
                when=(Check(self.name, "mod", "=", seen),),
                then=(TakeLock(self.name, self._session, value),),
            )
        )
        match result:
            case TxnOk(True, (taken,)):
                return taken
            case TxnFailed(errors):
                return errors[0].refusal
        return result

    async def _wait_in_line(self, index: int) -> None:
        """Wait until it is our turn to take the lock, or for `IN_LINE` seconds."""
        question = encode_wait(index, None, encode_command(Get(self.name)))
        with suppress(NoAnswer, TimeoutError):
            async with asyncio.timeout(IN_LINE):
                await self._store.ask(question, kind=RequestKind.WAIT, within=IN_LINE)

    async def _renew(self) -> bool:
        """Renew the session; return whether it is still there."""
        sent = asyncio.get_running_loop().time(), boot_time()
        renewed = await self._store.execute(SessionRenew((self._session,)))
        if not isinstance(renewed, RenewOk) or self._session in renewed.missing:
            return False
        self._renewed(sent)
        return True

    async def _keep(self) -> None:
        """Renew the session and watch the lock, until it is lost."""
        loss = "it could not be renewed in time"
        usual = self._ttl / RENEWALS
        # The session was opened when we began to wait, perhaps long ago.
        left = self._until - asyncio.get_running_loop().time()
        pause = min(usual, left - usual)
        try:
            async with asyncio.timeout_at(self._until) as limit:
                while True:
                    await self._pause(pause)
                    pause = usual
                    try:
                        if not await self._renew():
                            loss = "its session is over"
                            break
                        entry = await self._look()
                        if entry is None or entry.lock_session != self._session:
                            loss = "another client has deleted or taken it"
                            break
                    except (NoAnswer, OutcomeUnknown):
                        continue
                    limit.reschedule(self._until)
        except TimeoutError:
            pass
        except Exception as error:  # noqa: BLE001 - after any error the session is not renewed
            loss = str(error) or repr(error)
        self._loss = loss
        self._tell()

    async def _pause(self, seconds: float) -> None:
        """Wait until the next renewal.

        Raises:
            TimeoutError: The machine has slept for too long.
        """
        loop = asyncio.get_running_loop()
        due = loop.time() + seconds
        while (left := due - loop.time()) > 0:
            await asyncio.sleep(min(left, AWAKE))
            if not self._lasts(loop):
                raise TimeoutError

    async def _look(self) -> Entry | None:
        """Return the lock's entry, or None."""
        found = await self._store.read(Get(self.name))
        return found.entry if isinstance(found, GetOk) else None

    async def _free(self, within: float) -> None:
        """Release the lock and end the session; if no server answers, both expire."""
        session, self._session = self._session, ""
        stored, self._stored = self._stored, None
        if not session:
            return
        with suppress(ShoalError, TimeoutError):
            async with asyncio.timeout(within):
                # `Unlock` first: the holder has no writes under way, so the lock needs no delay.
                unlock = Unlock(self.name, session)
                if stored is None or self._value is None:
                    await self._store.execute(unlock)
                else:
                    ours = Check(self.name, "value", "=", self._value)
                    back = Unlock(self.name, session, stored)
                    await self._store.execute(Txn((ours,), (back,), (unlock,)))
                await self._store.execute(SessionClose(session))


def _is_stored(entry: Entry | None) -> bool:
    """Return whether a key without a holder has a value that somebody stored there.

    Taking and freeing a lock are a version each. What is beyond these was written by others.
    """
    return entry is not None and entry.version != 2 * entry.lock_count


def _nobody() -> None:
    """Hear of a loss before anybody holds the lock."""
