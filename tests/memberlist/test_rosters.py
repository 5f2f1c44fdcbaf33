"""Tables that start from one roster share its records."""

import random
import tracemalloc

from memberlist.members import MemberTable
from memberlist.rosters import Roster
from tests.memberlist.vocabulary import node


def test_tables_share_their_roster() -> None:
    roster = Roster(node(f"n{index}") for index in range(2000))

    tracemalloc.start()
    tables = [MemberTable(node("a"), roster, random.Random(seed)) for seed in range(10)]
    taken, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert [len(members) for members in tables] == [2001] * 10
    assert taken / 10 < 25_000  # a dict and a list of its own would take 100,000 bytes
