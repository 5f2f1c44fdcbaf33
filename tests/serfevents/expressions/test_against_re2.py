"""Compares matching with RE2 itself, and the packed Unicode tables at every code point."""

# ruff: noqa: RUF001 - letters that look alike are the point here

import pytest
from hypothesis import given
from hypothesis import strategies as st

from serfevents.errors import InvalidExpression
from serfevents.expressions.tag_expressions import compile_expression
from serfevents.expressions.unicode_tables import (
    CATEGORIES,
    CODE_POINTS,
    SCRIPTS,
    category,
    orbit,
    script,
)
from tests.serfevents.make_unicode_tables import orbits, owners

re2 = pytest.importorskip("re2")

PIECES = [
    *"abkKsſ\u212aαΣςß019_ .^$",
    *("[a-c]", "[^a]", "[]a-]", "[[:alpha:]]", "[[:^digit:]k]", r"[^\p{Ll}]", r"[\PL\d]"),
    *(r"\d", r"\D", r"\w", r"\W", r"\s", r"\S", r"\b", r"\B", r"\A", r"\z", r"\n", r"\."),
    *(r"\pL", r"\P{Lu}", r"\p{Greek}", r"\p{^Greek}", r"\x41", r"\x{3b1}", r"\07", r"\Qa.\E"),
]
REPEATS = ["*", "+", "?", "*?", "+?", "??", "{2}", "{0,2}", "{1,}", "{0}", "{3}?"]
OPENINGS = ["(", "(?:", "(?i:", "(?s:", "(?m:", "(?U:", "(?-i:", "(?im-s:"]
BROKEN = ["(", ")", "[", "]", "*", "{2,1}", "\\", "(?=", "(?i", r"\p{X}", "[b-a]", "[[:x:]]", r"\1"]

WELL_FORMED = st.recursive(
    st.sampled_from(PIECES),
    lambda inner: st.one_of(
        st.tuples(st.sampled_from(OPENINGS), inner, st.just(")")).map("".join),
        st.tuples(st.just("(?:"), inner, st.just(")"), st.sampled_from(REPEATS)).map("".join),
        st.lists(inner, min_size=1, max_size=4).map("".join),
        st.lists(inner, min_size=2, max_size=3).map("|".join),
        st.tuples(st.sampled_from(["(?i)", "(?m)", "(?s)"]), inner).map("".join),
    ),
    max_leaves=12,
)
SOUP = st.lists(st.sampled_from(PIECES + REPEATS + OPENINGS + BROKEN), max_size=8).map("".join)
TEXTS = st.lists(
    st.text(alphabet=st.sampled_from("abkKsSſ\u212aαΑΣσςßẞ019_ .-\nA\ufffd\x07"), max_size=8),
    min_size=1,
    max_size=6,
)


@given(WELL_FORMED | SOUP, TEXTS)
def test_matching_agrees_with_re2(expression: str, texts: list[str]) -> None:
    options = re2.Options()
    options.log_errors = False

    try:
        theirs = re2.compile(expression, options)
    except re2.error:
        with pytest.raises(InvalidExpression):
            compile_expression(expression)
        return
    ours = compile_expression(expression)

    for text in ["", *texts]:
        if r"\B" in expression and not text.isascii():
            # RE2 finds no word boundary between two bytes of one character; Go does not look there.
            continue
        assert ours.search(text) == (theirs.search(text) is not None), (expression, text)


@pytest.mark.slow
def test_categories_match_re2_at_every_code_point() -> None:
    expected = [("", *CATEGORIES)[owner] for owner in owners(CATEGORIES, re2)]

    assert [category(code) for code in range(CODE_POINTS)] == expected


@pytest.mark.slow
def test_scripts_match_re2_at_every_code_point() -> None:
    expected = [("", *SCRIPTS)[owner] for owner in owners(SCRIPTS, re2)]

    assert [script(code) for code in range(CODE_POINTS)] == expected


@pytest.mark.slow
def test_orbits_match_re2() -> None:
    expected = {code: tuple(group) for group in orbits(re2) for code in group}

    assert {c: orbit(c) for c in range(CODE_POINTS) if len(orbit(c)) > 1} == expected
