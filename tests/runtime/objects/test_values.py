"""No value changes silently in a snapshot or an argument."""

import dataclasses
from collections import Counter, defaultdict, deque, namedtuple
from collections.abc import Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from enum import StrEnum
from functools import cached_property
from math import isnan, nan
from typing import Any, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest

import shoal
from shoal.runtime.node.objects.definition import Definition
from shoal.runtime.node.objects.state_codec import StateCodec
from tests.runtime.objects.shop import Order
from tests.support.objects.copies import copy

EVENING = datetime(2026, 3, 1, 20, 30, tzinfo=timezone(timedelta(hours=-5)))


class Regional(tzinfo):
    """Like `ZoneInfo`, has no offset without a date."""

    def utcoffset(self, when):
        return when and timedelta(hours=1)


class Colour(StrEnum):
    RED = "red"


class Row(TypedDict):
    item: str


@dataclass
class Scaled:
    cents: int

    def __post_init__(self):
        self.cents *= 100


@dataclass
class Tree:
    children: list["Tree"] = field(default_factory=list)

    def __post_init__(self):
        self.visits = 0
        for child in self.children:
            child.parent = self

    @cached_property
    def size(self):
        return len(self.children)


def changed(value, **attributes):
    vars(value).update(attributes)
    return value


def holding(annotation, value, default=lambda: None):
    return make_dataclass("Box", [("value", annotation | None, field(default_factory=default))])(
        value
    )


def through_call(annotation, value, server_annotation=None):
    def method(hint):
        def put(self, value): ...

        put.__annotations__ = {"value": hint, "return": None}
        return Definition(type("Box", (), {"put": shoal.writes(put)})).methods["put"]

    _, data = method(annotation).encode_arguments((value,), {})
    return method(server_annotation or annotation).decode_arguments(data)["value"]


CHANGING = [
    *[
        (dict[str, Any], {"key": [value]})
        for value in (Decimal("1.5"), date(2026, 1, 1), UUID(int=1), {1}, (1,), Colour.RED, EVENING)
    ],
    (dict, {"key": Order("pen", 1)}),
    (list[float], [(1 << 53) + 1]),
    (list[Scaled], [Scaled(1)]),
    (list[Tree], [Tree([changed(Tree(), visits=3)])]),
    (list[Order], [changed(Order("pen", 1), note="gift")]),
    (list[Row], [{"item": "pen", "count": 1}]),
]


@pytest.mark.parametrize(("annotation", "value"), CHANGING)
def test_a_value_that_would_change_is_neither_saved_nor_sent(annotation, value):
    with pytest.raises(TypeError, match=r"Box\.value would change in a snapshot"):
        copy(holding(annotation, value))
    with pytest.raises(TypeError, match=r"invalid arguments .* would"):
        through_call(annotation, value)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (dict[str, dict[str, int]], {"key": defaultdict(int)}),
        (dict[str, dict[str, int]], {"key": Counter(dict.fromkeys(map(str, range(3000)), 1))}),
        (dict[str, int], defaultdict(int)),
        (deque[int], deque(maxlen=3)),
        (list[str], [Colour.RED]),
        (list[str], [Decimal(1)]),
        (list[Sequence[int]], [(1,)]),
        (list[tuple[int]], [namedtuple("Pair", "x")(1)]),  # noqa: PYI024
        (set[Any], {Colour.RED}),
    ],
)
def test_a_container_or_subclass_that_would_change_is_not_saved(annotation, value):
    factory = annotation.__origin__
    cls = make_dataclass("Box", [("value", annotation, field(default_factory=factory))])
    with pytest.raises(TypeError, match="would become"):
        copy(cls(value))


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (datetime, EVENING),
        (dict[datetime, list[datetime]], {EVENING: [EVENING, EVENING.replace(tzinfo=None)]}),
        (dict[str, Any], {"key": [1, 1.0, None, b"", {"at": EVENING.astimezone(UTC)}]}),
        (list[Decimal | None], [Decimal("1.50"), None]),
        (list[Tree], [changed(Tree([Tree()]), size=1)]),
    ],
)
def test_other_values_arrive_unchanged(annotation, value):
    assert repr(copy(holding(annotation, value)).value) == repr(value)
    assert repr(through_call(annotation, value)) == repr(value)


def test_nan_is_no_change():
    assert isnan(copy(holding(list[float], [float("nan")])).value[0])
    assert isnan(through_call(set[float], {nan}).pop())


@dataclass
class Event:
    id: UUID
    details: dict[str, Any]


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (Sequence[float], (1, 2), [1.0, 2.0]),
        (Sequence[Any], (1, "a"), [1, "a"]),
        (Colour, "red", Colour.RED),
        (Decimal, 5, Decimal(5)),
        (Decimal, 0.5, Decimal("0.5")),
        (UUID, UUID(int=1).hex, UUID(int=1)),
        (str, UUID(int=1), str(UUID(int=1))),
        (set[int], [2, 1, 2], {1, 2}),
        (list[int], {1}, [1]),
        (bytes, bytearray(b"a"), b"a"),
        (datetime, EVENING.isoformat(), EVENING),
        (list[Order], [{"item": "pen", "count": 1}], [Order("pen", 1)]),
        (Event, {"id": UUID(int=1).hex, "details": {}}, Event(UUID(int=1), {})),
        (dict[str, Any], {"key": Counter("a")}, {"key": {"a": 1}}),
    ],
)
def test_an_argument_is_converted_to_its_annotated_type(annotation, value, expected):
    assert repr(through_call(annotation, value)) == repr(expected)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Any, (1,)),
        (Any, Decimal(1)),
        (Order, {"item": "pen", "count": 1, "note": "gift"}),
        (Scaled, {"cents": 1}),
        (Event, {"id": UUID(int=1), "details": {"price": Decimal(1)}}),
    ],
)
def test_a_conversion_must_not_lose_anything(annotation, value):
    with pytest.raises(TypeError, match=r"invalid arguments .* would"):
        through_call(annotation, value)


def test_an_argument_keeps_the_offset_of_its_zone_but_the_state_cannot():
    value = datetime(2026, 1, 1, tzinfo=Regional())
    assert through_call(datetime, value).isoformat() == "2026-01-01T00:00:00+01:00"
    with pytest.raises(TypeError, match="would lose its time zone"):
        copy(holding(datetime, value))


class Total(TypedDict):
    net: float
    tax: float


class Place(NamedTuple):
    x: float
    y: float


class Packed(msgspec.Struct, array_like=True, tag=True, frozen=True):
    size: float


class Camel(msgspec.Struct, rename="camel"):
    unit_price: Decimal


@dataclass
class Square:
    side: float

    def __post_init__(self):
        self.area = self.side**2


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (float, 3),
        (Decimal, 0),
        (dict[float, list[float]], {1: [1, 1.0, 2.5], 2.0: []}),
        (dict[str, Decimal | None], {"a": 0, "b": Decimal(0), "c": None}),
        (set[Decimal], {1, Decimal(2)}),
        (frozenset[tuple[float, float]], frozenset({(0, 1.0), (1, 0.0)})),
        (tuple[Place, Packed, Camel], (Place(1, 1.0), Packed(2), Camel(3))),
        (list[Total], [{"tax": 1.0, "net": 2}, {"net": 2.0, "tax": 1}]),
        (list[Square], [Square(2), Square(2.0)]),
    ],
)
def test_an_integer_stays_an_integer_in_a_snapshot(annotation, value):
    def text(each):
        return sorted(map(repr, each)) if isinstance(each, set | frozenset) else repr(each)

    assert text(copy(holding(annotation, value)).value) == text(value)


def test_integers_are_converted_if_a_deploy_changes_their_annotation():
    later = type(holding(list[Decimal], None))
    assert repr(copy(holding(list[int], [1]), later).value) == "[Decimal('1')]"


@dataclass
class Book:
    by_id: dict[int, Order] = field(default_factory=dict)
    queue: list[tuple[int, Order]] = field(default_factory=list)
    lines: defaultdict[str, list[Order]] = field(default_factory=lambda: defaultdict(list))
    last: Order | None = None


def test_shared_references_stay_shared():
    book = Book({number: Order("pen", 1) for number in range(3000)})
    book.queue = [(0, book.by_id[2999]), (1, Order("pen", 1))]
    book.lines["a"] = book.lines["b"] = [book.by_id[7]]
    book.last = book.by_id[7]

    restored = copy(book)
    for each in book, restored:
        each.by_id[2999].count = 2
        each.last.count = 3
        each.lines["a"].append(Order("ink", 1))

    assert restored == book


def test_a_shared_reference_may_get_another_type():
    old = make_dataclass("Box", [(name, list[int] | None, None) for name in "abc"])
    new = make_dataclass("Box", [("a", tuple[int] | None, None)], bases=(old,))
    value = [1]
    assert dataclasses.astuple(copy(old(value, value, value), new)) == ((1,), [1], [1])
    restored = copy(old(value, value, value), new)
    assert restored.b is restored.c


def test_a_class_with_any_starts_whatever_its_initial_value():
    StateCodec(make_dataclass("Box", [("value", Any, Decimal(1))]))


def record(*fields, **options):
    return make_dataclass("Account", [("owner", str), *fields], frozen=True, **options)


SHAPES = [
    (lambda cls: dict[str, list[cls]], lambda each: {"key": each}),
    (lambda cls: list[set[cls]], lambda each: [set(each)]),
    (lambda cls: dict[cls, int], lambda each: dict.fromkeys(each, 1)),
]


@pytest.mark.parametrize(("shape", "gather"), SHAPES)
def test_a_nested_field_may_be_added_but_not_renamed_or_rewritten(shape, gather):
    def double(self):
        object.__setattr__(self, "credit", 2 * self.credit)

    credit = ("credit", int, 0)
    old, extended = record(credit), record(credit, ("limit", int, 7))
    values = [(f"n{number}", number) for number in range(1, 20)]
    stored = gather([old(*each) for each in values])

    def load(cls):
        return copy(holding(shape(old), stored), type(holding(shape(cls), None))).value

    assert load(extended) == gather([extended(*each) for each in values])
    assert through_call(shape(old), stored, shape(extended)) == load(extended)
    for cls in record(("balance", int, 0)), record(credit, namespace={"__post_init__": double}):
        with pytest.raises(ValueError, match=r"would .*migrate_snapshot"):
            load(cls)
        with pytest.raises(TypeError, match="would"):
            through_call(shape(old), stored, shape(cls))


def test_a_migration_cannot_drop_a_nested_field():
    later = type(holding(list[record(("balance", int, 0))], None))
    later.snapshot_version, later.migrate_snapshot = 2, lambda _, state: state
    old = record(("credit", int))
    with pytest.raises(ValueError, match="unknown field `credit`"):
        copy(holding(list[old], [old("n1", 1)]), later)


@pytest.mark.parametrize("convert", [Decimal, str])
def test_a_custom_snapshot_is_judged_by_what_it_restores(convert):
    class Till:
        def __init__(self, total=Decimal("1.5")):
            self.total = total

        def to_snapshot(self) -> dict:
            return {"total": self.total}

        @classmethod
        def from_snapshot(cls, state):
            return cls(convert(state["total"]))

    if convert is Decimal:
        assert copy(Till()).total == Decimal("1.5")
    else:
        with pytest.raises(TypeError, match="Decimal would become str"):
            copy(Till())


def test_an_attribute_that_was_never_changed_may_be_removed():
    old = make_dataclass("Box", [("count", int, 0)])
    new = make_dataclass("Box", [("limit", int, 7)], bases=(old,))

    def revert(value):
        codec = StateCodec(new)
        data = memoryview(b"".join(codec.encode(value)))
        return dataclasses.astuple(StateCodec(old).decode(1, data, codec.at_default(value)))

    assert revert(new(count=3)) == (3,)
    with pytest.raises(ValueError, match="the attribute `limit`"):
        revert(new(limit=8))


def test_a_changed_class_attribute_is_not_at_its_default():
    class Box:
        items: list[int] = []  # noqa: RUF012

    codec, box = StateCodec(Box), Box()
    assert codec.at_default(box) == ["items"]
    box.items.append(1)
    assert codec.at_default(box) == []
