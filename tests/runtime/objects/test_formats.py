"""Which changes of a stored format are compatible, and what a class makes of older data."""

import sys
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID, uuid4

import attrs
import msgspec
import pytest
from msgspec.msgpack import encode

import shoal
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.contracts import Narrowing, checksum, merge
from shoal.runtime.node.objects.definition import ServerDefinition, define_all
from shoal.runtime.node.objects.instance import Entry, Instance
from shoal.runtime.node.objects.messages import Body
from shoal.runtime.node.objects.schemas import Mismatch, describe, mismatch

pytestmark = pytest.mark.real_time


def record(*fields, **options):
    return make_dataclass("Record", [("guest", str), *fields], **options)


def struct(*fields, **options):
    return msgspec.defstruct("Record", [("guest", str), *fields], **options)


def attributes(*fields):
    annotations = {"guest": str} | {name: kind for name, kind, _ in fields}
    defaults = {name: value for name, _, value in fields}
    return attrs.frozen(type("Record", (), {"__annotations__": annotations, **defaults}))


def holder(annotation, initial=None, **members):
    def keep(self) -> None: ...

    fields = [("value", annotation, field(default_factory=lambda: initial))]
    return make_dataclass("Holder", fields, namespace={"keep": shoal.writes(keep), **members})


def loaded(cls, saved=None):
    instance = Instance()
    if saved is not None:
        instance.restore(*saved, 1)
    instance.define(ServerDefinition(cls))
    instance.load()
    return instance


def sign(instance, contract=None):
    """Put a contract into force; by default, that of the copy's own class."""
    body = Body("", data=encode(contract or instance.definition.contract))
    entry = Entry(instance.executed + 1, (0, 0), messages.encode(messages.CONTRACT, body))
    instance.apply(entry, None)
    return instance


def saved(cls, value):
    instance = sign(loaded(cls))
    instance._value.value = value
    return instance.save(set())


NOTE = ("note", str, "")

KINDS = [
    lambda *fields: record(*fields, frozen=True),
    lambda *fields: record(*fields, frozen=True, slots=True),
    lambda *fields: struct(*fields, frozen=True),
    lambda *fields: struct(*fields, frozen=True, array_like=True, tag="record"),
    lambda *fields: struct(*fields, frozen=True, omit_defaults=True, rename="upper"),
    attributes,
]

#: An annotation around a record class, and a value around a record.
PLACES = [
    (lambda it: it | None, lambda it: it),
    (lambda it: dict[str, list[it]] | None, lambda it: {"a": [it] * 3}),
    (lambda it: dict[it, int] | None, lambda it: {it: 1}),
    (lambda it: tuple[int, frozenset[it]] | None, lambda it: (1, frozenset([it]))),
]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("annotate", "wrap"), PLACES)
def test_a_new_field_is_stored_and_can_be_reverted_while_unused(kind, annotate, wrap):
    before, after = kind(), kind(NOTE)
    old, new = holder(annotate(before)), holder(annotate(after))
    upgraded, fresh = sign(loaded(new, saved(old, wrap(before("ann"))))), sign(loaded(new))
    fresh._value.value = wrap(after("ann"))

    assert not upgraded.contract.format_difference(ServerDefinition(old).contract)
    assert upgraded.digest(5) == fresh.digest(5)
    assert loaded(old, upgraded.save(set()))._value.value == wrap(before("ann"))
    assert (
        "deploy the class that wrote it" in loaded(old, saved(new, wrap(after("a", "b")))).problem
    )


def test_a_new_field_in_a_large_container_can_be_reverted():
    def hotel(cls):
        fields = [("value", dict[str, list[cls]], field(default_factory=dict))]
        return make_dataclass("Hotel", fields, bases=(holder(int | None),))

    before, after = record(), record(NOTE)
    value = {"few": [after("ann")], "many": [after("bob") for _ in range(3000)]}

    reverted = loaded(hotel(before), saved(hotel(after), value))

    assert reverted._value.value == {"few": [before("ann")], "many": [before("bob")] * 3000}


def test_a_default_counts_once_every_voter_has_it():
    plain, first, second = record(), record(NOTE), record(("note", str, "none"))
    old, canary, fixed = (holder(each | None) for each in (plain, first, second))
    upgraded = loaded(canary, saved(old, plain("ann")))

    assert sign(loaded(fixed, upgraded.save(set())))._value.value.note == "none"
    assert sign(loaded(fixed, sign(upgraded).save(set())))._value.value.note == ""


@dataclass
class Tree:
    children: "list[Tree]"


@dataclass
class LabelledTree:
    children: "list[LabelledTree]"
    labels: set[str] = field(default_factory=lambda: {"a", "b"})


class Pair(NamedTuple):
    first: int


class Triple(NamedTuple):
    first: int
    second: int = 0


class Plain(TypedDict):
    first: int


class Extended(Plain):
    second: NotRequired[int]


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        (Tree, LabelledTree, ""),
        (Pair, Triple, ""),
        (Plain, Extended, ""),
        (record(), record(("fee", Decimal, field(default_factory=lambda: Decimal(5)))), ""),
        (record(), record(("note", str)), "`note`, which has no constant default"),
        (record(), record(("id", UUID, field(default_factory=uuid4))), "no constant default"),
        (record(), record(("day", date, field(default_factory=date.today))), "no constant default"),
        (record(NOTE), record(("note", str, "none")), "`note` has another default"),
        (record(NOTE), record(("note", str)), "`note` has another default"),
        (record(), record(namespace={"__post_init__": lambda _: None}), "other code"),
        (list[int], list[float], "another type"),
        (int, int | None, "another type"),
        (Literal["a"], Literal["a", "b"], "other members"),
        (Enum("Room", "single"), Enum("Room", "single suite"), "other members"),
    ],
)
def test_only_fields_with_a_constant_default_are_compatible(old, new, why):
    for pair in (old, new), (new, old):
        found = mismatch(*map(describe, pair))
        assert why in found if why else not found


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        (Enum("Room", "single suite"), Enum("Room", "suite single"), "have other values"),
        (record(), record(("id", UUID, field(default_factory=uuid4))), "default is not constant"),
    ],
)
def test_data_that_would_change_its_meaning_needs_a_migration(old, new, why):
    value = old.single if issubclass(old, Enum) else old("ann")
    assert why in loaded(holder(new | None), saved(holder(old | None), value)).problem


def test_a_migration_takes_effect_at_its_contract_and_keeps_what_it_omits():
    def migrate(version, state):
        return {"copy": state["value"] + 1}

    old = holder(int | None)
    members = {"snapshot_version": 2, "migrate_snapshot": staticmethod(migrate)}
    new = make_dataclass("New", [("copy", int, 0)], bases=(old,), namespace=members)
    instance = loaded(new, saved(old, 7))

    assert loaded(old, instance.save(set()))._value == old(7)
    assert loaded(new, sign(instance).save(set()))._value == new(7, 8)
    assert "deploy the newer class" in loaded(old, instance.save(set())).problem


def test_an_argument_loses_only_unused_fields():
    def contract(cls):
        def book(self, bookings: list[cls]) -> None: ...

        return ServerDefinition(type("Hotel", (), {"book": shoal.writes(book)})).contract

    before, after = record(), record(NOTE)
    contracts = [contract(before), contract(after)]
    narrowing = Narrowing(contracts, merge(contracts), "book", ["bookings"])

    assert narrowing.apply(encode({"bookings": [after("a")]})) == encode(
        {"bookings": [before("a")]}
    )
    with pytest.raises(Mismatch, match="`note` does not have its default"):
        narrowing.apply(encode({"bookings": [after("a", "late")]}))


def test_a_call_from_another_python_is_noticed():
    instance = loaded(holder(int | None))
    for pythons in instance.definition.contract.pythons, ("3.99",):
        assert not instance.other_pythons
        contract = msgspec.structs.replace(instance.definition.contract, pythons=pythons)
        body = Body("", "keep", data=encode({}), contract=checksum(encode(contract)))
        sign(instance, contract).apply(Entry(9, (1, 1), messages.stamp(body, 0.0, 0)), body)

    assert instance.other_pythons == {"3.99"}
    assert instance.definition.contract.pythons == ("{}.{}".format(*sys.version_info),)


def test_the_description_of_a_type_is_the_same_in_every_python_version_and_release():
    annotation = dict[str, record(NOTE, ("room", Enum("Room", "single") | None, None))]
    assert checksum(encode([describe(annotation), describe(LabelledTree)])) == 1319476157


def test_names_that_cannot_be_published_are_refused():
    cls = holder(int | None)
    with pytest.raises(ValueError, match=r"replicated= take \d+ bytes to describe"):
        define_all({f"{number:0200}": cls for number in range(6000)})
