"""The responses to watches, tested without a server."""

from __future__ import annotations

import pytest

from kvstore.commands import Command, Compact, DeleteRange, Put, Txn
from kvstore.config import Config
from kvstore.store import Store
from kvstore.watches.values import WatchSpec
from kvstore.watches.watches import Watches
from shoal.runtime.node.server import watches as watching
from shoal.runtime.node.server.watches import next_response
from shoal.runtime.node.wire.watch_messages import Cursor, WatchResponse


def heard(store: Store, place: Cursor) -> list[WatchResponse]:
    """Return all responses that a client gets by repeating its watch request."""
    answers: list[WatchResponse] = []
    while True:
        watches = Watches(store)
        spec = WatchSpec(start="a/", end="a0", from_revision=place.revision)
        news, _ = next_response(watches, watches.watch(spec, 0.0), place, place.seen)
        if news is None:
            return answers
        answers.append(news)
        if news.place is None:
            return answers
        place = news.place


@pytest.mark.slow
@pytest.mark.parametrize("answer_max", [20_000, 1 << 20])
def test_all_changes_are_delivered_once_even_in_a_large_revision(
    monkeypatch: pytest.MonkeyPatch, answer_max: int
) -> None:
    monkeypatch.setattr(watching, "ANSWER_BYTES_MAX", answer_max)
    store = Store(config=Config(operations_max=10_000))
    keys = [f"a/{number:04}" for number in range(2500)]
    commands: tuple[Command, ...] = (
        Put("b", b""),
        Put("a/first", b"x" * 300),
        Txn(then=tuple(Put(key, b"v") for key in keys)),
        Put("c", b""),
        DeleteRange("a/"),
        Put("a/last", b""),
    )
    for index, command in enumerate(commands, 1):
        store.apply(command, index=index)

    answers = heard(store, Cursor(1))

    events = [event for news in answers for event in news.events]
    assert [event.key for event in events] == [
        "a/first",
        *keys,
        *sorted([*keys, "a/first"]),
        "a/last",
    ]
    assert [event.revision for event in events] == [2] + [3] * 2500 + [5] * 2501 + [6]
    assert answers[-1].place == Cursor(7)


def test_a_watch_from_a_compacted_revision_is_reported_lost() -> None:
    store = Store()
    for index in range(1, 10):
        store.apply(Put("a/x", b"%d" % index), index=index)
    store.apply(Compact(7), index=10)

    assert heard(store, Cursor(5)) == [WatchResponse((), None)]
