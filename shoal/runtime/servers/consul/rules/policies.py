"""Parses Consul's ACL rules.

Like Consul, this parser ignores rules for unknown resource types. The ACL parser in `kvstore` is
stricter, and rejects such rules. Keywords such as `key_prefix` and `policy` are case-insensitive.
Access levels such as "read" are also case-insensitive, unless `read_rules` is called with
`capitals=False`. Labels, such as key prefixes and service names, keep their case.

Source: Consul acl/policy.go, acl/policy_authorizer.go.
"""

from __future__ import annotations

import re
from typing import Final

from kvstore.acl.hcl import Item
from kvstore.acl.language import fields, read_items
from kvstore.acl.rules import LABELLED, UNLABELLED, Level, Rule
from kvstore.errors import RulesError


class BadRules(ValueError):
    """ACL rules cannot be parsed.

    The error message follows Consul's wording for invalid rules. Most syntax errors have Shoal's
    own wording.
    """


class GrantsNothing(BadRules):
    """An invalid ACL rule that is rejected in a new policy, but tolerated in a stored policy.

    The rule has a plain value instead of an HCL block, as in `agent = "read"`, has an invalid
    `intentions` level, or is misread because of a CR or a byte-order mark. Policies that Shoal has
    already stored must keep their meaning.
    """


_LEVELS: Final = {level.name.lower(): level for level in Level}

#: Maps each ACL resource to the Go type of its rules in Consul's source code, and to the Go field
#: that holds a rule's label. Error messages show both names.
_GO: Final = {
    "agent": ("AgentRule", "Node"),
    "event": ("EventRule", "Event"),
    "key": ("KeyRule", "Prefix"),
    "node": ("NodeRule", "Name"),
    "query": ("PreparedQueryRule", "Prefix"),
    "service": ("ServiceRule", "Name"),
    "session": ("SessionRule", "Node"),
}


#: The separator between a resource's name and its value.
_BEFORE_VALUE: Final = re.compile(r"[^=]*=\s*(?:\[\s*)?")


def read_rules(
    text: str, *, legacy: bool = False, capitals: bool = True, is_new: bool = False
) -> tuple[Rule, ...]:
    """Parse ACL rules.

    Args:
        text: HCL or JSON.
        legacy: Whether to use the rules of Consul before 1.4, in which every label is a prefix. For
            example, `key "a"` then applies to all keys that begin with "a".
        capitals: Whether to accept access levels with capital letters, such as "READ". A stored
            entry of version 1 that has one must be rejected again.
        is_new: Whether to apply the checks of `GrantsNothing`, which a stored policy may fail.

    Raises:
        BadRules: `text` is neither HCL nor JSON, or a rule has an invalid level.
        GrantsNothing: `is_new` is true, and a rule fails one of those checks.

    >>> [str(rule) for rule in read_rules('key "a" { policy = "read" } fish "b" { }')]
    ['key "a" { policy = "read" }']
    >>> [str(rule) for rule in read_rules('Key_Prefix "A" { Policy = "READ" }')]
    ['key_prefix "A" { policy = "read" }']
    """
    if is_new:
        _check_characters(text)
    try:
        items = read_items(text)
    except RulesError as error:
        raise BadRules(f"Failed to parse ACL rules: {_reworded(text, error)}") from None
    rules: list[Rule] = []
    for item in items:
        name = item.name.lower()
        resource = name.removesuffix("_prefix")
        labels = fields(item.value)
        if name in UNLABELLED:
            level = _level(item.value, capitals=capitals)
            if level not in (Level.DENY, Level.READ, Level.WRITE):
                raise BadRules(f'Invalid {name} policy: "{item.value}"')
            rules.append(Rule(name, level=level))
        elif resource in LABELLED and labels is None:
            if is_new and not (legacy and resource != name):
                raise GrantsNothing(f"Failed to parse ACL rules: {_no_block(text, item)}")
        elif resource in LABELLED and labels is not None:
            is_prefix = legacy or resource != name
            if is_new and resource == "service":
                _check_intentions(name, labels)
            rules += [
                _labelled(name, resource, label, is_prefix, capitals=capitals) for label in labels
            ]
    return tuple(rules)


def _check_characters(text: str) -> None:
    """Reject a text that servers would not parse as an editor shows it."""
    if _items_or_none(text, universal=True) == _items_or_none(text, universal=False):
        return
    if "\ufeff" in text:
        problem = "the text has a byte-order mark (U+FEFF): save it without one"
    else:
        problem = "a comment ends with CR, which hides the text after it: end lines with LF or CRLF"
    raise GrantsNothing(f"Failed to parse ACL rules: {problem}")


def _items_or_none(text: str, *, universal: bool) -> tuple[Item, ...] | None:
    try:
        return read_items(text, universal=universal)
    except RulesError:
        return None


def _check_intentions(form: str, labels: tuple[Item, ...]) -> None:
    """Reject a service rule that sets `intentions` to a value other than deny, read or write."""
    for label in labels:
        given = {item.name.lower(): item.value for item in fields(label.value) or ()}
        word, level = given.get("intentions", ""), _level(given.get("intentions"), capitals=True)
        if word and level not in (Level.DENY, Level.READ, Level.WRITE):
            rule = f'Name:"{label.name}", Policy:"{given.get("policy", "")}", Intentions:"{word}"'
            rule = f"acl.ServiceRule{{{rule}, EnterpriseRule:acl.EnterpriseRule{{}}}}"
            raise GrantsNothing(f"Invalid {form} intentions policy: &{rule}")


def _no_block(text: str, item: Item) -> str:
    """Return Consul's error message for an ACL resource whose value is not an HCL block."""
    place = "-"
    if not text.lstrip().startswith("{"):
        found = _BEFORE_VALUE.match(text, item.offset)
        before = text[: item.offset if found is None else found.end()]
        place = f"{before.count(chr(10)) + 1}:{len(before) - before.rfind(chr(10))}"
    if isinstance(item.value, list):
        at = next(at for at, each in enumerate(item.value) if not isinstance(each, tuple))
        fault = f"root.{item.name}[{at}]: not an object type for struct (*ast.LiteralType)"
    else:
        fault = "unknown slice type: *ast.LiteralType"
    return f"At {place}: {fault}"


def _reworded(text: str, error: RulesError) -> str:
    """Return the message of `error`, or Consul's message if `text` has more "{" than "}"."""
    lines = text.split("\n")
    if text.count("{") > text.count("}"):
        place = f"{len(lines)}:{len(lines[-1]) + 2}"
        return f"At {place}: object expected closing RBRACE got: EOF"
    return str(error)


def _level(word: object, *, capitals: bool) -> Level | None:
    if not isinstance(word, str):
        return None
    return _LEVELS.get(word.lower() if capitals else word)


def _labelled(form: str, resource: str, label: Item, is_prefix: bool, *, capitals: bool) -> Rule:
    given = {item.name.lower(): item.value for item in fields(label.value) or ()}
    word = given.get("policy", "")
    level = _level(word, capitals=capitals)
    if level is None or (level is Level.LIST and resource != "key"):
        kind, field = _GO.get(resource, ("Rule", "Name"))
        rest = ' Intentions:"",' if resource == "service" else ""
        rule = (
            f'{field}:"{label.name}", Policy:"{word}",{rest} EnterpriseRule:acl.EnterpriseRule{{}}'
        )
        raise BadRules(f"Invalid {form} policy: &acl.{kind}{{{rule}}}")
    return Rule(resource, label.name, level, is_prefix)


def translate(text: str) -> str:
    r"""Translate legacy rules (before Consul 1.4) into the current syntax.

    >>> translate('key "a" { policy = "read" }')
    'key_prefix "a" {\n  policy = "read"\n}'
    """
    _check_characters(text)
    blocks = []
    for rule in read_rules(text, legacy=True):
        word = rule.level.name.lower()
        if rule.resource in UNLABELLED:
            blocks.append(f'{rule.resource} = "{word}"')
        else:
            blocks.append(f'{rule.form} "{rule.label}" {{\n  policy = "{word}"\n}}')
    return "\n\n".join(blocks)


def identity_rules(service: str = "", node: str = "") -> tuple[Rule, ...]:
    """Return the ACL rules that a Consul service identity or node identity implies."""
    read, write = Level.READ, Level.WRITE
    if service:
        own = (Rule("service", name, write) for name in (service, f"{service}-sidecar-proxy"))
        return (
            *own,
            Rule("service", "", read, prefix=True),
            Rule("node", "", read, prefix=True),
        )
    return Rule("node", node, write), Rule("service", "", read, prefix=True)
