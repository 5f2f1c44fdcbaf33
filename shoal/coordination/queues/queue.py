"""A work queue with at-least-once delivery; `keys` describes its keys."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from functools import partial
from typing import TypeVar, overload

from attrs import frozen

from kvstore.commands import Check, Delete, Get, Put, Txn
from kvstore.entry import Entry
from kvstore.lanes import Lane
from kvstore.results import GetOk, TxnOk
from shoal.base.engine.fork import ProcessBound
from shoal.base.parsing.arguments import check_count
from shoal.base.parsing.durations import milliseconds
from shoal.coordination.arguments import check_text, check_timeout, delay_ms
from shoal.coordination.backends.backend import Backend, expect, now_ms
from shoal.coordination.backends.free_keys import FIRST_PAGE, Listing, name_of
from shoal.coordination.backends.lease import Lease
from shoal.coordination.holds.acquisition import Acquisition, Resource
from shoal.coordination.holds.lock import Acquirable, Hold, HoldState
from shoal.coordination.holds.worker import GRACE, check_handler, check_stop
from shoal.coordination.queues.jobs import ERROR_MAX, JobClaim, WorkerClaim
from shoal.coordination.queues.keys import QueueKeys, Slot
from shoal.coordination.queues.producer import Producer
from shoal.coordination.queues.queue_worker import QueueWorker
from shoal.coordination.queues.retry import RetryPolicy

_T = TypeVar("_T")


class JobState(HoldState):
    """The value and status of a job taken from a queue; any thread may read the attributes."""

    def __init__(self, acquisition: Acquisition) -> None:
        super().__init__(acquisition)
        claim = acquisition.claim
        assert isinstance(claim, JobClaim)
        assert claim.job is not None
        assert claim.slot is not None
        claim.is_delivered = True
        self._claim, self._entry, self._slot = claim, claim.job, claim.slot

    @property
    def value(self) -> bytes:
        """The value that was put into the queue."""
        return self._entry.value

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1. A delivery that was handed back does not count."""
        return self._slot.attempts + 1

    @property
    def id(self) -> str:
        """The job's ID in its queue, which is the same for every attempt."""
        return self._slot.id

    def postpone(self, delay: float = 0.0) -> None:
        """Hand the job back when its handler or block ends, without using an attempt.

        Args:
            delay: Seconds until the job becomes available again, at the end of the queue.

        Raises:
            RuntimeError: The handler or block has already ended.
        """
        self._decide(delay_ms(delay))

    def dead_letter(self, reason: str) -> None:
        """Move the job to the dead-letter queue when its handler or block ends.

        Args:
            reason: Becomes `DeadJob.error`.

        Raises:
            RuntimeError: The handler or block has already ended.
        """
        self._decide(check_text("reason", reason)[:ERROR_MAX])

    def _decide(self, verdict: int | str) -> None:
        if self._acquisition.is_released:
            raise RuntimeError(f"job {self.id} of the queue {self.name!r} was already released")
        self._claim.verdict = verdict

    def _hand_back(self, *, is_interrupted: bool = False) -> None:
        if is_interrupted:
            self._claim.delay_next_holder()
        elif self._claim.verdict is None:
            self._claim.verdict = 0


class Job(JobState, Hold):
    """A job that a worker has taken from a queue."""


@frozen
class DeadJob:
    """A job that has used all its attempts, or whose handler called `Job.dead_letter`.

    Attributes:
        id: The job's ID.
        value: The value that was put into the queue.
        attempts: The number of attempts.
        error: The last exception or the handler's reason, limited to 1,000 characters.
        failed_at: The Unix time at which the job moved to the dead-letter queue.
    """

    id: str
    value: bytes
    attempts: int
    error: str
    failed_at: float


class Queue(ProcessBound):
    """A work queue: see `Coordinator.queue`."""

    def __init__(
        self,
        store: Backend,
        name: str,
        ttl: float,
        retry: RetryPolicy | None = None,
        deduplication_window: float = 300.0,
    ) -> None:
        if retry is not None and not isinstance(retry, RetryPolicy):
            raise TypeError(f"retry must be a shoal.RetryPolicy or None, not {retry!r}")
        self._store = store
        self._keys = QueueKeys(name)
        self._ttl = ttl
        self._retry = retry
        window = milliseconds("deduplication_window", deduplication_window)
        self._producer = Producer(store, self._keys, window)

    @property
    def name(self) -> str:
        """The name of the queue."""
        return self._keys.name

    @overload
    async def put(
        self, value: bytes, *, delay: float = 0.0, deduplication_key: None = None
    ) -> str: ...
    @overload
    async def put(
        self, value: bytes, *, delay: float = 0.0, deduplication_key: str | None
    ) -> str | None: ...
    async def put(
        self, value: bytes, *, delay: float = 0.0, deduplication_key: str | None = None
    ) -> str | None:
        """Add a job at the end of the queue, and return its ID.

        Args:
            value: The job's value.
            delay: Seconds until the job becomes available; 0 or less for now. The due time comes
                from this host's wall clock, and each worker compares it with its own.
            deduplication_key: If a job was added with this key within the queue's
                `deduplication_window`, add nothing, and return that job's ID (None if Shoal 0.4
                added the job). The call is then safe to repeat after `OutcomeUnknown`.

        Raises:
            StoreRefused: The value or the queue's name is too large for the store.
        """
        (id_,) = await self.put_many([value], delay=delay, deduplication_keys=[deduplication_key])
        return id_

    async def put_many(
        self,
        values: Iterable[bytes],
        *,
        delay: float = 0.0,
        deduplication_keys: Iterable[str | None] | None = None,
    ) -> list[str | None]:
        """Add jobs in order, and return their IDs; see `put`.

        The jobs are written in batches, so some may have been added if the call fails. With
        `deduplication_keys`, one for each value, the call is safe to repeat.
        """
        values, keys = listed("values", values), deduplication_keys
        keys = [None] * len(values) if keys is None else listed("deduplication_keys", keys)
        if len(keys) != len(values):
            raise ValueError(f"there are {len(values)} values, but {len(keys)} deduplication_keys")
        jobs, wait = list(map(self._producer.job, values, keys)), delay_ms(delay)
        await self._track()
        return await self._producer.add(jobs, wait) if jobs else []

    async def cancel(self, job_id: str) -> bool:
        """Delete a waiting or delayed job; return False if it is taken, finished or dead."""
        store, keys = self._store, self._keys
        while _is_id(job_id) and (key := await keys.find(store, job_id)) is not None:
            delete = Txn((Check(key),), (Delete(key),))
            if_free = Txn((Check(keys.claims + job_id, operand=False),), (delete,))
            result = expect(await store.write(if_free), TxnOk)
            if not result.branch or expect(result.results[0], TxnOk).branch:
                return result.branch
        return False

    async def work(
        self,
        handler: Callable[[Job], Awaitable[object]],
        *,
        concurrency: int = 1,
        grace: float | None = GRACE,
        stop: asyncio.Event | None = None,
    ) -> None:
        """Run `handler(job)` for each job until stopped, and keep trying during outages.

        A job is deleted when its handler returns. If the handler raises, the error is logged, and
        the job is retried by the queue's `retry` policy, or else by `RetryPolicy()`.

        A job that loses its worker twice in a row may have killed the process. A client runs such
        jobs one at a time, and runs no other job during their last attempt. That protects the other
        jobs if `max_attempts` is at least 3, and each process has one client.

        Setting `stop` or cancelling the call stops the worker. It takes no more jobs, cancels the
        handlers that outlast `grace`, and hands their jobs back without using an attempt. A second
        cancellation ends the grace period. A cancelled handler's requests, subprocesses and threads
        continue, so a `DriverCoordinator` or an `https://` client delays its job by 5 seconds plus
        `ttl`.

        Args:
            handler: An async function. It is cancelled if the worker loses the job.
            concurrency: The maximum number of jobs that run at once.
            grace: Seconds that running jobs get after a stop; None for no limit.
            stop: An event that stops the worker, for example from a handler of SIGTERM.

        Raises:
            Refused: The store rejects the worker's requests, for example for lack of permission.
            NotRunning: The coordinator has stopped, and `stop` is not set.
        """
        check_handler(handler)
        stop = check_stop(stop)
        await self._worker(concurrency, grace, stop.is_set).run(handler, stop.wait)

    def _worker(
        self, concurrency: int, grace: float | None, is_stop_set: Callable[[], bool]
    ) -> QueueWorker[Job]:
        take = partial(self._take, WorkerClaim, self._retry or RetryPolicy())
        label = f"{self._store.name}: queue {self.name!r}"
        return QueueWorker(take, label, concurrency, grace, is_stop_set)

    def take(self, *, timeout: float | None = None) -> Acquirable[Job]:
        """Return a context manager that waits for the oldest available job, and yields it.

        The job is deleted when the block ends normally. If the block raises an exception or is
        cancelled, the job is retried according to the queue's `retry` policy. If the worker loses
        its claim on the job, the block ends with `LockLost`, and the job becomes available again at
        its original position.

        Args:
            timeout: Seconds to wait for a job before `LockTimeout` is raised; 0 for a single
                attempt.
        """
        return self._take(JobClaim, self._retry, timeout)

    def _take(
        self, kind: type[JobClaim], retry: RetryPolicy | None, timeout: float | None = None
    ) -> Acquirable[Job]:
        resource = Resource(
            self._store,
            "queue",
            self.name,
            partial(self._make_claim, kind, retry),
            ttl=self._ttl,
            timeout=check_timeout(timeout),
            is_exclusive=False,
        )
        return Acquirable(resource, Job)

    def _make_claim(
        self, kind: type[JobClaim], retry: RetryPolicy | None, session: Lease
    ) -> JobClaim:
        self._track_here()
        return kind(self._store, session, self._keys, retry)

    def _track_here(self) -> None:
        store = self._store
        store.metrics.track(self.name, partial(self._keys.sample, store), store.spawn)

    async def _track(self) -> None:
        """Include this queue in the client's metrics."""

        async def track() -> None:
            self._track_here()

        if not self._store.metrics.touch(self.name):
            await self._store.run(track())

    async def size(self) -> int:
        """Return the number of ready, taken and delayed jobs. Dead jobs do not count."""
        await self._track()
        return await self._keys.size(self._store)

    async def dead_jobs(
        self, *, limit: int | None = None, after: str | None = None
    ) -> Sequence[DeadJob]:
        """Return the jobs in the dead-letter queue, in the order in which they were first added.

        Args:
            limit: The maximum number of jobs.
            after: Return only the jobs after the one with this ID.
        """
        store, keys = self._store, self._keys
        first = "" if after is None else check_text("after", after) + "\0"
        size = FIRST_PAGE if limit is None else check_count("limit", limit, 1)
        dead, jobs = Listing(Lane(keys.dead), size, keys.dead + first), {}
        async with aclosing(dead.entries(store, keys_only=False)) as entries:
            async for job in entries:
                jobs[name_of(job.key)] = job
                if len(jobs) == limit:
                    break
        if not jobs:
            return []
        bounds = keys.errors + min(jobs), f"{keys.errors}{max(jobs)}\0"
        errors = Listing(Lane(keys.errors), len(jobs) + 1, *bounds)
        errors.revision = dead.revision
        reports = {name_of(it.key): it async for it in errors.entries(store, keys_only=False)}
        return [_dead_job(id_, job, reports.get(id_)) for id_, job in jobs.items()]

    async def requeue_dead(self, job_id: str) -> bool:
        """Move a dead job to the end of the queue; return False if there is no such dead job.

        The job keeps its ID, and its attempts are counted from 1 again.
        """
        if not _is_id(job_id):
            return False
        key = self._keys.dead + job_id
        while (job := expect(await self._store.read(Get(key)), GetOk).entry) is not None:
            add = Put(self._keys.delayed_key(Slot(job_id, now_ms(), 0)), job.value)
            if await self._remove_dead(job_id, Check(key, "mod", "=", job.mod_revision), add):
                return True
        return False

    async def delete_dead(self, job_id: str) -> bool:
        """Delete a dead job; return False if there is no such dead job."""
        return _is_id(job_id) and await self._remove_dead(job_id, Check(self._keys.dead + job_id))

    async def _remove_dead(self, job_id: str, condition: Check, *more: Put) -> bool:
        remove = Delete(self._keys.dead + job_id), Delete(self._keys.errors + job_id)
        return expect(await self._store.write(Txn((condition,), (*remove, *more))), TxnOk).branch


def _is_id(job_id: str) -> bool:
    """Return False for a string that is empty, or that could name a nested queue's key."""
    return bool(check_text("job_id", job_id)) and "/" not in job_id


def listed(argument: str, items: Iterable[_T]) -> list[_T]:
    if isinstance(items, str | bytes | bytearray) or not isinstance(items, Iterable):
        raise TypeError(f"{argument} must have one item for each job, not {type(items).__name__}")
    return list(items)


def _dead_job(id_: str, job: Entry, report: Entry | None) -> DeadJob:
    if report is None:
        return DeadJob(id_, job.value, 0, "the record of the error was deleted", 0.0)
    found = json.loads(report.value)
    return DeadJob(id_, job.value, found["attempts"], found["error"], found["failed_at"])
