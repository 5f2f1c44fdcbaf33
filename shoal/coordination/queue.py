"""A work queue with at-least-once delivery; `jobs` describes its keys."""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import partial
from hashlib import sha256

from attrs import frozen

from kvstore.commands import Check, Count, Delete, Get, Put, Range, Txn
from kvstore.entry import Entry
from kvstore.keys import prefix_end
from kvstore.results import CountOk, GetOk, TxnOk
from shoal.coordination.acquisition import Acquisition, Resource
from shoal.coordination.arguments import check_text, check_timeout, check_value
from shoal.coordination.backend import Backend, expect, now_ms
from shoal.coordination.jobs import JobClaim, QueueKeys, Slot
from shoal.coordination.lease import Lease
from shoal.coordination.lock import Acquirable, Hold, HoldState
from shoal.coordination.retry import RetryPolicy
from shoal.engine.public import PublicObject
from shoal.parsing.arguments import check_count
from shoal.parsing.durations import milliseconds


class JobState(HoldState):
    """The value and status of a job taken from a queue; any thread may read the attributes."""

    def __init__(self, acquisition: Acquisition) -> None:
        super().__init__(acquisition)
        claim = acquisition.claim
        assert isinstance(claim, JobClaim)
        assert claim.job is not None
        assert claim.slot is not None
        claim.is_delivered = True
        self._entry, self._slot = claim.job, claim.slot

    @property
    def value(self) -> bytes:
        """The value that was put into the queue."""
        return self._entry.value

    @property
    def attempt(self) -> int:
        """The number of the current delivery of this job; 1 for the first delivery."""
        return self._slot.attempts + 1

    @property
    def id(self) -> str:
        """The job's ID in its queue, which is the same for every attempt."""
        return self._slot.id


class Job(JobState, Hold):
    """A job that a worker has taken from a queue."""


@frozen
class DeadJob:
    """A job that has used all the attempts that its `RetryPolicy` allows.

    Attributes:
        id: The job's ID.
        value: The value that was put into the queue.
        attempts: The number of attempts.
        error: The type and message of the last exception, limited to 1,000 characters.
        failed_at: The Unix time at which the job moved to the dead-letter queue.
    """

    id: str
    value: bytes
    attempts: int
    error: str
    failed_at: float


class Queue(PublicObject):
    """A work queue: see `Node.queue`."""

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
        self._window = milliseconds("deduplication_window", deduplication_window)

    @property
    def name(self) -> str:
        """The name of the queue."""
        return self._keys.name

    async def put(
        self, value: bytes, *, delay: float = 0.0, deduplication_key: str | None = None
    ) -> None:
        """Add a job at the end of the queue.

        Args:
            value: The job's value.
            delay: Seconds until the job becomes available. The due time comes from this host's wall
                clock, and each worker compares it with its own.
            deduplication_key: If a job was added with this key within the queue's
                `deduplication_window`, add nothing. The call is then safe to repeat after
                `OutcomeUnknown`.
        """
        store, keys = self._store, self._keys
        check_value(value)
        due = 0 if delay == 0 else now_ms() + milliseconds("delay", delay)
        marker = None if deduplication_key is None else self._marker(deduplication_key)
        await self._track()
        if not due and marker is None:
            await store.append(keys.ready, value)
            return
        id_ = await store.next_id()
        add = Put(keys.delayed_key(Slot(id_, due, 0)) if due else keys.ready + id_, value)
        if marker is None:
            txn = Txn(then=(add,))
        else:
            txn = Txn((Check(marker, operand=False),), (add, Put(marker, ttl=self._window)))
        expect(await store.write(txn), TxnOk)

    def _marker(self, key: str) -> str:
        if not check_text("deduplication_key", key):
            raise ValueError("deduplication_key must not be empty")
        return self._keys.added + sha256(key.encode(errors="surrogatepass")).hexdigest()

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
        resource = Resource(
            self._store,
            "queue",
            self.name,
            self._make_claim,
            ttl=self._ttl,
            timeout=check_timeout(timeout),
            is_exclusive=False,
        )
        return Acquirable(resource, Job)

    def _make_claim(self, session: Lease) -> JobClaim:
        self._track_here()
        return JobClaim(self._store, session, self._keys, self._retry)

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
        counts = Txn(then=(Count(self._keys.ready), Count(self._keys.delayed)))
        found = expect(await self._store.read(counts), TxnOk)
        return sum(expect(each, CountOk).count for each in found.results)

    async def dead_jobs(
        self, *, limit: int | None = None, after: str | None = None
    ) -> Sequence[DeadJob]:
        """Return the jobs in the dead-letter queue, in the order in which they were first added.

        Args:
            limit: The maximum number of jobs.
            after: Return only the jobs after the one with this ID.
        """
        keys, select = self._keys, self._store.select
        first = "" if after is None else check_text("after", after) + "\0"
        limit = None if limit is None else check_count("limit", limit, 1)
        jobs, revision = await select(
            Range(start=keys.dead + first, end=prefix_end(keys.dead), limit=limit)
        )
        if not jobs:
            return []
        ids = [each.key.removeprefix(keys.dead) for each in jobs]
        errors, _ = await select(
            Range(start=keys.errors + ids[0], end=f"{keys.errors}{ids[-1]}\0", revision=revision)
        )
        reports = {each.key.removeprefix(keys.errors): each for each in errors}
        return [_dead_job(id_, job, reports.get(id_)) for id_, job in zip(ids, jobs, strict=True)]

    async def requeue_dead(self, job_id: str) -> bool:
        """Move a dead job to the end of the queue; return False if there is no such dead job.

        The job keeps its ID, and its attempts are counted from 1 again.
        """
        key = self._keys.dead + check_text("job_id", job_id)
        while (job := expect(await self._store.read(Get(key)), GetOk).entry) is not None:
            add = Put(self._keys.delayed_key(Slot(job_id, now_ms(), 0)), job.value)
            if await self._remove_dead(job_id, Check(key, "mod", "=", job.mod_revision), add):
                return True
        return False

    async def delete_dead(self, job_id: str) -> bool:
        """Delete a dead job; return False if there is no such dead job."""
        return await self._remove_dead(
            job_id, Check(self._keys.dead + check_text("job_id", job_id))
        )

    async def _remove_dead(self, job_id: str, condition: Check, *more: Put) -> bool:
        remove = Delete(self._keys.dead + job_id), Delete(self._keys.errors + job_id)
        return expect(await self._store.write(Txn((condition,), (*remove, *more))), TxnOk).branch


def _dead_job(id_: str, job: Entry, report: Entry | None) -> DeadJob:
    if report is None:
        return DeadJob(id_, job.value, 0, "the record of the error was deleted", 0.0)
    found = json.loads(report.value)
    return DeadJob(id_, job.value, found["attempts"], found["error"], found["failed_at"])
