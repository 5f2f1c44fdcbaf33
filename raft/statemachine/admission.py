"""Admission control: how much work a server passes to the log and to the application.

An entry in the log cannot be taken back, so commands wait in a `WaitQueue` until a window has room.
The window has two limits. The time to commit a command limits the bytes, which load the links and
the disks. The rate at which the application completes commands limits their number. A slow sync
adds latency without a queue, and so lowers neither.

Source: RFC 6817 (LEDBAT) for the delay target; Cardwell et al., "BBR", for the delivery rate.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict, deque
from itertools import accumulate, groupby
from math import inf
from operator import attrgetter
from typing import Any, Final, Protocol

from raft.sessions.requests import OUTSTANDING_MAX
from raft.statemachine.outputs import FailureCode
from raft.statemachine.reasons import Failure
from raft.statemachine.waiting import WaitQueue

BUSY: Final = Failure(FailureCode.BUSY, "the server is overloaded")
CANCELLED: Final = Failure(FailureCode.CANCELLED, "the request was cancelled")

_COUNT_MIN: Final = 2
_SIZE_MIN: Final = 16 << 10
_SIZE_FIRST: Final = 256 << 10
#: Bytes. A larger command is never urgent, because it would bypass the limit on bytes.
URGENT_SIZE_MAX: Final = 1024
#: Urgent commands that may bypass the window at once. Sessions often renew at the same time.
_URGENT_BURST: Final = 128
#: Urgent commands that may bypass the window for each ordinary command that it admits.
_URGENT_RATIO: Final = 8
#: Fewer entries, as in a new cluster, show only the application's fixed cost.
_SAMPLE_MIN: Final = 16
#: A limit grows to at most this multiple of the load that was measured.
_GROWTH: Final = 16
#: Seconds. A clock may not advance at all during a measurement.
_RESOLUTION: Final = 1e-6


class Sender(Protocol):
    def try_send(self, request: Request, now: float) -> bool:
        """Admit or end a request, or return False if it must keep waiting."""

    def refuse(self, request: Request, failure: Failure) -> None:
        """End a request that is neither queued nor in flight."""


class Request:
    """A pending command.

    Attributes:
        entry: The entry's payload while the command is in flight; otherwise empty.
        is_urgent: Whether the command bypasses the queue and the window.
        credit: How many urgent commands its admission pays for.
        load: The bytes in flight just after the command was sent.
        before: The number of commands that had completed by then.
        size_before: The bytes that had been applied by then, from all servers.
        position: For `execute`, the entry's term and index.
        session: For `submit`, the client session in which the command is in flight.
        maybe_skipped: Whether this server has restored a snapshot since the command was sent. The
            snapshot may include the command's effect.
    """

    entry = b""
    sent_at = 0.0
    credit = _URGENT_RATIO
    load = before = size_before = serial = 0
    session: Any = None
    position = (0, 0)
    maybe_skipped = is_urgent = False

    def __init__(
        self,
        sender: Sender,
        number: int,
        payload: bytes,
        context: Any,
        since: float,
        timeout: float,
    ) -> None:
        self.sender = sender
        self.number = number
        self.payload = payload
        self.context = context
        self.since = since
        self.deadline = since + timeout


class _Latency:
    """The part of a delay that a smaller window would not remove."""

    def __init__(self, base: float) -> None:
        self.base = base

    def target(self, delay: float, queue: WaitQueue[Request], is_unloaded: bool) -> float:
        """Record a delay, and return the delay to aim for."""
        if delay < self.base:
            self.base = delay
        elif is_unloaded and delay > 2 * self.base:
            self.base = delay / 2
        # A write may wait for the previous sync, and then for its own.
        if 3 * self.base < queue.target:
            return queue.target
        return min(3 * self.base, 0.7 * queue.timeout)


class Admission:
    """The window and the queue that the commands of `submit` and `execute` share.

    Attributes:
        count: The number of commands in flight.
        size: Their size in bytes.
        urgent_prefixes: The application's attribute.
        urgent: The urgent commands that wait for a session, or for room in it.
        committed: The last index that was passed to `on_committed`.
        due: When `resume` must be called; infinite unless admission is paused.
        timed_write: The `seq` after which `on_persisted` must be called; infinite if there is none.
    """

    def __init__(self, timeout: float, applied: int) -> None:
        self.queue: WaitQueue[Request] = WaitQueue(timeout)
        self.count = self.size = self._completed = 0
        self._applied_size = self._batch_size = 0  # of all applied entries, and of the last batch
        self.count_max: float = OUTSTANDING_MAX
        self.size_max: float = _SIZE_FIRST
        self.committed = applied
        # For each unapplied run of entries: its last index, the time of its commit, and the value
        # of `_completed` at that time.
        self._commits: deque[tuple[int, float, int]] = deque()
        self._commit = (applied, -inf, 0)  # the run that was applied last
        self._busy_from = (applied, -inf)  # the index and the time at which the backlog began
        # The first batch may be large, and so says little about the application's fixed cost.
        self._commit_latency, self._apply_latency = _Latency(inf), _Latency(timeout / 100)
        self._delay = 0.0
        self.timed_write = inf
        self._write_start = self._write_time = 0.0
        self._bandwidth = 0.0  # the highest rate of commits, in bytes a second
        self.due, self._resumed_at = inf, -inf
        self.urgent_prefixes: tuple[bytes, ...] = ()
        self.urgent: OrderedDict[Request, None] = OrderedDict()
        self._urgent_count = 0  # in flight
        self._credit = _URGENT_BURST

    def is_open(self) -> bool:
        """Return whether a new command may bypass the queue."""
        has_room = self.count < self.count_max and self.size < self.size_max
        return has_room and not self.queue.length and self.due == inf

    def try_bypass(self, request: Request, command: bytes) -> bool:
        """Return whether a command that would have to wait is urgent, and mark its request."""
        if len(command) > URGENT_SIZE_MAX or not command.startswith(self.urgent_prefixes):
            return False
        # A denied command is charged too and earns nothing, so a flood stays without credit.
        credit, request.credit = min(self._credit, _URGENT_BURST), 0
        self._credit = max(credit - 1, -_URGENT_BURST)
        request.is_urgent = credit > 0
        return request.is_urgent

    def add(self, request: Request) -> None:
        """Queue a command without admitting or refusing any."""
        if request.is_urgent:
            self.urgent[request] = None
        else:
            self.queue.add(request)

    def enqueue(self, request: Request, now: float) -> None:
        queue = self.queue
        queue.add(request)
        if queue.is_overloaded:
            for refused in queue.shed(now):
                refused.sender.refuse(refused, BUSY)
            self._send(1, now)

    def on_cancelled(self, request: Request, now: float) -> None:
        self.queue.on_loss(request, now)
        # During a stall, no result would close the window.
        if request.entry and self.queue.patience != inf:
            self.count_max = min(self.count_max, self.count)

    def send_urgent(self, now: float) -> None:
        while self.urgent and (request := next(iter(self.urgent))).sender.try_send(request, now):
            del self.urgent[request]

    def send(self, now: float) -> None:
        """Admit queued commands while the window has room."""
        queue = self.queue
        # A window that moves as one batch keeps the disk and the application busy only in turns.
        half = int(min(self.count_max, max(self.count, OUTSTANDING_MAX)) + 1) // 2
        self._send(half if queue.is_overloaded else queue.length, now)

    def _send(self, limit: int, now: float) -> None:
        queue = self.queue
        for _ in range(min(limit, queue.length) if self.due == inf else 0):
            if self.count >= self.count_max or self.size >= self.size_max:
                return
            request = queue.peek(now)
            if not request.sender.try_send(request, now):
                return
            queue.remove(request)

    def pause_for(self, lag: float, now: float) -> None:
        """Under overload, leave up to half of the time to a server that is `lag` seconds behind."""
        backlog, turn = self.apply_delay(now), self.queue.timeout / 20
        is_allowed = self.due == inf and now - self._resumed_at >= turn / 2
        # A server without a queue would use the time that the others leave.
        is_saturated = lag > self.queue.timeout / 2 and backlog > turn / 2
        if is_allowed and (self.queue.is_overloaded or is_saturated) and lag > backlog + turn:
            self.due = now + min(backlog, turn) + 1.5 * turn

    def resume(self, now: float) -> None:
        self.due, self._resumed_at = inf, now

    def on_sent(self, request: Request, entry: bytes, now: float) -> None:
        request.entry, request.sent_at, request.before = entry, now, self._completed
        request.size_before = self._applied_size
        if request.is_urgent:
            self._urgent_count += 1
        else:
            self._credit += request.credit
            self.count += 1
            self.size = request.load = self.size + len(entry)

    def next_run(self, sender: Sender, limit: int, overhead: int) -> list[Request]:
        """Return the next requests of `sender` that fit, with `overhead` bytes for each."""
        front = self.queue.front(max(0, int(min(limit, self.count_max - self.count))))
        if not front or front[0].sender is not sender or self.due != inf:
            return []
        run = list(next(groupby(front, attrgetter("sender")))[1])
        sizes = accumulate(map(len, map(attrgetter("payload"), run)))
        return run[: bisect_right(list(sizes), self.size_max - self.size - overhead * len(run))]

    def on_run_sent(self, run: list[Request], entries: list[bytes], now: float) -> None:
        """Like `on_sent`, for the result of `next_run`, which leaves the queue."""
        self.queue.remove_front(run)
        completed, size = self._completed, self.size
        for request, entry in zip(run, entries, strict=True):
            request.entry, request.sent_at, request.before = entry, now, completed
            request.size_before = self._applied_size
            request.load = size = size + len(entry)
        self.count, self.size = self.count + len(run), size
        self._credit += sum(map(attrgetter("credit"), run))

    def release_completed(self, requests: list[Request], entries: list[bytes]) -> Request | None:
        """Like `release` for each request, and return the last one that was in the window."""
        if self._urgent_count:
            for request in requests:
                self.release(request)
            return next((each for each in reversed(requests) if not each.is_urgent), None)
        self.count -= len(entries)
        self.size -= sum(map(len, entries))
        return requests[-1]

    def release(self, request: Request) -> None:
        """Forget a command that is in flight or queued."""
        entry, request.entry = request.entry, b""
        if request.is_urgent:
            if entry:
                self._urgent_count -= 1
            else:
                del self.urgent[request]
        elif entry:
            self.count -= 1
            self.size -= len(entry)
        else:
            self.queue.remove(request)

    def on_timeout(self, request: Request, now: float) -> bool:
        """Record that a command has timed out, and return whether to report it as `BUSY`."""
        self.queue.on_loss(request, now)
        if not request.entry:
            return self.queue.is_moving(now)
        if now - request.sent_at > self.queue.timeout / 2:
            # Its entry stays in the log, so another must not take its place.
            self.count_max = max(_COUNT_MIN, self.count_max - 1)
            self.size_max = max(_SIZE_MIN, min(self.size_max, self.size) - len(request.entry))
        return False

    def on_persist(self, seq: int, now: float) -> None:
        if self.timed_write == inf:
            self.timed_write, self._write_start = float(seq), now

    def on_persisted(self, now: float) -> None:
        # A write without a sync is fast, and must not hide a slow disk.
        self._write_time = max(now - self._write_start, self._write_time / 2)
        self.timed_write = inf

    def on_committed(self, index: int, now: float) -> None:
        if not self._commits:
            self._busy_from = self.committed, now
        self.committed = index
        self._commits.append((index, now, self._completed))

    def on_restored(self, index: int, now: float) -> None:
        self._busy_from = index, now
        self.on_applied(index, 0, now)

    def on_applied(self, index: int, size: int, now: float) -> float:
        """Record that `size` bytes up to `index` are applied, and return the previous lag."""
        lag = self.apply_delay(now)
        self._applied_size, self._batch_size = self._applied_size + size, size
        commits = self._commits
        if commits and not self._completed:
            # The first window is a guess. After a restart, a backlog gives the application's rate.
            first, since = self._busy_from
            if index - first > _SAMPLE_MIN and now - since > self.queue.timeout / 40:
                fitting = (index - first) / (now - since) * self.queue.timeout / 20
                self.count_max = min(self.count_max, max(_COUNT_MIN, fitting))
        while commits and commits[0][0] <= index:
            self._commit = commits.popleft()
        if not commits:
            self.committed = index
        elif self._commit[0] < index:
            self._commit = commits[0]
        return lag

    def on_completed(self, count: int, last: Request, unapplied: int, now: float) -> None:
        """Resize the window, after `on_applied` and the release of `count` commands.

        `unapplied` is the number of entries that remain in the log, from all servers.
        """
        queue, in_flight = self.queue, self.count + count
        _, committed_at, before = self._commit
        self._completed += count
        delay = now - last.sent_at + _RESOLUTION
        to_apply = min(now - committed_at + _RESOLUTION, delay)
        to_commit = delay - to_apply + _RESOLUTION
        self._delay = now - last.since

        is_alone = in_flight <= _COUNT_MIN and not (self._commits or queue.is_overloaded)
        target = self._apply_latency.target(to_apply, queue, is_alone)
        # A longer backlog delays renewals. It pays only if each batch has a large fixed cost, or
        # if the application is idle while the next batch commits.
        fixed = self._apply_latency.base + (to_commit / 8 if unapplied else to_commit)
        target = min(target, max(queue.timeout / 10, 8 * fixed))
        if now - self._resumed_at < queue.timeout / 5:  # A backlog would fill the pauses.
            target = min(target, max(queue.timeout / 50, 2 * fixed))
        horizon = target + to_commit
        if horizon > 0.75 * queue.patience or horizon > 0.6 * queue.timeout:
            horizon = min(horizon, self._horizon_max(to_commit))
        throughput = (self._completed - last.before) / delay
        limit = min(throughput * horizon, _GROWTH * in_flight)
        if limit < OUTSTANDING_MAX and not queue.is_overloaded:
            # The application's own rate opens the window at once, but all servers share it.
            rate = (self._completed - before) / to_apply
            share = in_flight / max(in_flight, unapplied + count)
            limit = max(limit, min(rate * share * horizon, OUTSTANDING_MAX))
        self.count_max = limit + 1
        self._limit_size(last, to_commit, delay)
        queue.on_progress(count, throughput, delay, now)

    def _horizon_max(self, to_commit: float) -> float:
        """Return the longest delay that callers accept, or that no smaller window would remove."""
        queue = self.queue
        affordable = min(0.75 * queue.patience, 0.6 * queue.timeout)
        unavoidable = 1.1 * min(to_commit, 2 * self._commit_latency.base) + self._apply_latency.base
        if queue.patience > queue.timeout / 20:
            # On a shared link, the base may include the other servers' traffic.
            unavoidable = min(unavoidable, 0.75 * queue.patience)
        return max(affordable, unavoidable)

    def _limit_size(self, last: Request, to_commit: float, delay: float) -> None:
        queue, latency, is_first = self.queue, self._commit_latency, not self._bandwidth
        traffic, least = self._applied_size - last.size_before, queue.timeout / 20
        shorter, longer = (delay, least) if delay < least else (least, delay)
        rate = traffic / longer  # A short sample may hold only a burst.
        self._bandwidth = max(self._bandwidth, rate, self._batch_size / to_commit)
        usage = rate / self._bandwidth
        small = 2 * max(_SIZE_MIN, len(last.payload))
        if (usage < 0.5 and self.size_max <= small) or 4 * self._write_time > to_commit:
            is_unloaded = last.load <= small
        else:  # The other servers' traffic may be the cause.
            is_unloaded = traffic <= small and to_commit > 0.8 * least
        target = latency.target(to_commit, queue, is_unloaded)
        # A backlog on a saturated link only delays renewals, but a slow disk needs one.
        backlog = max(least, 4 * latency.base, 8 * self._write_time)
        target = min(target, max(backlog, shorter / usage))
        # If commits are fast, a small window grows soon enough for a burst.
        idle_size = _SIZE_FIRST * min(1.0, 2.5 * backlog / queue.timeout)
        if is_first:
            self.size_max = min(self.size_max, idle_size)
        fitting = last.load * min(target / to_commit, _GROWTH)
        if to_commit > target:
            self.size_max = max(_SIZE_MIN, min(self.size_max, fitting))
        elif fitting > self.size_max:
            self.size_max = fitting
        elif self.size_max < idle_size and not (queue.length or queue.is_overloaded):
            self.size_max = idle_size

    def apply_delay(self, now: float) -> float:
        """Return how long the oldest committed entry has waited for the application."""
        return now - self._commits[0][1] if self._commits else 0.0

    def command_delay(self, oldest: float, now: float) -> float:
        """Return the delay of the last command, or of a stall. `oldest` began the longest wait."""
        stall = now - max(oldest, self.queue.progress_at)
        return max(stall, self._delay if self.queue.is_moving(now) else 0.0)


class ReadWindow:
    """Limits the reads that are queued at the application, so that commands get half of its time.

    Attributes:
        size: The number of reads. It is 1 if they are slow, because a command waits for all.
        budget: The seconds that they should take together.
    """

    def __init__(self, queue: WaitQueue[Any]) -> None:
        self._queue = queue
        self.size = OUTSTANDING_MAX
        self.budget = self._budget_min = queue.timeout / 200
        self._count = self._seconds = 0.0

    def on_completed(self, count: int, seconds: float, delay: float, now: float) -> None:
        """Record that `count` reads ran for `seconds`, and ended `delay` after their admission."""
        decay = 0.95**count * self._budget_min / (self._budget_min + seconds)
        self._count = decay * self._count + count
        self._seconds = decay * self._seconds + seconds + _RESOLUTION
        rate, queue = self._count / self._seconds, self._queue
        self.budget = max(self._budget_min, min(delay / 2, queue.target))
        self.size = int(rate * self.budget) + 1
        queue.on_progress(count, min(rate, self.size / (delay + _RESOLUTION)), delay, now)
