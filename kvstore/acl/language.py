"""A parser for access control rules written in HCL or JSON.

The parser reads two versions of Consul's ACL rule language: the syntax of Consul 1.4 and later, and
the legacy syntax of earlier versions. In the legacy syntax, the quoted name in a rule is always a
prefix: `key "web/"` covers every key that begins with `web/`. `parse_rules` limits the size and
depth of its input. Every `RulesError` includes a line number.

Unlike Consul, this parser rejects unknown rule types and fields. Consul ignores them, so a misspelt
rule in Consul can silently grant too much or too little access. Where rules conflict, `Policy`'s
precedence applies also to a level with capitals, which Consul ranks lowest, and to a repeated rule
without a label, of which Consul keeps the last.

Source: Consul acl/policy.go (parseCurrent, parseLegacy), and the same file in Consul 0.4.
"""

from __future__ import annotations

from typing import Any, Final

from kvstore.acl.hcl import Item, Reader, Value
from kvstore.acl.rules import LABELLED, RULES_MAX, UNLABELLED, Level, Rule
from kvstore.errors import RulesError

#: Maximum length of the input in characters, and maximum nesting depth of objects.
TEXT_LENGTH_MAX: Final = 1 << 20
DEPTH_MAX: Final = 8

#: The resources that had rules before Consul 1.4.
_LEGACY: Final = frozenset(
    {"key", "service", "session", "event", "node", "agent", "query", "operator", "keyring"}
)
_CURRENT: Final = frozenset(LABELLED) | frozenset(UNLABELLED)
_LEVELS: Final = {level.name.lower(): level for level in Level}
#: Consul's decoder reads JSON's `null` as an empty string.
_EMPTY: Final = ("", None)


def parse_rules(text: str, *, legacy: bool = False) -> tuple[Rule, ...]:
    r"""Parse access control rules in Consul's syntax, and return them in document order.

    Keywords and levels may have any letter case. An empty level for `intentions`, or for a resource
    without labels such as `operator`, means that none is set.

    Args:
        text: The rules, in at most `TEXT_LENGTH_MAX` characters. The text is parsed as JSON if its
            first token is `{`, and as HCL otherwise. Lines end with LF, CRLF or CR, and a
            byte-order mark is ignored.
        legacy: Whether to use the syntax from before Consul 1.4. In that syntax, `key "web/"` is a
            prefix rule, and if several rules have the same resource type and prefix, only the last
            one applies.

    Raises:
        RulesError: The text is neither HCL nor JSON, exceeds a limit, or contains an invalid rule.

    >>> [str(rule) for rule in parse_rules('key_prefix "web/" { policy = "read" }')]
    ['key_prefix "web/" { policy = "read" }']
    >>> parse_rules('key "web/" { policy = "read" }', legacy=True)[0].prefix
    True
    """
    if len(text) > TEXT_LENGTH_MAX:
        raise RulesError(
            f"the document has {len(text)} characters; the limit is {TEXT_LENGTH_MAX}", 1, 1
        )
    reader = Reader(text, DEPTH_MAX, universal=True)
    rules = _rules(reader, reader.document(), legacy=legacy)
    if legacy:
        # Keep only the last rule for each label, at the list position of the label's first rule.
        rules = list({(rule.resource, rule.label): rule for rule in rules}.values())
    return tuple(rules)


def read_items(
    text: str, depth_max: int = DEPTH_MAX, *, universal: bool = False
) -> tuple[Item, ...]:
    """Parse a document into names and values, without interpreting them as rules.

    Use this function for HCL or JSON documents that `parse_rules` does not accept, such as policies
    with other rule types. See `Reader` for `universal`.

    Raises:
        RulesError: The text cannot be parsed, or is nested deeper than `depth_max`.

    >>> read_items('operator = "read"')
    (Item(name='operator', value='read', offset=0),)
    """
    return Reader(text, depth_max, universal=universal).document()


def fields(value: Value) -> tuple[Item, ...] | None:
    """Return the items (name-value pairs) of a parsed HCL or JSON object.

    For a list of objects, return the items of all the objects. For any other value, return None.

    >>> [item.name for item in fields(read_items('a = [{ b = 1 }, { c = 2 }]')[0].value)]
    ['b', 'c']
    """
    if isinstance(value, tuple):
        return value
    if not isinstance(value, list) or not all(isinstance(each, tuple) for each in value):
        return None
    return tuple(item for each in value if isinstance(each, tuple) for item in each)


def _rules(reader: Reader, items: tuple[Item, ...], *, legacy: bool) -> list[Rule]:
    """Convert the top-level items of a parsed document to access control rules."""
    known = _LEGACY if legacy else _CURRENT
    rules: list[Rule] = []
    unset: dict[str, int] = {}  # An empty level removes its resource's rules before this position.
    for item in items:
        resource = item.name.lower()
        prefix = resource.endswith("_prefix") and not legacy
        if prefix:
            resource = resource.removesuffix("_prefix")
        if resource not in known or (prefix and resource in UNLABELLED):
            raise reader.error(f"unknown rule type {item.name!r}", item.offset)
        if resource in UNLABELLED and item.value in _EMPTY:
            unset[resource] = len(rules)
        elif resource in UNLABELLED:
            rules.append(_rule(reader, item, resource, level=_level(reader, item)))
        else:
            rules += [
                _labelled(reader, resource, label, prefix=prefix or legacy)
                for label in _object(reader, item)
            ]
        if len(rules) > RULES_MAX:
            raise reader.error(f"the document has more than {RULES_MAX} rules", item.offset)
    return [rule for at, rule in enumerate(rules) if at >= unset.get(rule.resource, 0)]


def _labelled(reader: Reader, resource: str, label: Item, *, prefix: bool) -> Rule:
    """Build the `Rule` for one labelled block, such as `key "web/" { policy = "read" }`."""
    levels: dict[str, Level | None] = {}
    for item in _object(reader, label):
        name = item.name.lower()
        if name != "policy" and (name, resource) != ("intentions", "service"):
            raise reader.error(
                f"unknown field {item.name!r} in a rule of type {resource}", item.offset
            )
        if name in levels:
            raise reader.error(f"the field {name} is given twice", item.offset)
        is_unset = name == "intentions" and item.value in _EMPTY
        levels[name] = None if is_unset else _level(reader, item)
    if (level := levels.get("policy")) is None:
        raise reader.error(f"the rule for {label.name!r} has no policy field", label.offset)
    return _rule(reader, label, resource, label.name, level, prefix, levels.get("intentions"))


def _rule(reader: Reader, item: Item, *arguments: Any, **named: Any) -> Rule:
    """Build a `Rule`, and report an invalid one at the position of `item`."""
    try:
        return Rule(*arguments, **named)
    except ValueError as error:
        raise reader.error(str(error), item.offset) from error


def _object(reader: Reader, item: Item) -> tuple[Item, ...]:
    items = fields(item.value)
    if items is None:
        raise reader.error(f"{item.name!r} must be an object", item.offset)
    return items


def _level(reader: Reader, item: Item) -> Level:
    level = _LEVELS.get(item.value.lower()) if isinstance(item.value, str) else None
    if level is None:
        raise reader.error(f"{item.name} must be one of {', '.join(_LEVELS)}", item.offset)
    return level
