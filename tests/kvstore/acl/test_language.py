"""The rule language: current and legacy syntax in HCL and JSON, and error positions."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.acl.hcl import Item
from kvstore.acl.language import DEPTH_MAX, TEXT_LENGTH_MAX, parse_rules, read_items
from kvstore.acl.rules import RULES_MAX, Level, Rule
from kvstore.errors import RulesError

READ, WRITE, DENY, LIST = Level.READ, Level.WRITE, Level.DENY, Level.LIST

DOCUMENT = """
# Rules of a web server.
key_prefix "" { policy = "read" }
key "web/secret" {
  policy = "deny"   // not even that
}
key_prefix "web/" { policy = "list" },
session_prefix "web-" { "policy" = "write" }
/* What follows
   is for services. */
service "web" { policy = "write" intentions = "deny" }
"node" "web-1" { policy = "read", }
operator = "read"
acl = "deny"
"""

RULES = (
    Rule("key", "", READ, prefix=True),
    Rule("key", "web/secret", DENY),
    Rule("key", "web/", LIST, prefix=True),
    Rule("session", "web-", WRITE, prefix=True),
    Rule("service", "web", WRITE, intentions=DENY),
    Rule("node", "web-1", READ),
    Rule("operator", level=READ),
    Rule("acl", level=DENY),
)

JSON = """
{
  "key_prefix": {"": {"policy": "read"}},
  "key": [{"web/secret": {"policy": "deny"}}, {}],
  "key_prefix": {"web/": {"policy": "list"}},
  "session_prefix": {"web-": [{"policy": "write"}]},
  "service": {"web": {"policy": "write", "intentions": "deny"}},
  "node": {"web-1": {"policy": "read"}},
  "operator": "read",
  "acl": "deny"
}
"""


@pytest.mark.parametrize("text", [DOCUMENT, JSON], ids=["HCL", "JSON"])
def test_a_document_holds_its_rules_in_order(text: str) -> None:
    assert parse_rules(text) == RULES


@pytest.mark.parametrize("text", ["", "  \n", "# nothing", "{}", " { } ", "key {}", "key = {}"])
def test_a_document_may_hold_no_rule(text: str) -> None:
    assert parse_rules(text) == ()


@pytest.mark.parametrize(
    "text",
    [
        'key "a" { policy = "read" } key "b" { policy = "write" }',
        'key = { "a" = { policy = "read" }, "b" = { policy = "write" } }',
        'key { "a" { policy = "read" } b { policy = "write" } }',
        'key = [{ "a" { policy = "read" } }, { "b" { policy = "write" } },]',
        '{"key": {"a": {"policy": "read"}, "b": {"policy": "write"}}}',
        '{"key": [{"a": {"policy": "read"}}, {"b": [{"policy": "write"}]}]}',
    ],
)
def test_objects_may_be_written_in_several_ways(text: str) -> None:
    assert parse_rules(text) == (Rule("key", "a", READ), Rule("key", "b", WRITE))


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("a/b", "a/b"),
        (r"\"\\\/", '"\\/'),
        (r"\a\b\f\n\r\t\v", "\a\b\f\n\r\t\v"),
        (r"\u00e4\U0001f41f\x41\101", "ä🐟AA"),
        (r"\ud83d\udc1f", "🐟"),
        ("ä🐟${x}", "ä🐟${x}"),
    ],
)
def test_a_string_may_hold_escapes(written: str, meant: str) -> None:
    assert parse_rules(f'key "{written}" {{ policy = "read" }}') == (Rule("key", meant, READ),)


def test_items_are_read_whatever_rules_they_stand_for() -> None:
    assert read_items('\nroom = "read"') == (Item("room", "read", 1),)


def test_rules_of_one_label_are_all_kept() -> None:
    text = 'key "a" { policy = "read" } key "a" { policy = "deny" }'

    assert parse_rules(text) == (Rule("key", "a", READ), Rule("key", "a", DENY))


@pytest.mark.parametrize(
    ("text", "line", "column", "reason"),
    [
        ('kye "a" { policy = "read" }', 1, 1, "unknown rule type 'kye'"),
        ('\n\n  kye "a" { policy = "read" }', 3, 3, "unknown rule type 'kye'"),
        ('operator_prefix "a" { policy = "read" }', 1, 1, "unknown rule type 'operator_prefix'"),
        ('key "a" { policy = "sudo" }', 1, 11, "policy must be one of deny, read, list, write"),
        ('key "a" { policy = {} }', 1, 11, "policy must be one of deny, read, list, write"),
        ('key "a" { policy = "" }', 1, 11, "policy must be one of deny, read, list, write"),
        ('key "a" { policy = " read" }', 1, 11, "policy must be one of deny, read, list, write"),
        ("operator = 0", 1, 1, "operator must be one of deny, read, list, write"),
        ('\noperator = "List"', 2, 1, "the level list is valid only for keys, not for operator"),
        ('key "a" { policy = "read" Policy = "deny" }', 1, 27, "the field policy is given twice"),
        ('key "a" { polcy = "read" }', 1, 11, "unknown field 'polcy' in a rule of type key"),
        (
            'key "a" { intentions = "read" }',
            1,
            11,
            "unknown field 'intentions' in a rule of type key",
        ),
        ('key "a" { policy = "read" policy = "deny" }', 1, 27, "the field policy is given twice"),
        ('key "a" { }', 1, 5, "the rule for 'a' has no policy field"),
        (
            'node "a" { policy = "list" }',
            1,
            6,
            "the level list is valid only for keys, not for node",
        ),
        ('key "a" "b" { policy = "read" }', 1, 9, "unknown field 'b' in a rule of type key"),
        ('key = "a"', 1, 1, "'key' must be an object"),
        ('key { "a" = "read" }', 1, 7, "'a' must be an object"),
        ('key "a" = { policy = "read" }', 1, 9, "'{' is missing"),
        ('key "a" { policy = "read"', 1, 26, "'}' is missing"),
        ('key "a" { policy = read }', 1, 20, "neither a text in quotes nor another value"),
        ('key "a" { policy = 1 }', 1, 11, "policy must be one of deny, read, list, write"),
        ('key "a" { = "read" }', 1, 11, "a name is missing"),
        ('key "a', 1, 5, "a string is missing, or does not end in its line"),
        ('key "a\n" { policy = "read" }', 1, 5, "a string is missing, or does not end in its line"),
        (r'key "\q" {}', 1, 5, r"the string has no such escape as \q"),
        (r'key "\ud800" {}', 1, 5, r"the string has no such escape as \ud800"),
        (r'key "\U00110000" {}', 1, 5, r"the string has no such escape as \U00110000"),
        (r'key "\u00" {}', 1, 5, r"the string has no such escape as \u"),
        ("key = [{} {}]", 1, 11, "',' is missing"),
        ('key = ["a"]', 1, 1, "'key' must be an object"),
        ("/* no end", 1, 1, "a name is missing"),
        ("}", 1, 1, "a name is missing"),
        ('{"key": {}} x', 1, 13, "text after its end"),
        ('{"key" = {}}', 1, 8, "':' is missing"),
        ("{key: {}}", 1, 2, "a string is missing, or does not end in its line"),
        ('{"key": null}', 1, 2, "'key' must be an object"),
        ('{"key": ' + "[" * 3 + "]" * 3 + "}", 1, 2, "'key' must be an object"),
        ("key " + "{ a " * DEPTH_MAX + "{", 1, 5 + 4 * DEPTH_MAX, "more than 8 objects within"),
        ('{"key": ' + '{"a": ' * DEPTH_MAX, 1, 9 + 6 * (DEPTH_MAX - 1), "more than 8 objects"),
        ("key " + '"a" ' * DEPTH_MAX + "{", 1, 5 + 4 * DEPTH_MAX, "more than 8 objects within"),
        ('key "\udead" { policy = "read" }', 1, 5, "surrogates not allowed"),
        (" " * (TEXT_LENGTH_MAX + 1), 1, 1, "1048577 characters; the limit is 1048576"),
        ('key "a" { policy = "read" }' * (RULES_MAX + 1), 1, 270_001, "more than 10000 rules"),
    ],
)  # fmt: skip
def test_a_refusal_reports_what_is_wrong_and_where(
    text: str, line: int, column: int, reason: str
) -> None:
    with pytest.raises(RulesError) as caught:
        parse_rules(text)

    assert (caught.value.line, caught.value.column) == (line, column)
    assert reason in caught.value.reason
    assert str(caught.value) == f"line {line}, column {column}: {caught.value.reason}"


def test_as_many_objects_as_allowed_are_read() -> None:
    with pytest.raises(RulesError, match="unknown field"):
        parse_rules("key " + "{ a " * (DEPTH_MAX - 1) + "{" + "}" * DEPTH_MAX)


# --- the generation before Consul 1.4


def test_a_legacy_rule_covers_a_prefix() -> None:
    text = 'key "web/" { policy = "write" } service "" { policy = "read" } keyring = "deny"'

    assert parse_rules(text, legacy=True) == (
        Rule("key", "web/", WRITE, prefix=True),
        Rule("service", "", READ, prefix=True),
        Rule("keyring", level=DENY),
    )


def test_of_legacy_rules_for_one_label_the_last_one_holds() -> None:
    text = """
        {"key": {"a": {"policy": "deny"}, "b": {"policy": "read"}, "a": {"policy": "write"}}}
    """

    assert parse_rules(text, legacy=True) == (
        Rule("key", "a", WRITE, prefix=True),
        Rule("key", "b", READ, prefix=True),
    )


@pytest.mark.parametrize("name", ["key_prefix", "acl", "mesh", "peering", "identity"])
def test_newer_rule_types_are_rejected_in_legacy_rules(name: str) -> None:
    with pytest.raises(RulesError, match=f"unknown rule type '{name}'"):
        parse_rules(f'{name} = "read"', legacy=True)


# --- any text


@pytest.mark.slow
@given(st.text() | st.text(alphabet='{}[]=:," \n\\#/*aku_prefix', max_size=60), st.booleans())
def test_any_text_is_read_or_refused(text: str, legacy: bool) -> None:
    try:
        rules = parse_rules(text, legacy=legacy)
    except RulesError as error:
        place = (error.line, error.column)
    else:
        assert all(type(rule) is Rule for rule in rules)
        return

    assert 1 <= place[0] <= text.count("\n") + 1
    assert 1 <= place[1] <= len(text) + 1


LABELS = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)


@given(st.lists(st.builds(Rule, st.just("key"), LABELS, st.sampled_from(Level), st.booleans())))
def test_encoding_and_decoding_round_trip(rules: list[Rule]) -> None:
    assert parse_rules("\n".join(map(str, rules))) == tuple(rules)


@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_line_ends_and_byte_order_marks_change_nothing(mark: str, end: str) -> None:
    def saved(text: str) -> str:
        return mark + text.replace("\n", end)

    for text in DOCUMENT, '{ // why\n"operator": "read"}':
        assert parse_rules(saved(text)) == parse_rules(text)
    assert parse_rules(2 * saved(DOCUMENT)) == 2 * parse_rules(DOCUMENT)
    for text, place in (" fish = 1", (1, 2)), ("# why\n\n fish = 1", (3, 2)):
        with pytest.raises(RulesError) as caught:
            parse_rules(saved(text))
        assert (caught.value.line, caught.value.column) == place


def test_a_label_keeps_a_cr_and_a_byte_order_mark() -> None:
    assert parse_rules('key "\ufeffa\rb" { policy = "deny" }')[0].label == "\ufeffa\rb"


@pytest.mark.parametrize("legacy", [False, True])
@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ('key "A" { policy = "Write" }', 'key "A" { policy = "write" }'),
        ('KEY "A" { POLICY = "LIST" }', 'key "A" { policy = "list" }'),
        ('{"Key": {"A": {"Policy": "Deny"}}}', 'key "A" { policy = "deny" }'),
        ('Operator = "READ"', 'operator = "read"'),
        (
            'service "a" { policy = "read" Intentions = "Write" }',
            'service "a" { policy = "read" intentions = "write" }',
        ),
        ('service "a" { policy = "read" intentions = "" }', 'service "a" { policy = "read" }'),
        ('operator = "" keyring = "read"', 'keyring = "read"'),
        ('{"operator": null}', ""),
        ('operator = "write" keyring = "read" operator = ""', 'keyring = "read"'),
        ('operator = "" operator = "read"', 'operator = "read"'),
    ],
)
def test_capitals_and_empty_levels_are_read_as_by_consul(text, meant, legacy):
    assert parse_rules(text, legacy=legacy) == parse_rules(meant, legacy=legacy)


def test_capitals_are_ignored_in_a_prefix_keyword_but_kept_in_its_label():
    assert parse_rules('Key_Prefix "A" { policy = "read" }') == (Rule("key", "A", READ, True),)
