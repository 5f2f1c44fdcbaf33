"""The gate that refuses a command, a field or a nested operation below its feature level."""

from __future__ import annotations

import pytest

from kvstore import Config, Get, Increment, Put, Store, Txn, Unsupported
from kvstore.codec import codec
from kvstore.codec.command_forms import COMMAND_FORMS, OPERATION_FORMS
from kvstore.codec.levels import GATE, Gate
from kvstore.codec.wire import BYTES, INTEGER, TEXT, Field, Form
from kvstore.config import FEATURE_LEVEL
from tests.kvstore.messages import COMMANDS

#: The feature level of every command of the last release; later commands need a higher one.
RELEASED = {**dict.fromkeys((*range(1, 14), *range(32, 49)), 1), 49: 3, 50: 4}
RELEASED_LEVEL = 4

PUT = Form(
    Put, [Field("key", TEXT), Field("value", BYTES, b""), Field("flags", INTEGER, 0, since=5)]
)
OPERATIONS = {**OPERATION_FORMS, 1: PUT, 9: Form(Get, [Field("key", TEXT)], since=4)}
LATER = Gate(OPERATIONS, OPERATIONS)


def test_a_command_that_the_last_release_lacks_declares_a_later_level():
    for command in COMMANDS:
        kind, form = codec.COMMANDS[type(command)]
        assert RELEASED.get(kind, RELEASED_LEVEL + 1) <= form.level(command) <= FEATURE_LEVEL
    assert {kind: COMMAND_FORMS[kind]._since for kind in RELEASED} == RELEASED


def test_below_its_level_a_command_is_refused_as_by_a_release_without_it(monkeypatch):
    gated = [command for command in COMMANDS if type(command) in GATE.classes]
    assert Increment("a") in gated

    for command in gated:
        kind, form = codec.COMMANDS[type(command)]
        if (level := form.level(command)) > 1:
            with monkeypatch.context() as patch:
                patch.delitem(COMMAND_FORMS, kind)
                unknown = codec.read_command(codec.encode_command(command))[0]
            store = Store(Config(feature_level=level - 1))
            assert store.apply(command, index=1) == Store().apply(unknown, index=1)
            assert GATE.refusal(command, level) is None


@pytest.mark.parametrize(
    ("command", "kind", "level"),
    [
        (Get("a"), 9, 4),
        (Put("a", flags=1), 1, 5),
        (Txn(then=(Put("a"), Get("a"))), 13, 4),
        (Txn(otherwise=(Txn(then=(Put("a", flags=1),)),)), 13, 5),
    ],
)
def test_a_command_needs_the_level_of_its_newest_part(command, kind, level):
    refusal = Unsupported(f"command {kind}", "this release cannot read it")

    assert type(command) in LATER.classes
    assert (LATER.refusal(command, level - 1), LATER.refusal(command, level)) == (refusal, None)


def test_a_new_field_with_its_default_needs_no_new_level():
    assert LATER.refusal(Put("a", b"1"), 1) is None


def test_a_malformed_or_repetitive_transaction_is_left_to_the_store():
    txn = Txn(then=None, otherwise=(5,))
    for _ in range(100):
        txn = Txn(then=(txn, txn))

    assert LATER.refusal(txn, 1) is None
