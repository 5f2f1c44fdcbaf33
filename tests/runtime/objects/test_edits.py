"""Edits of the stored format that the annotations alone do not show."""

from collections import deque
from dataclasses import dataclass, field
from datetime import date

import pytest

import shoal
from tests.support.objects.editions import Old
from tests.support.objects.servers import simulate

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_a_restart_on_another_day_is_no_change_of_format():
    def edition(day):
        @dataclass
        class Dated(Old):
            opened: date = field(default_factory=lambda: date(2026, 1, day))

        return Dated

    async def test(servers):
        await servers.shop().call(Old.sell, "a")
        await servers.deploy({"shop": edition(2)}, [2])
        assert await servers.shop().call(Old.sell, "b") == 1

    simulate(test, edition(1))


def recent(maxlen):
    @dataclass
    class Recent:
        orders: deque[str] = field(default_factory=lambda: deque(maxlen=maxlen))

        @shoal.writes
        def sell(self, order: str) -> str:
            self.orders.append(order)
            return "".join(self.orders)

    return Recent


@pytest.mark.parametrize(("maxlen", "kept"), [(1, "d"), (5, "bcd"), (None, "bcd")])
def test_the_length_of_a_deque_changes_at_one_entry(maxlen, kept):
    old, new = recent(2), recent(maxlen)

    async def test(servers):
        for order in "abc":
            await servers.shop(cls=old).call(old.sell, order)
        await servers.deploy({"shop": new}, [2])
        with pytest.raises(shoal.NotDeployed, match="another stored format"):
            await servers.shop(cls=old).call(old.sell, "x")
        await servers.deploy({"shop": new}, [1, 3])
        assert await servers.shop(cls=new).call(new.sell, "d") == kept

    simulate(test, old)


@dataclass
class Line:
    count: int


@dataclass
class PricedLine:
    count: int
    price: int = 0

    def __post_init__(self):
        self.price = 10 * self.count


def basket(line):
    @dataclass
    class Basket:
        lines: list[line] = field(default_factory=list)

        @shoal.writes
        def add(self, count: int) -> list[line]:
            self.lines.append(line(count))
            return self.lines

    return Basket


def test_a_new_field_may_be_derived_from_the_others():
    old, new = basket(Line), basket(PricedLine)

    async def test(servers):
        await servers.shop(cls=old).call(old.add, 1)
        await servers.deploy({"shop": new})
        lines = await servers.shop(cls=new).call(new.add, 2)
        assert [each.price for each in lines] == [10, 20]

    simulate(test, old)


@pytest.mark.parametrize(
    ("migrate", "why"),
    [
        (lambda state: state["sails"], r"`migrate_snapshot` raised KeyError\('sails'\)"),
        (lambda _: {"sails": {}}, "`migrate_snapshot` returned `sails`, which the class lacks"),
        (lambda _: None, "`migrate_snapshot` returned NoneType, not a dict"),
    ],
)
def test_a_wrong_migration_is_named_by_the_first_server_and_can_be_reverted(migrate, why):
    class Migrated(Old):
        snapshot_version = 2

        @staticmethod
        def migrate_snapshot(version, state):
            return migrate(state)

    async def test(servers):
        await servers.shop().call(Old.sell, "a")
        with pytest.raises(AssertionError, match=why):
            await servers.deploy({"shop": Migrated})
        await servers.deploy({"shop": Old}, [1])
        await servers.shop().call(Old.sell, "b")
        assert await servers.shop().call(Old.all) == {"a": 1, "b": 1}

    simulate(test)
