"""The tests of the sample programs' guarantees. No test depends on a particular planted bug."""

from __future__ import annotations

from collections import Counter, defaultdict

import shoal
from shoal.testing import Cluster


def once(cluster: Cluster) -> None:
    """Nothing is printed twice."""
    assert len(cluster.printed) == len(set(cluster.printed)) > 0


def whole(cluster: Cluster) -> None:
    """No money is lost or made."""
    assert set(cluster.printed) == {"100"}


def same(cluster: Cluster) -> None:
    """In the end all know the same."""
    last = dict(line.split(" ", 1) for line in cluster.printed)
    assert set(last) == set(cluster.hosts)
    assert len(set(last.values())) == 1


def one_followed(cluster: Cluster) -> None:
    """In the end all follow the same server."""
    same(cluster)
    assert cluster.printed[-1].split()[-1] in cluster.hosts


def all_there(cluster: Cluster) -> None:
    """In the end all find all services."""
    last = dict(line.split(" ", 1) for line in cluster.printed)
    everybody = " ".join(f"services/{host}" for host in cluster.hosts)
    assert last == dict.fromkeys(cluster.hosts, everybody)


def all_done(cluster: Cluster) -> None:
    """No task is lost."""
    assert len(set(cluster.printed)) == 30


def all_done_in_the_end(cluster: Cluster) -> None:
    """Every task that was ordered is done."""
    tasks = defaultdict(set)
    for line in cluster.printed:
        event, task, *_ = line.split()
        tasks[event].add(task)
    assert tasks["new"]
    assert tasks["new"] <= tasks["done"]


def one_at_a_time(cluster: Cluster) -> None:
    """Terms only rise: who led before leads no more."""
    terms = [int(line.split()[0]) for line in cluster.printed]
    assert terms == sorted(terms)
    assert terms


def no_gap(cluster: Cluster) -> None:
    """There is a report for every five seconds."""
    reports = sorted({int(line) for line in cluster.printed})
    assert reports == list(range(reports[0], reports[-1] + 1, 5))
    assert len(reports) > 10


def each_step_once(cluster: Cluster) -> None:
    """After thirty steps all have the sum of them."""
    assert cluster.printed == [str(100 + sum(range(31)))] * len(cluster.printed)
    assert len(cluster.printed) >= len(cluster.hosts)


def all_sent(cluster: Cluster) -> None:
    """Every letter that was written is sent."""
    letters = defaultdict(set)
    for line in cluster.printed:
        event, letter = line.split()
        letters[event].add(letter)
    assert letters["written"]
    assert letters["written"] <= letters["sent"]


def still_answered(cluster: Cluster) -> None:
    """Until the end everybody gets answers."""
    last = {name: int(time) for name, time in map(str.split, cluster.printed)}
    assert set(last) == set(cluster.hosts)
    assert max(last.values()) - min(last.values()) < 20


def all_read(cluster: Cluster) -> None:
    """Everybody has read every line."""
    read = defaultdict(set)
    for line in cluster.printed:
        name, entry = line.split()
        read[name].add(entry)
    assert read["n1"] == read["n2"] == read["n3"] != set()


def always_known(cluster: Cluster) -> None:
    """Nobody has to log in twice."""
    assert set(cluster.printed) == {"Welcome"}


async def all_counted(cluster: Cluster) -> None:
    """Every seat that is sold has one order."""
    async with shoal.Node("reader", join=cluster.hosts) as node:
        stored = {entry.key: entry.value for entry in await node.list()}  # at one moment
    sold = [value for key, value in stored.items() if key.startswith("orders/")]
    assert len(set(sold)) == len(sold) == int(stored["sold"])


def charged_once(cluster: Cluster) -> None:
    """Each order is charged under one number."""
    charges = set(cluster.printed)
    assert len({line.split()[1] for line in charges}) == len(charges) == 30


def flight_and_hotel(cluster: Cluster) -> None:
    """Who flies has a hotel, and who has none doesn't fly."""
    booked = defaultdict(set)
    for line in cluster.printed:
        trip, what = line.split(" ", 1)
        booked[trip].add(what)
    assert len(booked) == 30
    assert all(what in ({"flight", "hotel"}, {"flight", "no hotel"}) for what in booked.values())


def two_at_most(cluster: Cluster) -> None:
    """Not more than two use it; who stood still for long may find that its own time is over."""
    assert set(cluster.printed) <= {"0", "1", "2"}
    assert cluster.printed


def three_at_most(cluster: Cluster) -> None:
    """Nothing comes more than three times."""
    assert max(Counter(cluster.printed).values()) == 3


def all_together(cluster: Cluster) -> None:
    """Who begins a round finds that all have begun the last one."""
    begun = dict.fromkeys(cluster.hosts, 0)
    for line in cluster.printed:
        name, number = line.split()
        begun[name] = int(number)
        assert min(begun.values()) >= int(number) - 1
    assert min(begun.values()) > 5


def one_out(cluster: Cluster) -> None:
    """Nobody is taken out of service before the last one is back."""
    out = None
    for line in cluster.printed:
        name, event = line.split()
        assert out in (None, name)
        out = name if event == "out" else None
    assert cluster.printed


def one_in_each_slot(cluster: Cluster) -> None:
    """No slot is used by two."""
    cluster.check_one_holder(r"uses slot (\d)", r"leaves slot (\d)")


def nothing_undone(cluster: Cluster) -> None:
    """What was written is there."""
    assert set(cluster.printed) == {"True"}


def all_upgraded(cluster: Cluster) -> None:
    """In the end all know that everybody has the new version."""
    last = dict(line.split(" ", 1) for line in cluster.printed)
    assert last == dict.fromkeys(cluster.hosts, str([(host, "2") for host in cluster.hosts]))
