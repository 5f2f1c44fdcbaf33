"""Rules that are compiled for fast look-ups, and the combination of several such sets.

A policy is compiled once, however many tokens have it. A look-up asks each of a token's policies,
and gives the same rule as if they had been merged.

Rules are stored in dicts by label, and the distinct lengths of all rule prefixes are kept in
descending order. To find the longest matching prefix rule, a table looks up the label truncated to
each of those lengths, instead of walking a tree.

Source: Consul acl/policy_authorizer.go, acl/policy_merger.go.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Final, TypeAlias

from kvstore.acl.rules import Level, Policy, Rule
from kvstore.keys import prefix_end

#: A rule's level, the rule, the name of its policy, and its precedence. Of the rules that match a
#: label, the first with the lowest precedence value applies.
Grant: TypeAlias = tuple[int, Rule, str, tuple[bool, int, int, str]]

_precedence: Final = itemgetter(3)
_READ: Final = Level.READ

#: More tables than this are merged, once their look-ups have cost as much as merging them.
_SEPARATE_MAX: Final = 4
#: Merging one rule costs about as much as this many look-ups in one table.
_MERGE_COST: Final = 2


def _grant(level: int, rule: Rule, policy: str) -> Grant:
    # For one label, deny precedes write, list and read. Among equal rules, the policy whose name
    # sorts first is reported, regardless of the order of the policies.
    return level, rule, policy, (rule.prefix, -len(rule.label), -(level or len(Level)), policy)


class _Table:
    """The rules for one resource type, with one rule for each exact label and for each prefix."""

    __slots__ = ("_sorted", "exact", "lengths", "prefixes")

    def __init__(self, grants: Iterable[Grant]) -> None:
        self.exact: dict[str, Grant] = {}
        self.prefixes: dict[str, Grant] = {}
        for grant in grants:
            rule = grant[1]
            kept = self.prefixes if rule.prefix else self.exact
            if grant[3] < kept.setdefault(rule.label, grant)[3]:
                kept[rule.label] = grant
        self.lengths = sorted(set(map(len, self.prefixes)), reverse=True)
        self._sorted: dict[tuple[int, bool], tuple[list[str], list[Grant]]] = {}

    def grants(self) -> list[Grant]:
        return [*self.exact.values(), *self.prefixes.values()]

    def sorted(self, level: int, *, granting: bool) -> tuple[list[str], list[Grant]]:
        """Return the sorted labels and the rules that grant `level`, or those that do not.

        An exact rule precedes a prefix rule with the same label.
        """
        found = self._sorted.get((level, granting))
        if found is None:
            grants = [grant for grant in self.grants() if (grant[0] >= level) is granting]
            grants.sort(key=lambda grant: grant[1].label)
            found = self._sorted[level, granting] = [grant[1].label for grant in grants], grants
        return found


class CompiledPolicies:
    """The merged rules of some policies, which any number of authorizers can share.

    Attributes:
        tables: The rules by resource type. Those for `intention` are only the explicit ones.
        grants_a_write: Whether any rule has the level `WRITE`.
    """

    __slots__ = ("grants_a_write", "tables")

    def __init__(self, policies: Iterable[Policy]) -> None:
        grants: dict[str, list[Grant]] = {}
        for policy in policies:
            for rule in policy.rules:
                grants.setdefault(rule.resource, []).append(_grant(rule.level, rule, policy.name))
                if rule.intentions is not None:
                    grant = _grant(rule.intentions, rule, policy.name)
                    grants.setdefault("intention", []).append(grant)
        self.tables = {resource: _Table(each) for resource, each in grants.items()}
        self.grants_a_write = any(
            grant[0] == Level.WRITE for table in self.tables.values() for grant in table.grants()
        )


class CombinedRules:
    """The rules of several `CompiledPolicies` for one resource type, such as `key`.

    Creating it takes one step for each of the `parts`, whatever their size.
    """

    __slots__ = ("_credit", "_tables")

    def __init__(self, parts: Sequence[CompiledPolicies], resource: str) -> None:
        self._tables = [part.tables[resource] for part in parts if resource in part.tables]
        self._credit: int | None = None  # the look-ups in one table that remain before a merge

    def _use(self) -> list[_Table]:
        """Return the tables for one look-up."""
        tables = self._tables
        if len(tables) > _SEPARATE_MAX:
            if (credit := self._credit) is None:
                credit = _MERGE_COST * sum(len(it.exact) + len(it.prefixes) for it in tables)
            self._credit = credit - len(tables)
            if credit < 0:
                tables = self._tables = [_Table(each for it in tables for each in it.grants())]
        return tables

    def find(self, label: str) -> Grant | None:
        """Return the rule that applies to the resource name `label`, or None if no rule matches.

        An exact match takes precedence. Otherwise, the rule with the longest matching prefix
        applies.
        """
        best, size = None, len(label)
        for table in self._use():
            found = table.exact.get(label)
            if found is None:
                prefixes = table.prefixes
                for length in table.lengths:
                    if length <= size and (found := prefixes.get(label[:length])) is not None:
                        break
            if found is not None and (best is None or found[3] < best[3]):
                best = found
        return best

    def find_range(self, start: str, end: str | None, level: int) -> Grant | None:
        """Return the rule that grants or denies access to the range of labels [`start`, `end`).

        If a rule applies to part of the range and grants a lower access level than `level`, return
        that rule. Otherwise, return the longest prefix rule that covers the whole range, or None.
        """
        tables, covering = self._use(), None
        for found in _prefix_rules(tables, start):
            above = prefix_end(found[1].label)
            if above is None or (end is not None and end <= above):
                covering = found
                break
            if found[0] < level:
                return found
        first, first_place = None, None
        for table in tables:
            labels, grants = table.sorted(level, granting=False)
            for at in range(bisect_left(labels, start), len(labels)):
                label, is_prefix = place = labels[at], grants[at][1].prefix
                if (end is not None and label >= end) or (first_place and place >= first_place):
                    break
                # Another policy may grant a higher level for the same label.
                merged = _rule_at(tables, label, is_prefix=is_prefix)
                if merged is not None and merged[0] < level:
                    first, first_place = merged, place
                    break
        return first or covering

    def run_from(self, label: str, default: int) -> tuple[bool, str | None]:
        """Return whether `label` is readable, and an exclusive end up to which that stays so.

        An end of None means no upper bound. `default` is the level where no rule applies.
        """
        tables = self._use()
        matching = _prefix_rules(tables, label)
        if (exact := _rule_at(tables, label, is_prefix=False)) is not None:
            matching.insert(0, exact)
        is_readable = (matching[0][0] if matching else default) >= _READ
        # Where a matching rule ends, the next shorter one applies, and at last the default.
        end, outermost = None, None
        for grant in (*matching, None):
            if ((default if grant is None else grant[0]) >= _READ) is not is_readable:
                assert outermost is not None
                rule = outermost[1]
                end = prefix_end(rule.label) if rule.prefix else label + "\0"
                break
            outermost = grant
        for table in tables:
            opposite = table.sorted(_READ, granting=not is_readable)[0]
            at = bisect_right(opposite, label)
            if at < len(opposite) and (end is None or opposite[at] < end):
                end = opposite[at]
        return is_readable, end


def _rule_at(tables: list[_Table], label: str, *, is_prefix: bool) -> Grant | None:
    """Return the rule that applies among the exact or the prefix rules with this very label."""
    best = None
    for table in tables:
        found = (table.prefixes if is_prefix else table.exact).get(label)
        if found is not None and (best is None or found[3] < best[3]):
            best = found
    return best


def _prefix_rules(tables: list[_Table], label: str) -> list[Grant]:
    """Return the rule that applies for each prefix of `label` that has one, longest first."""
    best: dict[int, Grant] = {}
    size = len(label)
    for table in tables:
        prefixes = table.prefixes
        for length in table.lengths:
            found = prefixes.get(label[:length]) if length <= size else None
            if found is not None and found[3] < best.setdefault(length, found)[3]:
                best[length] = found
    return sorted(best.values(), key=_precedence) if len(best) > 1 else [*best.values()]
