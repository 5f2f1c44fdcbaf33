"""Outputs: names, priorities and immutability."""

from typing import get_args

import attrs
import pytest

from serfevents import (
    Broadcast,
    Change,
    Effect,
    Event,
    KeyChange,
    KeysAnswered,
    Kind,
    Output,
    Stage,
)


def test_an_output_is_an_effect_or_an_event() -> None:
    assert set(get_args(Output)) == {*get_args(Effect), *get_args(Event)}
    assert not {*get_args(Effect)} & {*get_args(Event)}


@pytest.mark.parametrize("kind", get_args(Output))
def test_an_output_can_not_be_changed(kind: type) -> None:
    names = [field.name for field in attrs.fields(kind)]
    output = kind(*([None] * len(names)))

    for name in names:
        with pytest.raises(attrs.exceptions.FrozenInstanceError):
            setattr(output, name, 1)


def test_queries_precede_events_and_forwarded_intents_go_last() -> None:
    own = [Broadcast(1, b"", kind) for kind in (Kind.INTENT, Kind.QUERY, Kind.EVENT)]
    forwarded = [
        Broadcast(1, b"", kind, is_forwarded=True) for kind in (Kind.QUERY, Kind.EVENT, Kind.INTENT)
    ]

    assert [each.rank for each in own + forwarded] == [5, 4, 2, 3, 1, 0]
    assert [each for each in own + forwarded if each.to_all] == own[1:]


def test_changes_are_named_as_handlers_know_them() -> None:
    assert [each.value for each in Change] == [
        "member-join",
        "member-leave",
        "member-failed",
        "member-update",
        "member-reap",
    ]
    assert [each.value for each in KeyChange] == ["install-key", "use-key", "remove-key"]
    assert next(iter(Stage)).value == "install"


@pytest.mark.parametrize(
    ("responses", "errors", "error"),
    [
        (3, 0, ""),
        (3, 1, "1/3 nodes reported failure"),
        (2, 0, "2/3 nodes reported success"),
        (2, 2, "2/3 nodes reported failure"),
    ],
)
def test_a_failed_key_operation_uses_serfs_error_text(
    responses: int, errors: int, error: str
) -> None:
    assert KeysAnswered(1, "use-key", 3, responses, errors, (), (), ()).error == error
