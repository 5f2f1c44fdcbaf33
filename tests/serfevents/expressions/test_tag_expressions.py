"""Matching gives the same results as Go and RE2, at a bounded cost for any expression."""

# ruff: noqa: RUF001 - letters that look alike are the point here

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import pytest

from serfevents.errors import InvalidExpression
from serfevents.expressions.tag_expressions import STEPS_MAX, compile_expression

VECTORS = Path(__file__).parents[1] / "vectors" / "expressions.json"


def matching_vectors() -> list[dict[str, Any]]:
    cases: list[dict[str, Any]] = json.loads(VECTORS.read_text())["cases"]
    return [case for case in cases if "texts" in case]


@pytest.mark.slow
@pytest.mark.parametrize("case", matching_vectors(), ids=lambda case: ascii(case["expression"]))
def test_matching_agrees_with_go(case: dict[str, Any]) -> None:
    expression = compile_expression(case["expression"])

    assert {text: expression.search(text) for text in case["texts"]} == case["texts"]


@pytest.mark.parametrize(
    ("expression", "matching", "others"),
    [
        ("", ["", "a"], []),
        ("web", ["web", "a web server"], ["", "we", "Web"]),
        ("^web", ["web-1"], ["a web"]),
        ("aws$", ["x.aws"], ["aws.x", "aws\n"]),
        ("^$", [""], ["a", "\n"]),
        ("^(?:a|bc)*d?$", ["", "a", "bcad", "d"], ["b", "dd", "ab"]),
        ("a.c", ["abc", "aéc", "a\ud83dc"], ["a\nc", "ac"]),
        ("(?s)a.c", ["a\nc"], []),
        ("(?m)^b$", ["a\nb\nc", "b"], ["ab", "a\nbc"]),
        ("(?i)STRASSE", ["strasse", "ſtraſſe"], ["straße"]),
        ("(?i:a)b", ["Ab", "ab"], ["aB"]),
        ("(?i)a(?-i)b", ["Ab"], ["AB"]),
        ("((?i)a)b", ["Ab"], ["AB"]),
        ("x{2,3}$", ["xx", "xxxxx"], ["x", "xxa"]),
        ("^x{2,3}$", ["xx", "xxx"], ["x", "xxxx"]),
        ("a{,2}", ["a{,2}"], ["aa"]),
        (r"\bcat\b", ["a cat.", "cat"], ["cats", "_cat"]),
        (r"\Bat", ["cat"], ["at"]),
        (r"^\B$", [""], ["a"]),
        (r"é\b", ["éa"], ["é", "éé"]),
        (r"\Aa\z", ["a"], ["a\n", "\na"]),
        (r"\Qa.b\E+", ["a.bbb"], ["axb"]),
        (r"^\d+\s\w\S$", ["12 _é"], ["12\v_é", "١ a."]),
        (r"[^a]", ["b", "\n"], ["a", ""]),
        (r"\p{Greek}\PL", ["α1"], ["αα", "a1"]),
        (r"[[:upper:]][[:^digit:]]", ["Aé", "AB"], ["A1", "a."]),
        (r"\x41\x{3b1}\102", ["AαB"], ["Aα"]),
        ("(?U)a+b", ["aab"], ["b"]),
        ("(a*)*(b|)+c", ["c", "aabbc"], ["ab"]),
    ],
)
def test_a_search_finds_a_match_anywhere(
    expression: str, matching: list[str], others: list[str]
) -> None:
    compiled = compile_expression(expression)

    assert [text for text in matching + others if compiled.search(text)] == matching


def test_bytes_that_were_no_text_are_read_as_replacement_characters() -> None:
    text = b"a\xff\xfeb".decode("utf-8", "surrogateescape")

    assert compile_expression("^a\ufffd{2}b$").search(text)
    assert compile_expression("a..b").search(text)
    assert compile_expression(r"\p{So}").search(text)
    assert not compile_expression(r"[\x{dc00}-\x{dfff}]").search(text)


def test_a_search_leaves_nothing_behind_that_changes_the_next() -> None:
    expression = compile_expression(r"^(?:a|ab)(?:c|bcd)(?:d*)$|\bx")
    texts = ["abcd", "", "acd", "x", "abd", "yx", "y x", "abcd"]

    first = [expression.search(text) for text in texts]

    assert first == [compile_expression(expression.expression).search(text) for text in texts]
    assert first == [expression.search(text) for text in texts]


def test_an_expression_shows_itself() -> None:
    expression = compile_expression("^a")

    assert expression.expression == "^a"
    assert expression.size == 2
    assert repr(expression) == "TagExpression('^a')"


def test_an_expression_that_go_rejects_raises() -> None:
    with pytest.raises(InvalidExpression) as refused:
        compile_expression(r"(a)\1")

    assert refused.value.reason == "invalid-escape"


# --- cost


LONGEST = "b" + "a" * 489


@pytest.mark.parametrize("text", ["web", "eu-west-1a/web/blue/2026", LONGEST])
@pytest.mark.parametrize(
    "expression",
    [
        "(x+x+)+y",
        "(x*)*y",
        "(x|x)*y",
        "(x?){50}x{50}y",
        "((x{0,10}){0,10}){0,10}y",
        "(?:x?x?x?x?)*y",
        "a*a*a*a*a*a*a*y",
        "(?:.?){1000}.{990}!",
        "(?:.?){1000}(?:.?){540}.{990}!",
        "(?:.?){1000}(?:.?){1000}.{90}!",
        "(?:b(?:.?){1000}(?:.?){900})*!",
        "[ab]*a[ab]{480}c",
    ],
)
def test_backtracking_patterns_take_about_one_step_per_instruction(
    expression: str, text: str
) -> None:
    compiled = compile_expression(expression)

    found, steps = compiled.outcome(text)

    assert not found
    assert steps <= compiled.size + 200


@pytest.mark.parametrize(
    "expression",
    [r"^([a-z]+(-[a-z0-9]+)*\.)+[a-z]+$", "^.*foo.*bar.*$", "^(a|b)*[^a]$", "(?i)^[a-z]*-x$"],
)
def test_typical_expressions_stay_far_below_the_step_limit(expression: str) -> None:
    _, steps = compile_expression(expression).outcome(LONGEST)

    assert steps <= STEPS_MAX / 4


@pytest.mark.parametrize(
    "expression", ["b(?:.(?:c?d?){900})*!", "b(?:(?:.c?){900}|.)*!", "^(?:.(?:|c){999})*$x"]
)
def test_a_search_that_is_too_costly_is_given_up(expression: str) -> None:
    times = []
    for _ in range(3):  # the garbage of earlier tests may be collected meanwhile
        compiled = compile_expression(expression)
        began = time.process_time()
        with pytest.raises(InvalidExpression, match=f"too-costly: .* more than {STEPS_MAX} steps"):
            compiled.search(LONGEST)
        times.append(time.process_time() - began)

    assert min(times) < 0.25  # some 10 ms on an idle machine
    assert not compiled.search("b")


def test_character_sets_count_towards_the_step_limit() -> None:
    letters = "".join(chr(code) for code in range(0x4E00, 0x4E00 + 160))
    sets = "".join(f"[^{chr(0x5E00 + number)}]?" for number in range(1000))

    _, steps = compile_expression(sets + "!").outcome(letters)

    assert steps > STEPS_MAX
