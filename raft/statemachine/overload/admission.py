"""Admission control: how much work a server passes to the log and to the application.

An entry in the log cannot be taken back, so commands wait in a `WaitQueue` until a window has room.
An admitted command passes two stages: the links and disks commit it, and the application applies
it.

- Window: the most commands, and the most bytes, that a server has admitted and not yet completed.
- Delay: the seconds that a command spends in a stage, or in both.
- Base delay: the seconds that a stage takes without a queue, such as those of a sync.
- Backlog: the seconds of admitted work that a stage has yet to do.
- Target: the delay, in seconds, that the window aims for in one stage.
- Horizon: the same for both stages: the application's target plus the time to commit.
- Patience: the seconds after which callers give up; see `waiting`.
- Turn: the seconds for which a server admits commands between two pauses.

For example, an `apply` of 20 ms completes 50 commands a second. With the default timeout of 10 s,
its target is 1 s (`_BACKLOG`). If commits are fast, the horizon is also 1 s, so the windows of all
servers together hold about 50 commands. Shedding load halves the target, and so the windows.

The rules are frozen. `tests/benchmarks/bench_overload.py` names the scenario that needs each.

The window's count follows the application:

1. Count. The window holds what completes within a target delay, plus the time to commit.
   A long queue adds a few commands, so that the servers' queues stay even.
2. Short backlog. The target is short, because urgent commands wait behind the backlog.
3. Horizon. The whole delay stays within the callers' patience, if a smaller window can achieve it.
4. Fast start. Without overload, the application's own rate opens the window at once.
5. First window. Until a server has results of its own, a backlog gives it that rate.
6. Timeouts. A command that times out in the log shrinks the window, because its entry stays there.
7. Half batches. Under overload, half a window is admitted at a time, so that the disk and the
   application work in parallel. Each arrival admits one more command, so the window still fills.

Its bytes follow the links and the disks:

8. Size. The window holds the bytes that commit within the target delay.
9. Base delay. A slow sync adds delay without a queue, so the target rises with the shortest delay.
   A command that was alone in the window measures that delay again.
10. Busy link. A saturated link gets a short target, unless this server's syncs explain the delay.
11. First size. If the first commit is fast, the window starts small, since it can also grow fast.

Two rules override the window:

12. Pauses. If a peer is behind (see `lag_notices`), a server that is overloaded or has a backlog
    admits commands only in turns, and keeps its backlog shorter than a turn.
13. Urgency. An urgent command bypasses the queue, the window and the pauses, if `UrgentWindow` has
    room. Otherwise it waits like any other.

Source: RFC 6817 (LEDBAT) for the delay target; Cardwell et al., "BBR", for the delivery rate.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict, deque
from collections.abc import Hashable
from itertools import accumulate, groupby
from math import inf
from operator import attrgetter
from typing import Any, Final, Protocol

from raft.sessions.requests import OUTSTANDING_MAX
from raft.statemachine.outputs import FailureCode
from raft.statemachine.overload.urgency import URGENT_SIZE_MAX, UrgentWindow
from raft.statemachine.overload.waiting import USABLE, WaitQueue
from raft.statemachine.reasons import Failure

BUSY: Final = Failure(FailureCode.BUSY, "the server is overloaded")
CANCELLED: Final = Failure(FailureCode.CANCELLED, "the request was cancelled")
_MAY_BYPASS: Final = attrgetter("may_bypass")

#: The smallest window: one command commits while another is applied.
_COUNT_MIN: Final = 2
#: Bytes. The smallest window is what a link carries at the start of a term.
_SIZE_MIN: Final = 16 << 10
#: Bytes. The first window lets a burst complete even if syncs are slow.
_SIZE_FIRST: Final = 256 << 10
#: The most commands that a long queue adds to the window. It adds all of them once its oldest
#: request has waited for the whole timeout.
_SHARE_GAIN: Final = 4
#: The entries that a sample of the application's rate needs. Fewer show only its fixed cost.
_SAMPLE_MIN: Final = 16
#: The largest window, as a multiple of the measured load. A light load cannot predict a heavy one.
_GROWTH: Final = 16
#: Seconds that are added to each measurement, because the clock may not have advanced.
_RESOLUTION: Final = 1e-6
#: The least backlog, as a multiple of a fixed cost such as a sync. It makes that cost negligible.
_AMORTIZED: Final = 8
#: The least target, in base delays. A write may wait for the previous sync, and then for its own.
_BASE_DELAYS: Final = 3
#: The part of the time to commit that a busy application is assumed to idle, because of jitter.
_IDLE_SHARE: Final = 0.125
#: A commit can take this many syncs: two at the leader, and two at a follower.
_SYNCS: Final = 4
#: The least backlog of a saturated link, in base delays. It exceeds `_BASE_DELAYS`, so that
#: rule 10 never undoes rule 9.
_BASE_DELAYS_LINK: Final = 4
#: The fraction of a link's shortest target above which the base delay is measured again. A
#: shorter delay does not limit the window.
_NEAR: Final = 0.8
#: A margin on the delay that no window removes, so that jitter does not close the window.
_JITTER: Final = 1.1
#: Seconds. A longer request timeout does not lengthen the backlogs, since TTLs do not grow with it.
_SCALE_MAX: Final = 10.0
#: The length of a pause after the backlog has ended, in turns. A peer gets about half of the time.
_PAUSE_TURNS: Final = 1.5
#: The weight that past reads keep after each new one. Their cost is thus a mean of about 20.
_READ_DECAY: Final = 0.95

# Backlogs, as fractions of the request timeout or of `_SCALE_MAX`, whichever is shorter.
#: The application's backlog. It leaves a renewal most of a lock's default TTL.
_BACKLOG: Final = 0.1
#: A backlog that the windows do not explain, so another server probably has a shorter one.
_BACKLOG_LONG: Final = 0.25
#: The backlog of a saturated link, and of a first window. It is short, because it is uncertain.
_BACKLOG_LINK: Final = 0.05
#: The backlog between pauses. The application must finish it early, or a pause would free no time.
_BACKLOG_PAUSING: Final = 0.02
#: The fixed cost that is assumed for a batch. The first batch may be large, and so cannot show it.
_FIXED_COST_FIRST: Final = 0.01
#: A backlog must last this long to show the application's rate.
_SAMPLE_TIME_MIN: Final = 0.025
#: From this backlog on, syncs are so slow that the window must start at `_SIZE_FIRST`.
_SLOW_COMMIT: Final = 0.4

# Durations, as fractions of the request timeout.
#: The longest delay of a command. The rest of the timeout is for the queue.
_HORIZON_MAX: Final = 0.6
#: Less patient callers, such as those of hedged calls, must not close the window for the others.
_PATIENCE_SERVED: Final = 0.05
#: The longest target, even if the base delay is longer.
_TARGET_MAX: Final = 0.7
#: A turn between pauses: short enough that a paused command hardly notices.
_TURN: Final = 0.05
#: After this time without a pause, the peer has caught up.
_PAUSING_ENDS: Final = 0.2
#: The least time for the reads that are queued at the application. A command may wait for them.
_READ_BUDGET_MIN: Final = 0.005


class Sender(Protocol):
    def try_send(self, request: Request, now: float) -> bool:
        """Admit or end a request, or return False if it must keep waiting."""

    def refuse(self, request: Request, failure: Failure) -> None:
        """End a request that is neither queued nor in flight."""


class Request:
    """A pending command.

    Attributes:
        entry: The entry's payload while the command is in flight; otherwise empty.
        may_bypass: Whether the application names the command as urgent.
        is_urgent: Whether it does bypass the queue and the window.
        is_redirectable: Whether a `RemoteClient` has marked the command.
        load: The bytes in flight just after the command was sent.
        before: The number of commands that had completed by then.
        size_before: The bytes that had been applied by then, from all servers.
        key: For `execute`, the entry's term and index, or its payload if it is forwarded.
        session: For `submit`, the client session in which the command is in flight.
        maybe_skipped: Whether this server has restored a snapshot since the command was sent. The
            snapshot may include the command's effect.
    """

    entry = b""
    sent_at = 0.0
    load = before = size_before = serial = 0
    session: Any = None
    key: Hashable = None
    maybe_skipped = may_bypass = is_urgent = is_redirectable = False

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
        return max(queue.target, min(_BASE_DELAYS * self.base, _TARGET_MAX * queue.timeout))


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
        self._scale = min(timeout, _SCALE_MAX)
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
        self._commit_latency = _Latency(inf)
        self._apply_latency = _Latency(_FIXED_COST_FIRST * self._scale)
        self._delay = 0.0
        self.timed_write = inf
        self._write_start = self._write_time = 0.0
        self._bandwidth = 0.0  # the highest rate of commits, in bytes a second
        self.due, self._resumed_at = inf, -inf
        self.urgent_prefixes: tuple[bytes, ...] = ()
        self.urgent: OrderedDict[Request, None] = OrderedDict()
        self._urgent_window = UrgentWindow()
        self._horizon = _BACKLOG * self._scale
        self._applied, self._applied_at = applied, -inf

    def is_open(self) -> bool:
        """Return whether a new command may bypass the queue."""
        has_room = self.count < self.count_max and self.size < self.size_max
        return has_room and not self.queue.length and self.due == inf

    def classify(self, request: Request, command: bytes, *, must_wait: bool) -> bool:
        """Mark the request of a new command, and return whether it bypasses the queue."""
        if len(command) > URGENT_SIZE_MAX or not command.startswith(self.urgent_prefixes):
            return False
        window, request.may_bypass = self._urgent_window, True
        is_periodic = window.on_arrival(command, request.since)
        if must_wait and window.has_room(self._horizon, self.size_max, is_periodic=is_periodic):
            window.add(len(request.payload))
            request.is_urgent = True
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

    def send_urgent(self, now: float) -> None:
        while self.urgent and (request := next(iter(self.urgent))).sender.try_send(request, now):
            del self.urgent[request]

    def send(self, now: float) -> None:
        """Admit queued commands while the window has room."""
        queue = self.queue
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
        backlog, turn = self.apply_delay(now), _TURN * self.queue.timeout
        is_allowed = self.due == inf and now - self._resumed_at >= turn / 2
        # A server that sheds no load would use the time that the others leave.
        half = self.queue.timeout / 2
        is_saturated = (lag > half and backlog > turn / 2) or self.queue.longest_wait(now) > half
        if is_allowed and (self.queue.is_overloaded or is_saturated) and lag > backlog + turn:
            self.due = now + min(backlog, turn) + _PAUSE_TURNS * turn

    def resume(self, now: float) -> None:
        self.due, self._resumed_at = inf, now

    def on_sent(self, request: Request, entry: bytes, now: float) -> None:
        request.entry, request.sent_at, request.before = entry, now, self._completed
        request.size_before = self._applied_size
        if not request.is_urgent:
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

    def release_completed(self, requests: list[Request], entries: list[bytes]) -> Request | None:
        """Like `release` for each request, and return the last one that was in the window."""
        if any(map(_MAY_BYPASS, requests)):
            for request in requests:
                self.release_applied(request)
            return next((each for each in reversed(requests) if not each.is_urgent), None)
        self.count -= len(entries)
        self.size -= sum(map(len, entries))
        return requests[-1]

    def release_applied(self, request: Request) -> None:
        """Like `release`, for a command in the batch that was passed to `on_applied`."""
        if request.may_bypass:
            self._urgent_window.on_result()
        self.release(request)

    def requeue(self, request: Request) -> None:
        """Queue a command again after its `release`."""
        if request.is_urgent:
            self._urgent_window.add(len(request.payload))
        self.add(request)

    def release(self, request: Request) -> None:
        """Forget a command that is in flight or queued."""
        entry, request.entry = request.entry, b""
        if request.is_urgent:
            self._urgent_window.remove(len(request.payload))
            self.urgent.pop(request, None)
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
        self._urgent_window.on_batch(index - self._applied, min(lag, now - self._applied_at))
        self._applied, self._applied_at = index, now
        commits = self._commits
        if commits and not self._completed:  # First window (rule 5)
            first, since = self._busy_from
            if index - first > _SAMPLE_MIN and now - since > _SAMPLE_TIME_MIN * self._scale:
                fitting = (index - first) / (now - since) * _BACKLOG_LINK * self._scale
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
        # Short backlog (rule 2). Without unapplied entries, the application idles during a commit.
        fixed = self._apply_latency.base + (_IDLE_SHARE * to_commit if unapplied else to_commit)
        target = min(target, max(_BACKLOG * self._scale, _AMORTIZED * fixed))
        if now - self._resumed_at < _PAUSING_ENDS * queue.timeout:  # Pauses (rule 12)
            target = min(target, max(_BACKLOG_PAUSING * self._scale, 2 * fixed))
        # Horizon (rule 3), and count (rule 1)
        horizon = self._horizon = min(target + to_commit, self._horizon_max(to_commit))
        throughput = (self._completed - last.before) / delay
        limit = min(throughput * horizon, _GROWTH * in_flight)
        if limit < OUTSTANDING_MAX and not queue.is_overloaded:
            # Fast start (rule 4). All servers share the application's rate.
            rate = (self._completed - before) / to_apply
            share = in_flight / max(in_flight, unapplied + count)
            limit = max(limit, min(rate * share * horizon, OUTSTANDING_MAX))
        # The servers' shares follow this increment, so a longer queue gets a larger share.
        wait = 0.0 if queue.is_overloaded else queue.longest_wait(now)
        self.count_max = limit + 1 + _SHARE_GAIN * wait / queue.timeout
        self._limit_size(last, to_commit, delay)
        queue.on_progress(count, throughput, delay, now)

    def _horizon_max(self, to_commit: float) -> float:
        """Return the longest delay that callers accept, or that no smaller window would remove."""
        queue = self.queue
        affordable = min(USABLE * queue.patience, _HORIZON_MAX * queue.timeout)
        to_commit = min(to_commit, 2 * self._commit_latency.base)
        unavoidable = _JITTER * to_commit + self._apply_latency.base
        if queue.patience > _PATIENCE_SERVED * queue.timeout:
            # On a shared link, the base may include other traffic, and so overstate the floor.
            unavoidable = min(unavoidable, USABLE * queue.patience)
        return max(affordable, unavoidable)

    def _limit_size(self, last: Request, to_commit: float, delay: float) -> None:
        latency = self._commit_latency
        is_first = not self._bandwidth
        traffic_bytes = self._applied_size - last.size_before
        least_seconds = _BACKLOG_LINK * self._scale
        # A short sample may hold only a burst.
        bytes_per_second = traffic_bytes / max(delay, least_seconds)
        self._bandwidth = max(self._bandwidth, bytes_per_second, self._batch_size / to_commit)
        busy_fraction = bytes_per_second / self._bandwidth
        # Base delay (rule 9)
        is_unloaded = self._is_unloaded(last, to_commit, traffic_bytes, busy_fraction)
        target = latency.target(to_commit, self.queue, is_unloaded)
        # Busy link (rule 10)
        backlog = max(
            least_seconds, _BASE_DELAYS_LINK * latency.base, _AMORTIZED * self._write_time
        )
        target = min(target, max(backlog, min(delay, least_seconds) / busy_fraction))
        if is_first:  # First size (rule 11)
            share = min(1.0, backlog / (_SLOW_COMMIT * self._scale))
            self.size_max = min(self.size_max, share * _SIZE_FIRST)
        # Size (rule 8)
        fitting_bytes = last.load * min(target / to_commit, _GROWTH)
        if to_commit > target:
            self.size_max = max(_SIZE_MIN, min(self.size_max, fitting_bytes))
        else:
            self.size_max = max(self.size_max, fitting_bytes)

    def _is_unloaded(
        self, last: Request, to_commit: float, traffic_bytes: int, busy_fraction: float
    ) -> bool:
        """Return whether so little was in flight with `last` that it shows the base delay."""
        small_bytes = 2 * max(_SIZE_MIN, len(last.payload))
        is_link_idle = busy_fraction < 0.5 and self.size_max <= small_bytes
        if is_link_idle or _SYNCS * self._write_time > to_commit:
            return last.load <= small_bytes
        # The link may have caused the delay, so the other servers' traffic counts too.
        least_seconds = _BACKLOG_LINK * self._scale
        return traffic_bytes <= small_bytes and to_commit > _NEAR * least_seconds

    def apply_delay(self, now: float) -> float:
        """Return how long the oldest committed entry has waited for the application."""
        return now - self._commits[0][1] if self._commits else 0.0

    def is_far_behind(self, now: float) -> bool:
        return self.apply_delay(now) > _BACKLOG_LONG * self._scale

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
        self.budget = self._budget_min = _READ_BUDGET_MIN * queue.timeout
        self._count = self._seconds = 0.0

    def on_completed(self, count: int, seconds: float, delay: float, now: float) -> None:
        """Record that `count` reads ran for `seconds`, and ended `delay` after their admission."""
        decay = _READ_DECAY**count * self._budget_min / (self._budget_min + seconds)
        self._count = decay * self._count + count
        self._seconds = decay * self._seconds + seconds + _RESOLUTION
        rate, queue = self._count / self._seconds, self._queue
        self.budget = max(self._budget_min, min(delay / 2, queue.target))
        self.size = int(rate * self.budget) + 1
        queue.on_progress(count, min(rate, self.size / (delay + _RESOLUTION)), delay, now)
