"""Sources share the write capacity fairly, and the window follows the latency."""

from collections import Counter, deque
from itertools import count

import pytest

from shoal.runtime.node.admission import (
    DELAY,
    OVERHEAD,
    RESERVE,
    WINDOW_MAX,
    WINDOW_MIN,
    Admission,
)


class Log:
    """Commits `rate` bytes a second in order, and responds after a further `latency`."""

    def __init__(self, rate, latency=0.002):
        self.rate, self.latency = rate, latency
        self.now = self.free_at = 0.0
        self.admission = Admission(self.start, lambda: self.now)
        self.numbers = count()
        self.in_flight = deque()
        self.done = Counter()
        self.longest = Counter()

    def write(self, name, size, callers=1, *, is_one_source=True):
        """Start callers, each of which writes again when it has its response."""
        for _ in range(callers):
            write = next(self.numbers), name, size, self.now, is_one_source
            self.admission.submit(write, size, name if is_one_source else write)

    def start(self, write):
        self.free_at = max(self.free_at, self.now) + (write[2] + OVERHEAD) / self.rate
        self.in_flight.append((self.free_at + self.latency, write))

    def run(self, seconds):
        self.done.clear()
        self.longest.clear()
        end = self.now + seconds
        while self.now < end:
            self.now, write = self.in_flight.popleft()
            _, name, size, began, is_one_source = write
            self.done[name] += size + OVERHEAD
            self.longest[name] = max(self.longest[name], self.now - began)
            self.admission.release(write)
            self.write(name, size, is_one_source=is_one_source)


def test_busy_sources_get_equal_numbers_of_bytes():
    log = Log(rate=10e6)
    log.write("large", 500_000, callers=200)
    log.write("medium", 20_000, callers=300)
    log.write("small", 2000, callers=2000)

    log.run(1)
    log.run(6)

    assert max(log.done.values()) < 1.1 * min(log.done.values())
    assert log.done.total() > 0.95 * 6 * log.rate


@pytest.mark.parametrize("own_size", [10, 5000])
@pytest.mark.parametrize(
    ("rate", "size", "is_one_source"),
    [(20e6, 500_000, True), (20e6, 500_000, False), (1e6, 10_000, True), (1e6, 100, True)],
)
def test_a_bystander_overtakes_a_flood(rate, size, own_size, is_one_source):
    log = Log(rate)
    log.write("flood", size, callers=200 if size > 100 else 2000, is_one_source=is_one_source)
    log.write("bystander", own_size)

    log.run(2)

    assert 0 < log.longest["bystander"] < 4 * DELAY


def test_a_large_write_is_not_starved_by_many_sources():
    log = Log(rate=1e6)
    log.write("small", 1000, callers=100, is_one_source=False)
    log.write("large", 30_000)

    log.run(8)

    assert log.done["large"] >= 60_000


@pytest.mark.parametrize("latency", [0.05, 1.5])
def test_the_window_fills_a_long_round_trip(latency):
    log = Log(rate=1e6, latency=latency)
    log.write("flood", 10_000, callers=1000)

    log.run(30 * latency)
    log.run(20 * latency)

    assert log.done.total() > 0.9 * 20 * latency * log.rate


def test_the_window_follows_a_disk_that_slows_down():
    log = Log(rate=100e6)
    log.write("flood", 20_000, callers=1000)
    log.run(0.5)
    assert log.admission.window == WINDOW_MAX

    log.rate = 1e6
    log.run(10)
    assert log.admission.window < 4 * WINDOW_MIN

    log.latency = 1.0
    log.run(40)
    log.run(10)
    assert log.done.total() > 0.9 * 10 * log.rate


def test_small_writes_have_a_limited_reserve_and_keep_their_order():
    started = []
    admission = Admission(started.append, lambda: 0.0)
    admission.submit("first", WINDOW_MIN, "flood")
    admission.submit("second", WINDOW_MIN, "flood")
    admission.submit("small", 1, "flood")
    for number in range(1000):
        admission.submit(number, 0, number)

    assert started == ["first", *range(RESERVE // OVERHEAD)]
    for write in started:
        admission.release(write)
    assert [it for it in started if isinstance(it, str)] == ["first", "second", "small"]
    assert len(started) == 1003


def test_a_withdrawn_write_never_starts():
    started = []
    admission = Admission(started.append, lambda: 0.0)
    for write, source in ("a1", "b1", "c2", "d2"):
        admission.submit(write, WINDOW_MAX, source)

    for write in "bcxa":
        admission.release(write)

    assert started == ["a", "d"]
    assert admission.waiting_size == 0
