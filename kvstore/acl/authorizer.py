"""The combined permissions of a set of policies, compiled for fast decisions.

A label is a resource's name, such as the key `web/port`. A rule matches either one exact label, or
all labels that begin with a prefix.

This module defines the precedence of rules. A matching exact rule overrides all prefix rules. Among
prefix rules, the rule with the longest matching prefix applies, regardless of the access level that
it grants. Among rules for the same exact label or for the same prefix, the precedence from highest
to lowest is deny, write, list, read. The order of policies and rules does not affect a decision.
Tokens and their expiry are handled in access.py.

Rules are stored in dicts by label, and the distinct lengths of all rule prefixes are kept in
descending order. To find the longest matching prefix rule, the authorizer looks up the label
truncated to each of those lengths, instead of walking a tree.

Source: Consul acl/policy_authorizer.go, acl/policy_merger.go, acl/static_authorizer.go.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from enum import Enum
from operator import itemgetter
from typing import Final, TypeAlias

from attrs import frozen

from kvstore.acl.rules import LABELLED, UNLABELLED, Level, Policy, Rule, describe_rule
from kvstore.keys import prefix_end

_DENY, _READ, _WRITE = Level.DENY, Level.READ, Level.WRITE
_LEVELS: Final = tuple(Level)
#: Maximum number of keys whose access level an authorizer caches, and maximum length of a cached
#: key. A full cache is cleared. Clients choose the keys, so these limits bound memory use to about
#: a megabyte.
_MEMO_SIZE: Final = 4096
_MEMO_LENGTH: Final = 128

#: The resource types for which access can be checked: every type of the rule language, and
#: `intention` (Consul's rules for connections between services), which `service` rules control.
RESOURCES: Final = frozenset((*LABELLED, *UNLABELLED, "intention"))


class Cause(Enum):
    """The reason why a permission was granted or denied."""

    RULE = "a rule"
    DEFAULT = "the default, as no rule covers it"
    MANAGEMENT = "the token's type, which is granted everything"
    ACL_OFF = "access control being switched off"
    TOKEN_UNKNOWN = "there being no such token"  # noqa: S105 (no secret, an explanation)
    TOKEN_EXPIRED = "the token having expired"  # noqa: S105
    NOT_ASKED = "the operation, which needs no right"


@frozen
class Decision:
    """An access decision and its reason. A `Decision` is truthy only if access is granted.

    Attributes:
        allowed: Whether the permission is granted.
        resource: The kind of resource, such as `key`.
        label: The resource's name, such as a key or a node's name; for a range, the first key.
        needed: The requested access level.
        cause: The basis of the decision, such as a rule or the default policy.
        rule: The rule that applied, or None.
        policy: The name of the policy that contains `rule`, or None if no rule applied. If the rule
            is one of a token's own rules instead of part of a policy, `policy` is the token's
            accessor ID.
    """

    allowed: bool
    resource: str
    label: str
    needed: Level
    cause: Cause
    rule: Rule | None = None
    policy: str | None = None

    def __bool__(self) -> bool:
        return self.allowed

    def __str__(self) -> str:
        """Describe the decision in a sentence that is identical on every Python version."""
        verb = "granted" if self.allowed else "denied"
        what = f"{self.resource} {self.needed.name.lower()}"
        if self.label:
            what += f" on {self.label!a}"
        if self.rule is not None:
            return f"{what} is {verb} by {describe_rule(self.rule)} of {self.policy!a}"
        return f"{what} is {verb} by {self.cause.value}"


# Extracts the label of a (label, grant) pair, or the start of a range.
_first: Final = itemgetter(0)

#: A merged rule: its level, the rule and the name of its policy.
_Grant: TypeAlias = tuple[int, Rule, str]


def _rank(level: int) -> int:
    """Return an access level's precedence among ACL rules for the same name or prefix.

    A greater result means a higher precedence. The ascending order is read, list, write, deny.
    """
    return level or len(_LEVELS)


class _Table:
    """The merged access rules for one resource type, such as `key`, indexed by resource name."""

    __slots__ = ("_exact", "_lengths", "_prefixes", "_weak", "_weak_grants")

    def __init__(self, exact: dict[str, _Grant], prefixes: dict[str, _Grant]) -> None:
        self._exact = exact
        self._prefixes = prefixes
        self._lengths = tuple(sorted({len(label) for label in prefixes}, reverse=True))
        both = [*exact.items(), *prefixes.items()]
        # For each level, the sorted labels whose rules grant less than that level. A binary search
        # then finds whether a range contains such a label.
        weak = [sorted((i for i in both if i[1][0] < level), key=_first) for level in _LEVELS]
        self._weak = [[label for label, _ in items] for items in weak]
        self._weak_grants = [[grant for _, grant in items] for items in weak]

    def find(self, label: str) -> _Grant | None:
        """Return the rule that applies to the resource name `label`, or None if no rule matches.

        An exact match takes precedence. Otherwise, the rule with the longest matching prefix
        applies.
        """
        found = self._exact.get(label)
        if found is None:
            prefixes, size = self._prefixes, len(label)
            for length in self._lengths:
                if length <= size:
                    found = prefixes.get(label[:length])
                    if found is not None:
                        return found
        return found

    def find_range(self, start: str, end: str | None, level: int) -> _Grant | None:
        """Return the ACL rule that grants or denies access to the range of labels [`start`, `end`).

        A label is the name of a resource, such as a key. `end` is exclusive, and None means no
        upper bound.

        If a rule applies to part of the range and grants a lower access level than `level`, return
        that rule. Otherwise, return the longest prefix rule that covers the whole range, or None.
        """
        size = len(start)
        covering = None
        for length in self._lengths:
            found = self._prefixes.get(start[:length]) if length <= size else None
            if found is None:
                continue
            above = prefix_end(start[:length])
            if above is None or (end is not None and end <= above):
                covering = found
                break
            if found[0] < level:
                return found
        weak = self._weak[level]
        at = bisect_left(weak, start)
        if at < len(weak) and (end is None or weak[at] < end):
            # If both a prefix rule and an exact rule have this label, either may be returned.
            return self._weak_grants[level][at]
        return covering

    def reach(self) -> list[tuple[str, str | None]]:
        """Return the ranges of resource names on which some rule grants read access.

        The ranges are sorted and disjoint, and may include names for which a more specific rule
        denies access. Each range is (start, exclusive end), and an end of None means no upper
        bound.
        """
        found: list[tuple[str, str | None]] = []
        readable = [(label, prefix_end(label)) for label in self._granting(self._prefixes)]
        # The range of an exact rule ends at the smallest string that sorts after the label.
        readable += [(label, label + "\0") for label in self._granting(self._exact)]
        for low, high in sorted(readable, key=_first):
            # Two ranges are either disjoint or nested, and an outer range sorts first.
            if not found or (found[-1][1] is not None and found[-1][1] <= low):
                found.append((low, high))
        return found

    def _granting(self, grants: dict[str, _Grant]) -> list[str]:
        return [label for label, grant in grants.items() if grant[0] >= _READ]


class Authorizer:
    """Evaluates a set of policies to decide whether a permission is granted.

    Args:
        policies: The policies, in any order.
        allow: Whether access is granted where no rule applies. This default does not apply to the
            `acl` resource, which requires an explicit rule.
        management: Whether all permissions are granted, regardless of the policies.

    >>> rules = (Rule("key", "a/", Level.READ, prefix=True), Rule("key", "a/b", Level.WRITE))
    >>> authorizer = Authorizer([Policy("web", rules)], allow=False)
    >>> authorizer.allows_key("a/b", Level.WRITE), authorizer.allows_key("a/bc", Level.WRITE)
    (True, False)
    >>> print(authorizer.decide("key", "a/bc", Level.WRITE))
    key write on 'a/bc' is denied by key_prefix "a/" { policy = "read" } of 'web'
    """

    __slots__ = ("_default", "_keys", "_levels", "_reach", "_tables", "management")

    def __init__(
        self, policies: Iterable[Policy], *, allow: bool, management: bool = False
    ) -> None:
        self.management = management
        self._default = _WRITE if allow or management else _DENY
        merged = _merge(() if management else policies)
        names = sorted({resource for resource, _ in merged} | {"key"})
        self._tables = {
            name: _Table(merged.get((name, False), {}), merged.get((name, True), {}))
            for name in names
        }
        self._keys = self._tables["key"]
        self._levels: dict[str, int] = {}
        self._reach: list[tuple[str, str | None]] | None = None

    def allows_key(self, key: str, level: int) -> bool:
        """Return whether the access level `level`, or a higher level, is granted on a key.

        This method is faster than `decide`, but does not report the reason.
        """
        granted = self._levels.get(key)
        if granted is None:
            found = self._keys.find(key)
            granted = self._default if found is None else found[0]
            if len(key) <= _MEMO_LENGTH:
                if len(self._levels) >= _MEMO_SIZE:
                    self._levels.clear()
                self._levels[key] = granted
        return granted >= level

    def reach(self, start: str, end: str | None) -> list[tuple[str, str | None]]:
        """Return the sorted subranges of [`start`, `end`) in which the policies may allow reads.

        An end of None means no upper bound.

        The subranges contain every readable key of the range, but may also contain unreadable keys.
        A range read therefore needs to scan only the subranges. If access is granted by default,
        the only subrange is the whole range.

        Complexity: O(rules log rules) the first time, then O(subranges + log rules).
        """
        if self._default >= _READ:
            return [(start, end)]
        if self._reach is None:
            self._reach = self._keys.reach()
        found = []
        first = max(0, bisect_right(self._reach, start, key=_first) - 1)
        for place in range(first, len(self._reach)):
            low, high = self._reach[place]
            if end is not None and low >= end:
                break
            part = max(low, start), end if high is None or (end and end < high) else high
            if part[1] is None or part[0] < part[1]:
                found.append(part)
        return found

    def allows_range(self, start: str, end: str | None, level: int) -> bool:
        """Return whether the access level `level` is granted on the key range [`start`, `end`).

        An `end` of None means no upper bound. This method makes the same decision as
        `decide_range`, but does not report the reason.
        """
        found = self._keys.find_range(start, end, level)
        return (self._default if found is None else found[0]) >= level

    def filter_keys(self, keys: Iterable[str], level: int = _READ) -> list[str]:
        """Return the keys on which the access level `level` is granted, in their original order."""
        allows = self.allows_key
        return [key for key in keys if allows(key, level)]

    def decide(self, resource: str, label: str, level: Level) -> Decision:
        """Return a `Decision` on whether the access level `level` is granted on one resource.

        Args:
            resource: The resource type, such as `key`; one of `RESOURCES`.
            label: The resource's name; empty for resource types without names, such as `operator`.
            level: The requested access level: `READ`, `LIST` or `WRITE`.

        Raises:
            ValueError: `resource` is not one of `RESOURCES`.
        """
        if resource not in RESOURCES:
            raise ValueError(f"unknown ACL resource type {resource!r}")
        found = self._find(resource, label)
        if found is None and resource in {"mesh", "peering"}:
            found = self._find("operator", label)
        return self._decision(found, resource, label, level)

    def decide_range(self, start: str, end: str | None, level: Level) -> Decision:
        """Return a `Decision` on whether the access level `level` is granted on a whole key range.

        Among the prefix rules that cover the whole range, the rule with the longest prefix must
        grant the level. If no prefix rule covers the whole range, the default policy must grant the
        level. In addition, access is denied if a lower level is granted by a rule for a key in the
        range, or by a prefix rule that covers only part of the range. Such a rule applies even if
        no matching key exists in the store. Rules for single keys can deny access to a range, but
        can never grant access to a range.

        Source: Consul acl/policy_authorizer.go KeyWritePrefix.
        """
        return self._decision(self._keys.find_range(start, end, level), "key", start, level)

    def decide_prefix(self, prefix: str, level: Level) -> Decision:
        """Decide whether `level` is granted on all keys that begin with `prefix`.

        See `decide_range` for the rules.
        """
        return self.decide_range(prefix, prefix_end(prefix), level)

    def _find(self, resource: str, label: str) -> _Grant | None:
        table = self._tables.get(resource)
        return None if table is None else table.find(label)

    def _decision(self, found: _Grant | None, resource: str, label: str, level: Level) -> Decision:
        if found is not None:
            granted, rule, policy = found
            return Decision(granted >= level, resource, label, level, Cause.RULE, rule, policy)
        if self.management:
            return Decision(True, resource, label, level, Cause.MANAGEMENT)
        default = _DENY if resource == "acl" else self._default
        return Decision(default >= level, resource, label, level, Cause.DEFAULT)


def _merge(policies: Iterable[Policy]) -> dict[tuple[str, bool], dict[str, _Grant]]:
    """Merge the policies' rules, keeping the rule with the highest precedence for each label.

    Each key of the result is a pair `(resource_type, is_prefix)`. Each value is a dict that maps a
    label, which is a resource name or a prefix, to the rule that is kept.
    """
    merged: dict[tuple[str, bool], dict[str, _Grant]] = {}

    def add(resource: str, level: Level, rule: Rule, policy: str) -> None:
        grants = merged.setdefault((resource, rule.prefix), {})
        known = grants.get(rule.label)
        # Among equal rules, report the policy whose name sorts first, regardless of policy order.
        if known is None or (-_rank(level), policy) < (-_rank(known[0]), known[2]):
            grants[rule.label] = (level, rule, policy)

    for policy in policies:
        for rule in policy.rules:
            add(rule.resource, rule.level, rule, policy.name)
            if rule.intentions is not None:
                add("intention", rule.intentions, rule, policy.name)
    for form in (False, True):
        intentions = merged.get(("intention", form), {})
        for label, (level, rule, name) in merged.get(("service", form), {}).items():
            # Read or write permission on a service implies only read permission on its intentions.
            if label not in intentions:
                add("intention", _READ if level >= _READ else _DENY, rule, name)
    return merged
