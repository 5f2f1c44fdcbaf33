"""The keys of a work queue, and a worker's claim on a job.

| key under `NAME/` | value |
|---|---|
| `jobs/ID` | a job that was added without a delay |
| `jobs.delayed/DUE/ATTEMPTS/ID` | a job that is due at `DUE`, in milliseconds of Unix time |
| `jobs.dead/ID` | a job in the dead-letter queue |
| `jobs.errors/ID` | JSON: the dead job's `attempts`, last `error` and `failed_at` time |
| `jobs.added/HASH` | empty; the SHA-256 of a deduplication key, with the window as its TTL |
| `claims/ID` | the ticket of the worker whose session owns this key |

A job's key holds only the application's value, so a job of the maximum size can be moved. Each
claim increments that key's version, which added to `ATTEMPTS` counts the attempts. A due job is
claimed where it is. Workers of version 0.3 know only `jobs/` and `claims/`.

Idle workers join a wait queue, and only the first of them watches for jobs.
"""

from __future__ import annotations

import json
import logging
import time
from contextlib import suppress
from traceback import format_exception_only
from typing import Final, NamedTuple

from attrs import evolve

from kvstore.commands import KEEP, Check, Count, Delete, Get, Put, Range, Txn
from kvstore.entry import Entry
from kvstore.keys import prefix_end
from kvstore.results import CountOk, GetOk, PutOk, TxnOk
from shoal.coordination.backend import Backend, appended_at, expect, now_ms, under
from shoal.coordination.claim import Claim, OnWait, TicketLost
from shoal.coordination.errors import NoAnswer, OutcomeUnknown
from shoal.coordination.lease import Lease
from shoal.coordination.metrics import QueueSample
from shoal.coordination.retry import RetryPolicy, backoff, is_exhausted
from shoal.errors import ShoalError

LOGGER = logging.getLogger("shoal.node")

#: The maximum length of a dead job's error, in characters.
ERROR_MAX: Final = 1000

#: Without a retry policy, the failed attempts that are logged.
_LOGGED_ATTEMPTS: Final = frozenset({3, *(10**power for power in range(1, 10))})

_INTERRUPTED: Final = "the last attempt recorded no error; its worker may have stopped"


class Slot(NamedTuple):
    """What the key of an unfinished job says about the job."""

    id: str
    due: int
    attempts: int


class QueueKeys:
    """The key prefixes of one queue."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.ready, self.claims = f"{name}/jobs/", f"{name}/claims/"
        self.delayed, self.added = f"{name}/jobs.delayed/", f"{name}/jobs.added/"
        self.dead, self.errors = f"{name}/jobs.dead/", f"{name}/jobs.errors/"

    def delayed_key(self, slot: Slot) -> str:
        return f"{self._due(slot.due)}/{slot.attempts}/{slot.id}"

    def _due(self, due: int) -> str:
        return f"{self.delayed}{due:016d}"

    def due_by(self, due: int, limit: int) -> Range:
        """Select the first delayed jobs that are available at the time `due`.

        The range ends there because etcd counts all keys in a range, whatever the limit.
        """
        return Range(start=self.delayed, end=self._due(due + 1), limit=limit, keys_only=True)

    def slot(self, entry: Entry) -> Slot:
        """Describe a ready or delayed job, given its entry."""
        if entry.key.startswith(self.ready):
            return Slot(entry.key.removeprefix(self.ready), 0, entry.version - 1)
        due, attempts, id_ = entry.key.removeprefix(self.delayed).split("/", 2)
        return Slot(id_, int(due), int(attempts) + entry.version - 1)

    async def sample(self, store: Backend) -> QueueSample:
        """Read the queue's depth, and find its oldest available job."""
        now = now_ms()
        later = self._due(now + 1)
        counts = (
            Count(self.ready),
            Count(start=self.delayed, end=later),
            Count(start=later, end=prefix_end(self.delayed)),
            Count(self.dead),
        )
        found = expect(await store.read(Txn(then=counts)), TxnOk).results
        ready, due, delayed, dead = (expect(each, CountOk).count for each in found)
        heads, taken, _ = await self.heads(store, now)
        oldest = {each.key: self.slot(each).due or appended_at(each) for each in heads}
        depth = {"ready": max(0, ready + due - taken), "taken": taken}
        return QueueSample({**depth, "delayed": delayed, "dead": dead}, oldest)

    async def heads(self, store: Backend, due: int) -> tuple[list[Entry], int, int]:
        """Find the first unclaimed ready job, and the first unclaimed job that is due by `due`.

        Also return the number of claims, and the revision at which they were read.
        """
        claims, revision = await store.select(Range(self.claims, keys_only=True))
        claimed = {entry.key.removeprefix(self.claims) for entry in claims}
        limit = len(claimed) + 1
        lanes = Range(self.ready, keys_only=True, limit=limit), self.due_by(due, limit)
        heads = []
        for lane in lanes:
            entries, _ = await store.select(lane)
            heads += [each for each in entries if self.slot(each).id not in claimed][:1]
        return heads, len(claimed), revision


class JobClaim(Claim):
    """One worker's attempt to take a job.

    Attributes:
        job: The entry of the claimed job, with its value; None until a job is claimed.
        slot: The job that the last write tried to claim, before that write.
        is_delivered: Whether the application has received the job.
    """

    def __init__(
        self, store: Backend, session: Lease, keys: QueueKeys, retry: RetryPolicy | None
    ) -> None:
        super().__init__(store, session, store.line_prefix("queue", f"{keys.name}/workers"))
        self.job: Entry | None = None
        self.slot: Slot | None = None
        self.is_delivered = False
        self._keys = keys
        self._retry = retry
        self._error = ""
        self._wanted = ""  # the key of `slot`
        self._outcome: tuple[int, str] | None = None  # the log message for `_handoff`

    async def _take(self, on_wait: OnWait) -> bool:
        store, keys = self.store, self._keys
        while True:
            horizon = now_ms() + round(self.recheck * 1000)
            try:
                heads, _, revision = await keys.heads(store, horizon)
            except NoAnswer as error:
                raise TicketLost from error
            now = now_ms()
            if available := [each for each in heads if keys.slot(each).due <= now]:
                # In the order of writing, neither new jobs nor retries can starve the others.
                if await self._claim(min(available, key=lambda each: each.create_revision)):
                    return True
            elif on_wait is None:
                return False
            else:
                on_wait()
                wake = keys.slot(heads[0]).due if heads else horizon
                timeout = min(max(wake - now, 1) / 1000, self.recheck)
                await store.wait_for_change(under(f"{keys.name}/"), revision, timeout)

    async def _claim(self, job: Entry) -> bool:
        self._wanted, self.slot = job.key, self._keys.slot(job)
        claim = self._keys.claims + self.slot.id
        is_free = Check(job.key, "mod", "=", job.mod_revision), Check(claim, operand=False)
        take = (
            Put(claim, self.key.encode(), owner=self.session.id),
            Put(job.key, flags=KEEP, keep_value=True, force=True),
            Delete(self.key),
        )
        taken = expect(expect(await self.update(Txn(is_free, take)), TxnOk).results[0], TxnOk)
        if not taken.branch:
            self.slot = None
            return False
        self.held, self.job = (expect(each, PutOk).entry for each in taken.results[:2])
        self.fencing = self.held.create_revision
        if is_exhausted(self._retry, self.slot.attempts):
            move = self._handoff()  # to the dead-letter queue
            assert move is not None
            with suppress(NoAnswer, OutcomeUnknown):  # `release` tries again
                self._released(expect(await self.store.write(move), TxnOk))
            raise TicketLost
        return True

    def record_failure(self, error: BaseException) -> None:
        self._error = "".join(format_exception_only(error)).strip()[:ERROR_MAX]

    def cleanup(self) -> Txn:
        """Return a transaction that leaves the wait queue, and deletes or releases the job."""
        if self.slot is None:
            return super().cleanup()
        claim, leave = self._keys.claims + self.slot.id, Delete(self.key)
        finish = (Delete(self._wanted),) if self.has_succeeded else ()
        is_ours = Check(claim, "value", "=", self.key.encode())
        return Txn((is_ours,), (*finish, Delete(claim), leave), (leave,))

    async def release(self) -> bool | None:
        """Finish, release, delay or dead-letter the job; see `Ticket.release`."""
        retry, slot = self._retry, self.slot
        if slot is not None and self.job is None and retry is not None and retry.max_attempts:
            with suppress(
                ShoalError
            ):  # the claim's outcome is unknown, and `_handoff` needs the value
                self.job = expect(await self.store.read(Get(self._wanted)), GetOk).entry
        is_logged = slot is not None and slot.attempts + 1 in _LOGGED_ATTEMPTS
        if slot is not None and is_logged and retry is None and self._error:
            self._log(
                logging.WARNING,
                f"failed in attempt {slot.attempts + 1} ({self._error!r}), and blocks"
                " later jobs: pass retry=shoal.RetryPolicy(...) to `queue`",
            )
        return await super().release()

    def _handoff(self) -> Txn | None:
        """Return a transaction that moves the job as the retry policy requires, if it does."""
        retry, slot, job, keys = self._retry, self.slot, self.job, self._keys
        if retry is None or slot is None or job is None or self.has_succeeded:
            return None
        attempts = slot.attempts + self.is_delivered
        error = self._error or _INTERRUPTED
        if is_exhausted(retry, attempts):
            report = json.dumps({"attempts": attempts, "error": error, "failed_at": time.time()})
            puts = [
                Put(keys.dead + slot.id, job.value),
                Put(keys.errors + slot.id, report.encode()),
            ]
            text = f"moved to the dead-letter queue after attempt {attempts}: {error!r}"
            self._outcome = logging.WARNING, text
        elif self.is_delivered:
            delay = backoff(retry, attempts)
            due = now_ms() + round(delay * 1000)
            puts = [Put(keys.delayed_key(Slot(slot.id, due, attempts)), job.value)]
            text = f"failed in attempt {attempts}, and is retried in {delay:.1f} s: {error!r}"
            self._outcome = logging.INFO, text
        elif retry.max_attempts:
            # The job never ran, so it must not lose an attempt. Only a new key resets the version.
            due = slot.due + 1 if slot.due else appended_at(job) or now_ms()
            puts = [Put(keys.delayed_key(Slot(slot.id, due, attempts)), job.value)]
        else:
            return None
        release = self.cleanup()
        move = Txn((Check(job.key),), (*puts, Delete(job.key)))  # unless it has been deleted
        return evolve(release, then=(move, *release.then))

    def _released(self, result: TxnOk) -> bool:
        if result.branch and self._outcome is not None:
            if not isinstance(move := result.results[0], TxnOk):
                self._log(logging.WARNING, "stays in place, because the store refused to move it")
            elif move.branch:
                self._log(*self._outcome)
        return result.branch

    def _log(self, level: int, text: str) -> None:
        assert self.slot is not None
        names = self.store.name, self.slot.id, self._keys.name
        LOGGER.log(level, "%s: job %s of the queue %r %s", *names, text)
