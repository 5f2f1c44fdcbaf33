"""The tests of the sample programs' guarantees. No test depends on a particular planted bug."""

from __future__ import annotations

from collections import Counter, defaultdict

import shoal
from shoal.testing import Cluster


def once(cluster: Cluster) -> None:
    """Nothing is printed twice."""
    assert len(cluster.printed) == len(set(cluster.printed)) > 0


def whole(cluster: Cluster) -> None:
    """The total amount of money never changes."""
    assert set(cluster.printed) == {"100"}


def same(cluster: Cluster) -> None:
    """All hosts report the same final value."""
    last = dict(line.split(" ", 1) for line in cluster.printed)
    assert set(last) == set(cluster.hosts)
    assert len(set(last.values())) == 1


def one_followed(cluster: Cluster) -> None:
    """All hosts finally report the same leader."""
    same(cluster)
    assert cluster.printed[-1].split()[-1] in cluster.hosts


def all_there(cluster: Cluster) -> None:
    """Every host finally discovers all services."""
    last = dict(line.split(" ", 1) for line in cluster.printed)
    everybody = " ".join(f"services/{host}" for host in cluster.hosts)
    assert last == dict.fromkeys(cluster.hosts, everybody)


def all_done(cluster: Cluster) -> None:
    """No task is lost."""
    assert len(set(cluster.printed)) == 30


def all_done_in_the_end(cluster: Cluster) -> None:
    """Every submitted task is completed."""
    tasks = defaultdict(set)
    for line in cluster.printed:
        event, task, *_ = line.split()
        tasks[event].add(task)
    assert tasks["new"]
    assert tasks["new"] <= tasks["done"]


def one_at_a_time(cluster: Cluster) -> None:
    """Terms never decrease, so a deposed leader does no more work."""
    terms = [int(line.split()[0]) for line in cluster.printed]
    assert terms == sorted(terms)
    assert terms


def no_gap(cluster: Cluster) -> None:
    """There is a report for every five seconds."""
    reports = sorted({int(line) for line in cluster.printed})
    assert reports == list(range(reports[0], reports[-1] + 1, 5))
    assert len(reports) > 10


def each_step_once(cluster: Cluster) -> None:
    """After thirty steps, every host reports the sum of all steps."""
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
    """Every host continues to receive responses until the end."""
    last = {name: int(time) for name, time in map(str.split, cluster.printed)}
    assert set(last) == set(cluster.hosts)
    assert max(last.values()) - min(last.values()) < 20


def all_read(cluster: Cluster) -> None:
    """All hosts have read the same set of lines."""
    read = defaultdict(set)
    for line in cluster.printed:
        name, entry = line.split()
        read[name].add(entry)
    assert read["n1"] == read["n2"] == read["n3"] != set()


def always_known(cluster: Cluster) -> None:
    """No user has to log in twice."""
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
    """Every trip with a flight has exactly one hotel outcome: "hotel" or "no hotel"."""
    booked = defaultdict(set)
    for line in cluster.printed:
        trip, what = line.split(" ", 1)
        booked[trip].add(what)
    assert len(booked) == 30
    assert all(what in ({"flight", "hotel"}, {"flight", "no hotel"}) for what in booked.values())


def two_at_most(cluster: Cluster) -> None:
    """At most two hosts use the resource. A host that was paused may find its slot expired."""
    assert set(cluster.printed) <= {"0", "1", "2"}
    assert cluster.printed


def three_at_most(cluster: Cluster) -> None:
    """The most frequent output line occurs exactly three times."""
    assert max(Counter(cluster.printed).values()) == 3


def all_together(cluster: Cluster) -> None:
    """No host begins a round before all hosts have begun the previous round."""
    begun = dict.fromkeys(cluster.hosts, 0)
    for line in cluster.printed:
        name, number = line.split()
        begun[name] = int(number)
        assert min(begun.values()) >= int(number) - 1
    assert min(begun.values()) > 5


def one_out(cluster: Cluster) -> None:
    """At most one host is out of service at a time."""
    out = None
    for line in cluster.printed:
        name, event = line.split()
        assert out in (None, name)
        out = name if event == "out" else None
    assert cluster.printed


def one_in_each_slot(cluster: Cluster) -> None:
    """No slot has two holders at the same time."""
    cluster.check_one_holder(r"uses slot (\d)", r"leaves slot (\d)")


def nothing_undone(cluster: Cluster) -> None:
    """Every completed write remains visible."""
    assert set(cluster.printed) == {"True"}


def all_upgraded(cluster: Cluster) -> None:
    """Every host finally sees that all hosts have the new version."""
    last = dict(line.split(" ", 1) for line in cluster.printed)
    assert last == dict.fromkeys(cluster.hosts, str([(host, "2") for host in cluster.hosts]))


async def all_stored(cluster: Cluster) -> None:
    """Every key that was accepted is in the store."""
    await cluster.check_kept(r"accepts (\S+)")


async def all_receipts_sent(cluster: Cluster) -> None:
    """Every receipt that was promised is sent."""
    await cluster.check_kept(r"promises (\S+)", among=cluster.found(r"sends (\S+)"))


def one_ballot_each(cluster: Cluster) -> None:
    """Each vote counts once."""
    assert set(cluster.printed) == {"1 ballot"}


async def all_beating(cluster: Cluster) -> None:
    """Every host continues after the faults."""
    await cluster.check_progress("beats", every_host=True)
