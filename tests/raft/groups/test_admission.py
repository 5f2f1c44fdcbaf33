"""The rules of a host's admission control, without a host."""

from types import SimpleNamespace

import pytest

from raft.groups.overload.admission import Cost, HostAdmission, Share


class Host(HostAdmission):
    """Requests are numbers. The first window holds 0.25 s."""

    def __init__(self, pending_max=512):
        super().__init__(pending_max, election_timeout=1.0, request_timeout=10.0)
        self.numbers = iter(range(10**6))

    def offer(self, share, count, now=0.0):
        """Return the requests that are admitted at once."""
        requests = [next(self.numbers) for _ in range(count)]
        return [each for each in requests if self.add(each, share, share.commands, now)]

    def fill(self, share):
        """Return the number of requests that `pending_max` allows."""
        before = self.count
        while self.has_room(share):
            self.offer(share, 1)
        return self.count - before

    def complete(self, requests, now=0.0, backlog=0.0):
        for request in requests:
            self.release(request)
        return self.poll(now, backlog)[0]

    def open_window(self):
        """Return the 334 requests of the largest window at 0.9 s. Others wait behind them."""
        admitted = self.complete(self.offer(group(0.003), 3000), 0.9)
        assert len(admitted) == 334
        return admitted


def group(cost=0.07, leader="a"):
    share = Share(SimpleNamespace(leader=leader))
    for _ in range(2):
        share.commands.record(10_000, 10_000 * cost)
    return share


@pytest.mark.parametrize(("cost", "count"), [(0.03, 9), (0.0006, 417), (5.0, 1)])
def test_work(cost, count):
    assert len(Host().offer(group(cost), 500)) == count


def test_work_of_a_new_group_is_that_of_earlier_new_groups():
    def new():
        return Share(SimpleNamespace(leader="a"))

    cheap, dear = Host(), Host()
    cheap.record(new().commands, 100, 0.3)
    cheap.record(group().commands, 100, 6.0)  # not a new group
    dear.record(new().commands, 100, 2.0)

    assert [len(host.offer(new(), 99)) for host in (Host(), cheap, dear)] == [99, 84, 13]


@pytest.mark.parametrize(
    ("cost", "now", "count"), [(None, 0.04, 0), (None, 0.05, 72), (0.02, 0, 13)]
)
def test_work_of_a_burst_is_measured_first_unless_that_takes_long(cost, now, count):
    host, share = Host(), Share(SimpleNamespace(leader="a"))
    assert len(host.offer(share, 200)) == 128
    if cost:
        host.record(share.commands, 1, cost)

    assert len(host.poll(now)[0]) == count


def test_work_is_measured_in_each_group_and_delays_no_read():
    host = Host()
    full, new, read = (Share(SimpleNamespace(leader="a")) for _ in range(3))
    host.offer(full, 129)
    host.offer(new, 2)
    for request in "xy":
        host.add(request, read, read.reads, 0.0)

    assert host.poll(0.0) == ([129, "x", "y"], [])


def test_work_in_flight_is_kept_by_a_poll():
    host, share = Host(), group(2.0)
    host.offer(share, 1)
    host.poll(0.0)

    assert not host.offer(share, 1)


def test_work_counts_slow_commands_only_if_they_recur():
    cost = Cost()
    for _ in range(2):
        cost.record(300, 0.3)
        cost.record(1, 2.5)
        assert cost.seconds < 0.0013
    cost.record(10, 0.01)
    cost.record(1, 2.5)
    assert cost.seconds > 0.009
    for _ in range(30):
        cost.record(10, 0.01)
    assert cost.seconds < 0.0012


@pytest.mark.parametrize(
    ("busy", "backlog", "count"), [(0, 0, 66), (0.1, 0, 19), (0.2, 0, 0), (0, 0.125, 33)]
)
def test_window_grows_while_requests_wait_and_the_applications_are_idle(busy, backlog, count):
    host = Host()
    assert len(host.offer(group(0.00301), 999, 5.0)) == 84
    host.record(Cost(), 1, busy)

    assert len(host.poll(5.2, backlog)[0]) == count


@pytest.mark.parametrize(
    ("busy", "backlog", "count"), [(0.25, 0.25, 334), (0.5, 0, 223), (0, 0.75, 167), (0, 99, 17)]
)
def test_window_shrinks_after_a_long_step_or_backlog(busy, backlog, count):
    host = Host()
    admitted = host.open_window()
    host.record(Cost(), 1, busy)

    assert len(host.complete(admitted, 1.4, backlog)) == count


def test_window_of_an_idle_host_has_the_first_size():
    host = Host()
    admitted = host.open_window()
    while admitted:
        admitted = host.complete(admitted, 1.0)

    assert len(host.offer(group(0.003), 999, 1.0)) == 84


def test_a_host_is_blocked_from_half_an_election_timeout_of_work_until_the_next_poll():
    host = Host()
    for is_blocked in False, True:
        host.record(Cost(), 1, 0.3)
        assert host.is_blocked == is_blocked
    host.poll(0.6)

    assert not host.is_blocked


def test_fairness():
    host, hot, cheap = Host(), group(0.03), group(0.003)
    admitted = host.offer(hot, 100)
    assert not host.offer(cheap, 400)
    served, _ = host.poll(0.0)
    assert served == list(range(100, 142))
    admitted += served
    for _ in range(6):
        served += (admitted := host.complete(admitted))

    assert 9 <= sum(each >= 100 for each in served) / sum(each < 100 for each in served) <= 11


def test_stalls_leave_the_window_to_the_other_groups():
    host, leaderless, silent = Host(), group(leader=None), group()
    assert len(host.offer(leaderless, 4)) == 4
    stuck = host.offer(silent, 10)
    assert len(stuck) == 4
    assert host.poll(1.2, backlog=0.25) == ([], [])
    assert not silent.is_stalled
    host.offer(group(), 10, 1.25)
    healthy, _ = host.poll(1.25, backlog=0.25)

    assert healthy == [14, 15, 16, 17]
    assert silent.is_stalled
    host.complete([0, *stuck], 1.25)
    assert not silent.is_stalled


def test_stalls_are_no_overload():
    host = Host()
    host.offer(group(2.0, leader=None), 2)
    host.offer(group(leader=None), 1, 4.0)

    assert host.poll(10.0) == ([], [1])
    assert host.poll(14.0) == ([], [2])
    assert host.count == 1


def test_waiting_ends_when_a_request_has_waited_in_vain():
    host, share = Host(), group(2.0)
    host.offer(share, 2)
    host.offer(share, 2, 4.0)
    assert host.complete([0], 9.9) == [1]
    host.offer(share, 1, 13.0)
    host.offer(share, 1, 13.9)
    host.release(1)

    assert host.poll(14.0) == ([5], [2, 3, 4])


@pytest.mark.parametrize(("left_at", "refused"), [(0.4, []), (0.6, [4])])
def test_waiting_follows_the_callers(left_at, refused):
    host = Host()
    host.offer(group(2.0), 5)
    for request in 1, 2, 3, 99:
        host.cancel(request, left_at)

    assert host.poll(0.7) == ([], refused)
    assert (host.count, host.waiting) == (2 - len(refused), 1 - len(refused))


@pytest.mark.parametrize("leaving", [[1, 2], [2, 3, 4]], ids=["few", "behind a patient caller"])
def test_waiting_continues_when_some_callers_leave(leaving):
    host = Host()
    host.offer(group(2.0), 6)
    for request in leaving:
        host.cancel(request, 0.6)

    assert host.poll(0.7) == ([], [])


def test_waiting_forgets_the_callers_that_left_long_ago():
    host, share = Host(), group(2.0)
    for now in 0.0, 6.0, 12.0:
        (admitted,) = host.offer(share, 3, now)
        host.cancel(admitted + 1, now + 0.6)

        assert host.poll(now + 0.7) == ([], [])
        host.release(admitted + 2)
        host.complete([admitted], now + 0.7)


@pytest.mark.parametrize(("sign", "seconds"), [("departures", 6), ("timeout", 10)])
def test_waiting_is_long_again_once_no_caller_leaves(sign, seconds):
    host, share = Host(), group(2.0)
    host.offer(share, 4)
    for request in (1, 2, 3) if sign == "departures" else ():
        host.cancel(request, 10.0)
    host.poll(10.0, backlog=99)
    for now in range(10, 20):
        host.offer(share, 1, now)
        host.poll(now + 0.6, backlog=99)

    assert host.waiting == 10 - seconds


def test_room():
    host = Host(pending_max=8)
    assert [host.fill(group()) for _ in range(3)] == [8, 4, 0]


def test_room_remains_beside_two_floods():
    host, floods = Host(), [group(), group()]
    assert [host.fill(each) for each in floods] == [512, 256]
    host.complete(range(10))

    assert [host.fill(each) for each in (*floods, group())] == [0, 0, 10]


def test_room_is_halved_without_a_leader():
    host = Host()
    assert [host.fill(group(leader=each)) for each in (None, None, "a")] == [256, 0, 256]
