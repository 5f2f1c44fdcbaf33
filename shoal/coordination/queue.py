"""A work queue with at-least-once delivery.

A job is a key under `NAME/jobs/`. A worker claims a job by writing a key under `NAME/claims/`. The
worker's session owns the claim key, so a dead worker's job becomes available again when the session
expires. Idle workers join a separate wait queue, and only the first worker in the wait queue
watches for jobs.
"""

from __future__ import annotations

from kvstore.commands import Check, Count, Delete, Put, Range, Txn
from kvstore.entry import Entry
from kvstore.results import CountOk, PutOk, RangeOk, TxnOk
from shoal.coordination.acquisition import Acquisition, Resource
from shoal.coordination.arguments import check_timeout, check_value
from shoal.coordination.backend import Backend, expect, under
from shoal.coordination.claim import Claim, OnWait, TicketLost
from shoal.coordination.errors import NoAnswer
from shoal.coordination.lease import Lease
from shoal.coordination.lock import Acquirable, Hold, HoldState
from shoal.engine.public import PublicObject


class JobClaim(Claim):
    """One worker's attempt to take a job.

    Idle workers line up in a wait queue, which is separate from the queue of jobs. When this worker
    reaches the front of the wait queue, the worker claims a job.

    Attributes:
        job: The store entry of the claimed job; None until a job is claimed.
    """

    def __init__(self, store: Backend, session: Lease, name: str) -> None:
        super().__init__(store, session, store.line_prefix("queue", f"{name}/workers"))
        self.job: Entry | None = None
        self._root, self._jobs, self._claims = f"{name}/", f"{name}/jobs/", f"{name}/claims/"
        self._wanted = ""  # the ID of the job that the last write tried to claim

    async def _take(self, on_wait: OnWait) -> bool:
        while True:
            try:
                wanted, revision = await self._first_unclaimed()
            except NoAnswer as error:
                raise TicketLost from error
            if wanted:
                if await self._claim(wanted):
                    return True
            elif on_wait is None:
                return False
            else:
                on_wait()
                await self.store.wait_for_change(under(self._root), revision, self.recheck)

    async def _first_unclaimed(self) -> tuple[str, int]:
        """Return the ID of the oldest unclaimed job ("" if none), and the revision of the read."""
        claims, revision = await self.store.select(Range(self._claims, keys_only=True))
        claimed = {entry.key.removeprefix(self._claims) for entry in claims}
        first = Range(self._jobs, keys_only=True, limit=len(claimed) + 1)
        keys = expect(await self.store.read(first), RangeOk).keys
        ids = (key.removeprefix(self._jobs) for key in keys)
        return next((each for each in ids if each not in claimed), ""), revision

    async def _claim(self, wanted: str) -> bool:
        self._wanted = wanted
        job, claim = self._jobs + wanted, self._claims + wanted
        take = (
            Put(claim, self.key.encode(), owner=self.session.id),
            Put(job, keep_value=True, force=True),  # the job's version counts the attempts
            Delete(self.key),
        )
        result = await self.update(Txn((Check(job), Check(claim, operand=False)), take))
        taken = expect(expect(result, TxnOk).results[0], TxnOk)
        if taken.branch:
            self.held, self.job = (expect(each, PutOk).entry for each in taken.results[:2])
            self.fencing = self.held.create_revision
        return taken.branch

    def cleanup(self) -> Txn:
        """Return a transaction that takes this worker off the wait queue and releases its job.

        If the worker has completed a job and still holds the claim, the transaction also deletes
        the job. A job that was claimed but not completed becomes available again.
        """
        if not self._wanted:
            return super().cleanup()
        claim, leave = self._claims + self._wanted, Delete(self.key)
        finish = (Delete(self._jobs + self._wanted),) if self.has_succeeded else ()
        is_ours = Check(claim, "value", "=", self.key.encode())
        return Txn((is_ours,), (*finish, Delete(claim), leave), (leave,))


class JobState(HoldState):
    """The value and status of a job taken from a queue; any thread may read the attributes."""

    def __init__(self, acquisition: Acquisition) -> None:
        super().__init__(acquisition)
        claim = acquisition.claim
        assert isinstance(claim, JobClaim)
        assert claim.job is not None
        self._entry = claim.job

    @property
    def value(self) -> bytes:
        """The value that was put into the queue."""
        return self._entry.value

    @property
    def attempt(self) -> int:
        """The number of the current delivery of this job; 1 for the first delivery."""
        return self._entry.version - 1

    @property
    def id(self) -> str:
        """The job's ID in its queue, which is the same for every attempt."""
        return self._entry.key.rpartition("/")[2]


class Job(JobState, Hold):
    """A job that a worker has taken from a queue."""


class Queue(PublicObject):
    """A work queue: see `Node.queue`."""

    def __init__(self, store: Backend, name: str, ttl: float) -> None:
        self._store = store
        self._name = name
        self._ttl = ttl

    @property
    def name(self) -> str:
        """The name of the queue."""
        return self._name

    async def put(self, value: bytes) -> None:
        """Add a job at the end of the queue."""
        await self._store.append(f"{self._name}/jobs/", check_value(value))

    def take(self, *, timeout: float | None = None) -> Acquirable[Job]:
        """Return a context manager that waits for the oldest available job, and yields it.

        The job is deleted when the block ends normally. If the block raises an exception or the
        worker dies, the job becomes available again at its original position. If the worker loses
        its claim on the job, for example because an outage lasts longer than the queue's `ttl`, the
        block ends with `LockLost`.

        Args:
            timeout: Seconds to wait for a job before `LockTimeout` is raised; 0 for a single
                attempt.
        """
        store, name = self._store, self._name
        resource = Resource(
            store,
            "queue",
            name,
            lambda session: JobClaim(store, session, name),
            ttl=self._ttl,
            timeout=check_timeout(timeout),
            is_exclusive=False,
        )
        return Acquirable(resource, Job)

    async def size(self) -> int:
        """Return the number of unfinished jobs, including those that workers have taken."""
        return expect(await self._store.read(Count(f"{self._name}/jobs/")), CountOk).count
