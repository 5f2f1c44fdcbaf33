"""What a replicated class may look like, and how its state is encoded."""

import os
import subprocess
import sys
import time
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any

import msgspec
import pytest

import shoal
from shoal.runtime.node.objects import instance, messages, state_codec
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.instance import Entry, Instance
from shoal.runtime.node.objects.manifests import find_obstacle
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.objects.state_codec import StateCodec, canonical
from shoal.runtime.node.state.replica import CannotRestore
from tests.runtime.objects.shop import Order, Shop, caller, request
from tests.support.objects.copies import copy

pytestmark = pytest.mark.real_time

ROOT = Path(__file__).parents[3]


@dataclass(frozen=True)
class Point:
    x: int
    tags: frozenset[str] = frozenset()


@dataclass(slots=True)
class Rich:
    orders: dict[tuple[str, int], Order] = field(default_factory=dict)
    groups: defaultdict[str, list[int]] = field(default_factory=lambda: defaultdict(list))
    counts: Counter[str] = field(default_factory=Counter)
    recent: deque[float] = field(default_factory=lambda: deque(maxlen=2))
    points: set[Point] = field(default_factory=set)
    nested: list[set[int]] = field(default_factory=list)
    optional: dict[int, Decimal] | None = None
    when: datetime | None = None
    anything: Any = None


def rich():
    value = Rich(when=datetime(2030, 1, 1, tzinfo=UTC), optional={2: Decimal("1.50")})
    value.orders = {("z", 1): Order("pen", 1), ("a", 2): Order("ink", 2)}
    value.groups["small"].append(1)
    value.groups["large"].extend(range(5000))
    value.counts.update("hello")
    value.recent.extend([1.0, 2.0, 3.0])
    value.points = {Point(number, frozenset("abcdef")) for number in range(5)}
    value.nested = [{1}, set(range(3000)), {2}]
    value.anything = {"a": [1, None]}
    return value


def test_a_snapshot_preserves_types_order_and_container_settings():
    restored = copy(rich())

    assert restored == rich()
    assert list(restored.orders) == [("z", 1), ("a", 2)]
    assert StateCodec(Rich).checksum(restored) == StateCodec(Rich).checksum(rich())
    assert (restored.groups["new"], restored.counts["?"], restored.recent.maxlen) == ([], 0, 2)


def test_a_large_state_is_encoded_in_small_steps():
    value = Rich(nested=[set(range(100_000))])
    value.groups.update({str(number): [number] * 10 for number in range(10_000)})

    assert max(map(len, StateCodec(Rich).encode(value))) < state_codec.BATCH_BYTES


@pytest.mark.parametrize(
    "change",
    [
        lambda value: value.groups["large"].append(1),
        lambda value: value.points.add(Point(9)),
        lambda value: value.nested[1].remove(7),
        lambda value: value.optional.update({3: Decimal(1)}),
        lambda value: setattr(value.orders["z", 1], "count", 5),
    ],
)
def test_the_checksum_notices_a_change(change):
    value, codec = rich(), StateCodec(Rich)
    change(value)
    assert codec.checksum(value) != codec.checksum(rich())


@pytest.mark.slow
def test_the_checksum_does_not_depend_on_the_hash_seed():
    source = f"from {__name__} import *; print(StateCodec(Rich).checksum(rich()))"
    environment = os.environ | {"PYTHONHASHSEED": "12345"}
    output = subprocess.check_output([sys.executable, "-c", source], cwd=ROOT, env=environment)
    assert int(output) == StateCodec(Rich).checksum(rich())


@dataclass(frozen=True, order=True)
class Team:
    members: frozenset[str]


@dataclass
class League:
    groups: dict[str, set[frozenset[str]]] = field(default_factory=dict)
    ranked: frozenset[tuple[int, frozenset[str]]] = frozenset()
    teams: frozenset[Team] = frozenset()


def league():
    groups = {frozenset(pair) for pair in ("ab", "bc", "cd", "de", "ef", "fa")}
    ranked = frozenset((1, group) for group in groups)
    return League({"all": groups}, ranked, frozenset(map(Team, groups)))


@pytest.mark.slow
def test_the_checksum_of_nested_sets_does_not_depend_on_the_hash_seed():
    source = f"from {__name__} import *; print(StateCodec(League).checksum(league()))"
    environment = os.environ | {"PYTHONHASHSEED": "12345"}
    output = subprocess.check_output([sys.executable, "-c", source], cwd=ROOT, env=environment)
    assert int(output) == StateCodec(League).checksum(league())


@pytest.mark.parametrize("wrap", [lambda group: group, lambda group: (1, group), Team])
def test_the_encoding_of_nested_sets_does_not_depend_on_the_insertion_order(wrap):
    groups = [wrap(frozenset({f"n{number}"})) for number in range(300)]
    backwards = groups[::-1]

    assert canonical([set(groups)]) == canonical([set(backwards)])
    assert canonical([set(groups)]) != canonical([set(groups[1:])])


def test_an_unset_field_can_be_encoded_together_with_nested_sets():
    cls = make_dataclass("Partial", ["groups", "note"])
    assert canonical(cls(league().groups, msgspec.UNSET)) != canonical(cls(league().groups, None))


@pytest.mark.parametrize(
    "value",
    [
        {frozenset("ab")},
        {frozenset(), frozenset("a"), frozenset("ab")},
        {(1, frozenset("a")), (2, frozenset("b"))},
        {frozenset({1}), frozenset({2}), frozenset({3})},
        {frozenset({datetime(year, 1, 1, tzinfo=UTC)}) for year in (2030, 2031)},
    ],
)
def test_sets_with_a_repeatable_order_keep_the_encoding_of_earlier_releases(value):
    assert canonical([value]) == msgspec.msgpack.encode([value], order="deterministic")


@pytest.mark.parametrize("create", [lambda: defaultdict(int), Counter, OrderedDict, dict])
@pytest.mark.parametrize(
    "annotation",
    [MutableMapping[str, int], Mapping[str, int], dict | None, Annotated[dict, "note"], Any],
)
def test_a_snapshot_preserves_the_class_of_a_mapping(annotation, create):
    cls = make_dataclass("Tally", [("counts", annotation, field(default_factory=create))])
    value = cls()
    value.counts.update({"b": 2, "a": 1})
    restored = copy(value)

    assert repr(restored) == repr(value)
    assert StateCodec(cls).checksum(restored) == StateCodec(cls).checksum(value)


@dataclass
class Account:
    total: float = 0
    rates: list[float] = field(default_factory=lambda: [1] * 5000)
    fee: Decimal = 0
    orders: list[Order] = field(default_factory=list)


def test_a_restored_copy_has_the_checksum_of_the_original():
    restored, codec = copy(Account()), StateCodec(Account)

    assert codec.checksum(restored) == codec.checksum(Account()) == codec.checksum(Account(0.0))


def test_a_snapshot_never_drops_the_fields_of_a_subclass():
    @dataclass
    class Gift(Order):
        recipient: str

    with pytest.raises(TypeError, match=r"Account\.orders .* fields would be lost"):
        copy(Account(orders=[Gift("pen", 1, "n2")]))


@dataclass
class First:
    names: list[str] = field(default_factory=list)


@dataclass
class Extended(First):
    limit: int = 7


class Second:
    snapshot_version = 2

    def __init__(self, names=()):
        self.text = ",".join(names)

    def to_snapshot(self) -> tuple[str, ...]:
        return tuple(self.text.split(","))

    @classmethod
    def from_snapshot(cls, state):
        return cls(state)

    @staticmethod
    def migrate_snapshot(version, state):
        assert version == 1
        return [name.upper() for name in state["names"]]


def test_a_class_may_define_its_snapshot_and_its_migration():
    assert copy(Second(["a", "b"])).text == "a,b"
    assert copy(First(["a", "b"]), Second).text == "A,B"
    assert copy(First(["a"]), Extended) == Extended(["a"], 7)


@pytest.mark.parametrize(
    ("value", "cls", "message"),
    [
        (Extended(), First, "the attribute `limit`, which the class lacks"),
        (Second(), First, "the snapshot has version 2"),
        (First(), type("Later", (First,), {"snapshot_version": 2}), "define `migrate_snapshot`"),
    ],
)
def test_a_snapshot_is_never_loaded_in_part(value, cls, message):
    with pytest.raises(ValueError, match=message):
        copy(value, cls)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("def f(self) -> None: ...", "no method decorated with @shoal.writes"),
        ("@writes\ndef f(self, a) -> None: ...", "`a` of C.f needs a type annotation"),
        ("@writes\ndef f(self): ...", "the result of C.f needs a type annotation"),
        ("@writes\ndef f(self, *a: int) -> None: ...", "passed by name"),
        ("@writes\ndef f(self, a: 'Nowhere') -> None: ...", "cannot be resolved"),
        ("@writes\ndef f(self, a: list[range]) -> None: ...", "range cannot be encoded"),
        ("@writes\nasync def f(self) -> None: ...", "must be a plain method"),
        ("@writes(raises=[int])\ndef f(self) -> None: ...", "subclasses of Exception"),
        ("{f}\ndef __init__(self): self.a = 1", "C.a would be missing from snapshots"),
        ("{f}\ndef __init__(self, a): ...", "must work without arguments"),
        ("{f}\na: dict[str, range]", "the type of C.a is not supported"),
        ("{f}\na: int = 'text'", "C.a does not match its annotation"),
        ("{f}\nsnapshot_version = '2'", "positive integer"),
        ("{f}\ndef to_snapshot(self) -> int: ...", "must define both"),
    ],
)
def test_an_unsuitable_class_is_rejected_before_the_start(body, message):
    lines = body.format(f="@writes\ndef f(self) -> None: ...").replace("\n", "\n ")
    source = f"class C:\n {lines}\nNode('n1', replicated={{'c': C}})"
    with pytest.raises(TypeError, match=message):
        exec(source, {"writes": shoal.writes, "Node": shoal.Node})


@pytest.mark.parametrize("replicated", [[Shop], {"shop": Shop()}, {5: Shop}, {"": Shop}])
def test_the_argument_replicated_is_validated(replicated):
    with pytest.raises((TypeError, ValueError), match="replicated"):
        shoal.Node("n1", replicated=replicated)


@pytest.mark.parametrize(
    ("method", "args", "kwargs", "message"),
    [
        (Shop.add, (5,), {}, "Expected `str`, got `int`"),
        (Shop.add, (), {}, "missing required field `item`"),
        (Shop.add, ("pen", 1, 2), {}, "too many arguments"),
        (Shop.add, ("pen",), {"item": "ink"}, "multiple values for one argument"),
        (Shop.add, ("pen",), {"colour": 1}, "unknown field `colour`"),
        (Shop.add, ("pen", 1 << 70), {}, "invalid arguments"),
        (Shop.unmarked, (), {}, "is not a method of Shop that is decorated with"),
        (Shop.add, ("pen",), {"stale": True}, "accepts only methods decorated with"),
    ],
)
def test_an_invalid_call_is_rejected_before_it_is_sent(method, args, kwargs, message):
    stale = kwargs.pop("stale", False)
    with pytest.raises(TypeError, match=message):
        caller().encode(method, args, kwargs, stale=stale)


def test_an_argument_that_a_voter_does_not_know_is_an_obstacle():
    published = ServerDefinition(Shop).published

    def obstacle(*parameters):
        return find_obstacle(
            published, "n1.a", messages.Body("shop", "add", parameters), writes=True
        )

    assert obstacle("item") == obstacle("item", "count") == ""
    assert "other parameters" in obstacle("item", "colour")
    assert "other parameters" in obstacle("count")


def test_a_class_works_without_a_cluster():
    assert Shop().add("pen", 2) == 2
    assert abs(shoal.command_time() - time.time()) < 60
    assert shoal.command_random().random() != shoal.command_random().random()


def test_results_are_kept_across_a_snapshot_and_are_bounded(monkeypatch):
    monkeypatch.setattr(instance, "RETAINED_BYTES_MAX", 4)
    first, second = Instance(), Instance()
    first.define(ServerDefinition(Shop))
    first.load()
    call = request(Shop.add, "pen")
    for serial in (1, 2, 3):
        first.apply(
            Entry(serial, (9, serial), messages.stamp(messages.decode(call), 0.0, 0)),
            messages.decode(call),
        )
    assert b"result expired" in first.response((9, 1))

    second.restore(*first.save({(9, 3)}), 9)

    assert (second.response((9, 2)), second.response((9, 3))) == (b"", messages.RETURNED + b"\x03")


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_failing_constructor_is_named_with_its_line(has_snapshot):
    settings = {"limit": 3}

    class Quota:
        limit: int

        def __init__(self):
            self.limit = settings["limit"]

        @shoal.writes
        def lower(self) -> None:
            self.limit -= 1

    first, second = Instance(), Instance()
    for each in (first, second):
        each.define(ServerDefinition(Quota))
    first.load()
    saved = first.save(set())
    settings.clear()

    if has_snapshot:
        second.restore(*saved, 9)
    else:
        second.load()

    where = f"{__file__}:{Quota.__init__.__code__.co_firstlineno + 1}"
    assert second.problem == f"the constructor Quota() raised KeyError('limit') at {where}"


def test_a_truncated_snapshot_is_rejected():
    with pytest.raises(CannotRestore, match="the data is truncated"):
        ObjectReplica().restore(b"\x01" + (1).to_bytes(8, "big") + (99).to_bytes(8, "big"))


def test_a_blocked_leaders_snapshot_does_not_replace_a_copy_that_is_ahead():
    follower, leader = Instance(), Instance()
    for each in follower, leader:
        each.define(ServerDefinition(Shop))
        each.load()
    add = messages.decode(request(Shop.add, "pen"))
    edited = msgspec.structs.replace(add, fingerprints={1: "source:other"})
    follower.apply(Entry(1, (9, 1), messages.stamp(add, 0.0, 0)), add)
    for serial, body in (1, edited), (2, add):
        leader.apply(Entry(serial, (9, serial), messages.stamp(body, 0.0, 0)), body)
    assert leader.blocked_at == 1

    follower.restore(*leader.save(set()), 2)

    assert follower.response((9, 2)) == messages.RETURNED + b"\x02"
    assert follower.saved < follower.executed
