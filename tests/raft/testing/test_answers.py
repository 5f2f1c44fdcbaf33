"""A run fails unless applications return the same results on every server."""

from __future__ import annotations

from typing import Any

import pytest

from raft import Raft
from raft.testing import Birth, Cluster, InvariantBroken, Journal
from raft.testing.answers import Answers
from tests.support.raft.counters import Counter, Forgetful


def play(application: type[Counter]) -> None:
    """Use a cluster of which one server starts again from its snapshot."""
    cluster = Cluster(seed=3, application=application)
    cluster.start(3)
    cluster.elect()
    cluster.propose(b"guest", b"guest")
    cluster.run(0.5)
    cluster.compact("n1")
    cluster.run(0.5)  # until it is on disk
    cluster.restart("n1")
    cluster.elect()
    cluster.propose(b"guest")
    cluster.run(0.5)


def test_a_correct_application_passes() -> None:
    play(Counter)


def test_an_incomplete_snapshot_is_detected_by_the_next_result() -> None:
    with pytest.raises(InvariantBroken, match=r"entry 5 returned .*its snapshot omits"):
        play(Forgetful)


class Silent(Forgetful):
    """Returns no results, but exposes a digest of its state."""

    @property
    def digest(self) -> int:
        return self.guests

    def apply(self, index: int, payload: bytes) -> None:  # type: ignore[override]
        super().apply(index, payload)


def test_a_digest_detects_divergence_that_results_do_not_show() -> None:
    with pytest.raises(InvariantBroken, match=r"state at index \d+ differs"):
        play(Silent)


@pytest.mark.parametrize(
    ("first", "second"),
    [(None, 1), (1, 2), ([1], [2]), ({"a": [1]}, {"a": [2]}), ({1}, {2}), (b"a", "a")],
)
def test_unequal_answers_differ(first: Any, second: Any) -> None:
    answers = Answers()

    assert answers.differ("n1", 1, first) == ""
    assert f"returned {second!r} on n2" in answers.differ("n2", 1, second)


def test_an_answer_counts_as_it_was_when_it_was_given() -> None:
    answers, state = Answers(), {"a": [1], "b": {2}}

    answers.differ("n1", 1, state)
    state["a"].append(5)  # type: ignore[attr-defined]

    assert answers.differ("n2", 1, {"a": [1], "b": {2}}) == ""
    assert answers.differ("n3", 1, state)


def test_objects_that_equal_only_themselves_are_not_compared() -> None:
    answers = Answers()

    assert answers.differ("n1", 1, object()) == ""
    assert answers.differ("n2", 1, object()) == ""


# --- combined state machines, which apply their own entries


class Composite:
    """A counter with its own Raft and a private snapshot format."""

    def __init__(self, birth: Birth) -> None:
        self.raft = Raft(
            birth.name, birth.config, rng=birth.rng, now=birth.now, stored=birth.stored
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self.raft, name)


def test_the_default_application_recognises_a_combined_state_machines_snapshot() -> None:
    cluster = Cluster(Composite, seed=1, view=lambda machine: machine.raft)
    cluster.start(3)
    leader = cluster.elect()
    cluster.propose(b"x", b"y")
    cluster.run(0.5)
    cluster.call(leader, "compact", cluster.machines[leader].applied, b"a composite's own state")
    cluster.run(0.5)
    cluster.restart(leader)
    cluster.elect()
    cluster.propose(b"z")
    cluster.run(0.5)

    assert cluster.agreed()
    assert cluster.application(leader).digest is None
    with pytest.raises(ValueError, match="must take its own snapshots"):
        cluster.compact(leader)


def test_a_journal_knows_its_own_snapshots() -> None:
    for count in (0, 1, 3, 600):
        journal, copy = Journal(), Journal()
        for number in range(count):
            journal.apply(number, b"%d" % number)
        copy.restore(journal.snapshot())
        assert (copy.count, copy.digest) == (journal.count, journal.digest)


def test_a_message_shows_where_long_results_differ():
    answers = Answers()
    answers.differ("n1", 1, b"a" * 500 + b"1" + b"z" * 500)

    message = answers.differ("n2", 1, b"a" * 500 + b"2" + b"z" * 500)

    assert "a1z" in message
    assert "a2z" in message
    assert len(message) < 600
