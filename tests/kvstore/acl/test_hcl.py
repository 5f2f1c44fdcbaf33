"""The HCL parser: the cases of HashiCorp's own tests, and generated documents."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.acl.hcl import Item, Reader, Value
from kvstore.errors import RulesError


def read(text: str) -> dict[str, object]:
    """Return the values by their names, objects as dicts."""
    return _by_name(Reader(text, 16).document())


def _by_name(items: tuple[Item, ...]) -> dict[str, object]:
    return {item.name: _plain(item.value) for item in items}


def _plain(value: Value) -> object:
    if isinstance(value, list):
        return [_plain(each) for each in value]
    return _by_name(value) if isinstance(value, tuple) else value


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("a = 1, b = 2,", {"a": 1, "b": 2}),
        ('"a" { "b c" = 1 }', {"a": {"b c": 1}}),
        ('a "b" c { d = 1 }', {"a": {"b": {"c": {"d": 1}}}}),
        ('a = [,1,,"b",]', {"a": [1, "b"]}),
        ("a = [[true], [{ b = 1 }, { c = 2 }]]", {"a": [[True], [{"b": 1}, {"c": 2}]]}),
        ("a = [0x1F, 010, -29, 1.5e1, .5, 2.]", {"a": [31, 8, -29, 15, 0.5, 2]}),
        ("# a = 1\n// b = 2\n/* c = 3\n*/ d = 4 # e = 5", {"d": 4}),
        ("map.key-1 = 1 ünit_2 = 2", {"map.key-1": 1, "ünit_2": 2}),
        ("\r\na = 1\r\n", {"a": 1}),
    ],
)  # fmt: skip
def test_a_text_is_a_list_of_names_and_values(text: str, meant: dict[str, object]) -> None:
    assert read(text) == meant


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        (r"bar\"baz\\n \u00e9\x41\101", r'bar"baz\n éAA'),
        ("%{http_code} 100% $5 $(date) {x}", "%{http_code} 100% $5 $(date) {x}"),
        ("${PORT:-80}$${x}", "${PORT:-80}$${x}"),
        (r'${f("a", "\\.")}\\.', r'${f("a", "\\.")}\.'),
        ("${a{b}\n  c} d", "${a{b}\n  c} d"),
    ],
)
def test_interpolations_are_preserved_verbatim(written: str, meant: str) -> None:
    assert read(f'a = "{written}"') == {"a": meant}


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("<<EOF\nbar\nbaz\nEOF\n", "bar\nbaz\n"),
        ("<<-EOF\n    bar\n    baz\n  EOF\n", "  bar\n  baz\n"),
        ("<<-EOF\n  baz\n    bar\n      EOF", "  baz\n    bar\n"),
        ('<<E1\n"${x" \\q E1\n E1 \nE1', '"${x" \\q E1\n E1 \n'),
    ],
)
def test_a_text_may_have_lines_up_to_a_name(text: str, meant: str) -> None:
    assert read(f"a = {text}\nb = 1") == {"a": meant, "b": 1}


@pytest.mark.parametrize(
    "text",
    [
        '{"a": 1, "b": [true, null], "c": {"d": "${x}\\""}}',
        '{"a": 1, # one\n "b": [true, null,], /* more */ "c": {"d": "${x}\\""},}',
    ],
)
def test_json_rules_are_equivalent_and_may_have_comments(text: str) -> None:
    assert read(text) == {"a": 1, "b": [True, None], "c": {"d": '${x}"'}}


@pytest.mark.parametrize(
    ("text", "place", "reason"),
    [
        ("a", (1, 2), "'{' is missing"),
        ("a b = {}", (1, 5), "'{' is missing"),
        ("a 12 {}", (1, 3), "neither '=' nor '{' follows the name"),
        ("a = 10kb", (1, 9), "'{' is missing"),
        ("a = /foo", (1, 5), "neither a text in quotes nor another value"),
        ("a = True", (1, 5), "neither a text in quotes nor another value"),
        ("a = null", (1, 5), "neither a text in quotes nor another value"),
        ("a: 1", (1, 2), "neither '=' nor '{' follows the name"),
        ("a = 08", (1, 5), "08 is not a number"),
        ("a = " + "9" * 5000, (1, 5), "is not a number"),
        ("a = [1 2]", (1, 8), "',' is missing"),
        ("a {\n  b = 1", (2, 8), "'}' is missing"),
        ("a = 1,,", (1, 7), "a name is missing"),
        ("o{{}}", (1, 3), "a name is missing"),
        ('a = "x\ny"', (1, 5), "a string is missing, or does not end in its line"),
        ('a = "${x"', (1, 5), "a string is missing, or does not end in its line"),
        ("a = <<EOF\nx\n", (1, 5), "no line EOF ends the text"),
        ("a = <<E F\nx\nE F\n", (1, 5), "a name and the end of the line must follow '<<'"),
        ("a " * 100, (1, 37), "more than 16 objects within each other"),
        ("a = " + "[" * 20, (1, 21), "more than 16 objects within each other"),
        ('{"a" = 1}', (1, 6), "':' is missing"),
        ('{"a": 1} b = 2', (1, 10), "text after its end"),
    ],
)
def test_invalid_hcl_is_refused_with_its_position(
    text: str, place: tuple[int, int], reason: str
) -> None:
    with pytest.raises(RulesError) as caught:
        read(text)

    assert (caught.value.line, caught.value.column) == place
    assert reason in caught.value.reason


NAMES = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=8)
VALUES = st.recursive(
    st.booleans() | st.integers(-(2**63), 2**63 - 1) | st.floats(-1e9, 1e9) | NAMES,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=12,
)


def write(value: object) -> str:
    """Return a value in HCL; a dollar is written as an escape, as braces after it are special."""
    if isinstance(value, dict):
        return (
            "{" + "\n".join(f"{write(name)} = {write(item)}" for name, item in value.items()) + "}"
        )
    if isinstance(value, list):
        return f"[{', '.join(map(write, value))}]"
    return json.dumps(value).replace("$", "\\u0024")


@pytest.mark.slow
@given(st.dictionaries(NAMES, VALUES, max_size=4))
def test_encoding_and_decoding_round_trip(values: dict[str, object]) -> None:
    inner = write(values)[1:-1]

    assert read(inner) == read(json.dumps(values)) == values


@given(st.text(alphabet='{}[]=:,"$%<\\ \n#/*ab01.-E', max_size=60))
def test_any_text_is_read_or_refused(text: str) -> None:
    try:
        read(text)
    except RulesError as error:
        line = error.line
    else:
        return

    assert 1 <= line <= text.count("\n") + 1
