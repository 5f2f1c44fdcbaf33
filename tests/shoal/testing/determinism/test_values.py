import sqlite3
import threading
from collections import OrderedDict, defaultdict, deque
from contextlib import closing
from datetime import date
from decimal import Decimal

import pytest

from shoal.testing.determinism.values import Value
from tests.raft.catalogue.processes import Worker


def row(item):
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        return database.execute("select ?", [item]).fetchone()


def cycle(item):
    worker = Worker(item)
    worker.peer = worker
    return worker


@pytest.mark.parametrize(
    "make",
    [
        Worker,
        cycle,
        row,
        lambda n: Worker({n: [float("nan"), set(), lambda: 0]}),
        lambda n: (each for each in [n]),
        lambda n: {0: n}.values(),
        lambda n: {n: 0}.keys(),
        lambda n: memoryview(bytes(n)),
        lambda n: deque([n]),
        lambda n: date(2020, 1, n),
        lambda n: OrderedDict.fromkeys([n, 3 - n]),
    ],
)
def test_values_are_compared_by_their_contents(make):
    one, same, other = make(1), make(1), make(2)
    recorded = Value.of(one)
    assert recorded.matches(Value.of(same))
    assert not recorded.matches(Value.of(other))


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (Worker({0, 8}), Worker({8} | {0})),
        (Worker({1: 0, 2: 0}), Worker(defaultdict(int, {2: 0, 1: 0}))),
        (0, 0.0),
        (Decimal("1.0"), Decimal("1.00")),
    ],
)
def test_equal_values_match(one, other):
    assert Value.of(one).matches(Value.of(other))


def test_an_opaque_value_is_refused():
    with pytest.raises(TypeError, match="cannot compare a lock"):
        Value.of(Worker(threading.Lock()))
