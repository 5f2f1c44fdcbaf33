"""The text of linearizability reports."""

from __future__ import annotations

from kvstore.testing import Operation, Read, Registers, Report, Verdict, Write, check


def test_a_violation_reads_as_sentences() -> None:
    history = [
        Operation("alice", Write(1, "x"), 0, 1, None),
        Operation("bob", Write(2, "x"), 2),
        Operation("carol", Read("x"), 3, 4, 5),
        Operation("carol", Read("y"), 5, 6, None),
    ]

    assert str(check(Registers(), history)).splitlines() == [
        "The history is not linearizable.",
        "Key 'x': client carol, read -> 5, from 3 to 4, cannot be linearized.",
        "At 3 the state could only be 1 or 2. From then on:",
        "  client bob, write(2) -> ?, from 2 never returned",
        "  client carol, read -> 5, from 3 to 4",
    ]  # fmt: skip


def test_a_legal_or_undecided_report_is_one_sentence() -> None:
    history = [Operation("a", Write(n), 0, 9, None) for n in range(9)]
    lie = Operation("b", Read(), 10, 11, "never")

    assert (
        str(check(Registers(), history[:1], allow_empty=True))
        == "The history is linearizable: 1 operation."
    )
    assert str(check(Registers(), [*history, lie], steps=20)) == (
        "The check is inconclusive: 10 operations, "
        "1 key undecided after 20 steps. More steps may decide it."
    )


def test_a_report_stays_short() -> None:
    writes = [Operation(f"writer {n}", Write("v" * 1000, 0), 0) for n in range(30)]
    lies = [Operation("a", Read(key), 1, 2, "never") for key in range(9)]

    text = str(check(Registers(), [*writes, *lies], find_all=True))

    assert "and 4 more violations" in text.splitlines()
    assert "  and 19 more operations" in text.splitlines()
    assert max(map(len, text.splitlines())) < 200


def test_a_report_says_what_was_not_finished() -> None:
    hard = [Operation(n, Write(n, "hard"), 0, 100, None) for n in range(15)]
    hard.append(Operation("b", Read("hard"), 101, 102, "never"))

    report = check(Registers(), [*hard, Operation("a", Read("easy"), 1, 2, "never")])

    assert str(report).endswith("The check stopped with 1 key undecided.")


def test_a_report_can_be_made_by_hand() -> None:
    assert str(Report(Verdict.LEGAL, (), 0)) == "The history is linearizable: 0 operations."
