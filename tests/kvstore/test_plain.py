"""Equality, hashing and `repr` of value classes are derived from their fields."""

import attrs
import pytest

from kvstore import Milliseconds, commands, refusals
from kvstore.commands import Get, Keys, Put
from kvstore.plain import Plain
from kvstore.refusals import NotFound

CLASSES = [
    each
    for module in (commands, refusals)
    for each in vars(module).values()
    if isinstance(each, type) and issubclass(each, Plain) and attrs.has(each)
]


def test_values_with_equal_fields_are_equal_and_hash_equally() -> None:
    assert Get("a") == Get("a")
    assert len({Get("a"), Get("a"), Get("b")}) == 2
    assert Get("a") != Get("a", revision=1)


def test_values_of_different_classes_differ() -> None:
    assert Get("a") != Keys("a")
    assert Get("a") != "a"


def test_repr_matches_the_constructor_call() -> None:
    assert repr(Get("a", revision=3)) == "Get(key='a', revision=3)"
    assert eval(repr(Put("a", cas=1, owner=None, ttl=Milliseconds(5)))) == Put(
        "a", cas=1, owner=None, ttl=Milliseconds(5)
    )
    assert repr(NotFound("a")) == "NotFound(key='a')"


@pytest.mark.parametrize("kind", CLASSES, ids=lambda kind: kind.__name__)
def test_no_field_is_compared_or_printed_in_a_way_of_its_own(kind: type) -> None:
    """`Plain` knows of none: a class that needs one has its methods written by attrs."""
    assert len(CLASSES) > 50
    for field in attrs.fields(kind):
        assert (field.eq, field.eq_key, field.hash, field.repr) == (True, None, None, True)
