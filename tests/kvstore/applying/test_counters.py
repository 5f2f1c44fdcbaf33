"""The `Increment` command, in the store and in the reference model."""

from __future__ import annotations

import attrs
import pytest

from kvstore import (
    AclMode,
    Config,
    Configure,
    Denied,
    Increment,
    Malformed,
    Put,
    QuotaExceeded,
    SetQuota,
    Store,
    encode_command,
    seconds,
)
from kvstore.codec import codec
from kvstore.testing import NaiveStore

LEVEL_3 = Config(feature_level=3)
stores = pytest.mark.parametrize("make", [Store, NaiveStore])


@stores
def test_a_counter_starts_at_zero_and_keeps_its_ttl(make):
    store = make(LEVEL_3)

    first = store.apply(Increment("n"), now=0).result
    store.apply(Put("n", b" +40\n", ttl=seconds(1)), now=0)
    second = store.apply(Increment("n", -42), now=0).result

    assert (first.entry.value, second.entry.value, second.entry.ttl) == (b"1", b"-2", 1000)


@stores
@pytest.mark.parametrize("value", [b"", b"1.5", b"1_0", b"%d" % (2**63 - 1), b"9" * 5000])
def test_a_value_that_cannot_be_incremented_is_unchanged(make, value):
    store = make(LEVEL_3)
    store.apply(Put("n", value))

    applied = store.apply(Increment("n"))

    assert (type(applied.result), applied.result.field) == (Malformed, "value")
    assert not applied.changed


@stores
def test_an_increment_obeys_quotas_and_permissions(make):
    store = make(LEVEL_3)
    store.apply(SetQuota("", max_keys=0))
    assert type(store.apply(Increment("n")).result) is QuotaExceeded

    store.apply(Configure(attrs.evolve(LEVEL_3, acl=AclMode.DENY)))
    assert type(store.apply(Increment("n")).result) is Denied


def test_invalid_fields_are_refused():
    store = Store(LEVEL_3)

    assert store.apply(Increment("n", 2**63), index=1).result.field == "by"
    with pytest.raises(TypeError, match=r"Increment\.key must be"):
        store.apply(Increment(b"n"))


@stores
def test_below_level_3_the_result_is_that_of_a_release_without_the_command(make, monkeypatch):
    data = encode_command(Increment("n"))
    monkeypatch.delitem(codec.COMMAND_FORMS, 49)
    unknown = codec.read_command(data)[0]

    assert make(Config()).apply(Increment("n")).result == Store().apply(unknown).result
    assert type(unknown) is not Increment


def test_upgrade_raises_the_level_without_a_command():
    store = Store(Config(acl=AclMode.DENY, feature_level=2))

    store.upgrade(attrs.evolve(store.config, feature_level=3))

    assert (store.config.feature_level, store.applied_index) == (3, 0)
    for change in ({"feature_level": 2}, {"feature_level": 99}, {"separator": "."}):
        with pytest.raises(ValueError, match=next(iter(change))):
            store.upgrade(attrs.evolve(store.config, **change))


def test_the_repr_omits_the_fields_of_an_unknown_command():
    assert repr(Increment("n", -2)) == "Increment(key='n', by=-2)"
