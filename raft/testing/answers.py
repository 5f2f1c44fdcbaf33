"""Compares what the replicas of an application report at each log index."""

from __future__ import annotations

from contextlib import suppress
from copy import deepcopy
from itertools import zip_longest
from math import inf
from typing import Any, NamedTuple
from warnings import warn

#: Maximum length of a value in a message.
_SHOWN_MAX = 200


def digest_of(application: Any) -> object:
    """Return the application's `state_digest()`, or else its `digest`; None without either."""
    digest = getattr(application, "state_digest", None) or getattr(application, "digest", None)
    return digest() if callable(digest) else digest


def ask_for_digest() -> None:
    """Warn about unequal snapshots. The text is constant, so that a test run shows it once."""
    warn(
        "the replicas' snapshots differ at the same log index, so their states may differ: give "
        "the application a method `state_digest()` that returns equal bytes for equal states",
        stacklevel=1,
    )


class Release(NamedTuple):
    """The code that a process runs, and the highest version that it supports."""

    is_new: bool = False
    version: int = 1


_OLD = Release()


class Answers:
    """The first report for each log index, with which all later reports are compared.

    The methods return a description of the difference, or "".

    Attributes:
        restores: By server, the last restore of its running process, as a phrase.
        releases: By server, the release of its running process.
        queries: The distinct queries so far, the latest last.
        first_command: The index of the first command that any replica has executed.
    """

    def __init__(self) -> None:
        self.restores: dict[str, str] = {}
        self.releases: dict[str, Release] = {}
        self.queries: dict[bytes, None] = {}
        self.first_command = inf
        self._first: dict[tuple[int, object], tuple[str, Any, str | None, Release]] = {}
        self._old: Release | None = None

    def differ(self, name: str, index: int, answer: Any) -> str:
        """Compare a command's result. Instances of a class without `__eq__` are not compared."""
        found = self._compare(name, (index, "result"), answer)
        return found and f"entry {index} returned {found}"

    def state_differs(self, name: str, index: int, value: Any, what: str = "digest") -> str:
        found = self._compare(name, (index, what), value)
        state = f"{name}'s application state at index {index}"
        return found and f"{state} differs: its {what} is {found}"

    def query_differs(self, name: str, index: int, query: bytes, answer: Any) -> str:
        """Compare a query's result, which may be any object, if it equals a copy of itself."""
        found = ""
        with suppress(Exception):  # from copying or comparing
            answer = type(answer).__name__ if isinstance(answer, Exception) else answer
            if (kept := deepcopy(answer)) == answer:
                found = self._compare(name, (index, query), kept)
        return found and f"the query {_shown(query)} at index {index} returned {found}"

    def forget_after(self, index: int) -> None:
        """Forget the reports for later indexes, whose entries are lost."""
        self._first = {key: first for key, first in self._first.items() if key[0] <= index}

    def _compare(self, name: str, key: tuple[int, object], value: Any) -> str:
        first, release = self._first.get(key), self.releases.get(name, _OLD)
        if not release.is_new:
            self._old = release
        if first is None:
            self._first[key] = (name, _kept(value), self.restores.get(name), release)
            return ""
        other, expected, restore, other_release = first
        if value is expected or value == expected or _is_incomparable(value, expected):
            return ""
        if repr(value) == repr(expected) and "nan" in repr(value):
            return ""
        restores = dict.fromkeys([(name, self.restores.get(name)), (other, restore)])
        before = " and ".join(f"{server} {what}" for server, what in restores if what)
        cause = (
            f"Before that, {before}: the application is not deterministic, or its snapshot omits "
            "some state, or a restore keeps old state"
            if before
            else "No restore preceded this: the application is not deterministic, or its state "
            "changes outside `apply`"
        )
        new = max(release, other_release)
        if new.is_new and self._old is not None:
            what = key[1] if isinstance(key[1], str) else "result"
            advice = _advice(what, self._old, new)
            cause = (
                f"{cause}. If the releases differ instead: {advice}"
                if release.is_new == other_release.is_new
                else f"The old and the new release differ: {advice}"
                + (f". Before that, {before}" if before else "")
            )
        where = "earlier" if other == name else f"on {other}"
        pairs = enumerate(zip_longest(repr(value), repr(expected)))
        at = next((position for position, (ours, theirs) in pairs if ours != theirs), 0)
        return f"{_shown(value, at)} on {name} but {_shown(expected, at)} {where}. {cause}"


def _advice(what: str, old: Release, new: Release) -> str:
    version = old.version + 1
    keep = f"keep the old {what} while `version < {version}`"
    if new.version >= version:
        return f"the new one must {keep}"
    return (
        f"a changed {what} needs a new version, and the old release already supports version"
        f" {old.version}. Extend `supported_versions` to {version}, and {keep}"
    )


def _shown(value: object, position: int = 0) -> str:
    """Return a part of the value's `repr` that includes `position`."""
    text = repr(value)
    if position >= _SHOWN_MAX:
        text = f"...{text[position - _SHOWN_MAX // 2 :]}"
    return text if len(text) <= _SHOWN_MAX else f"{text[:_SHOWN_MAX]}..."


def _is_incomparable(answer: Any, expected: Any) -> bool:
    """Return whether both results have the same class, whose instances equal only themselves."""
    kind = type(answer)
    return kind is type(expected) and "__eq__" not in {
        name for base in kind.__mro__[:-1] for name in vars(base)
    }


def _kept(answer: Any) -> Any:
    """Copy the built-in containers in a result, which the application may modify later."""
    match answer:
        case dict():
            return {key: _kept(value) for key, value in answer.items()}
        case list():
            return [_kept(item) for item in answer]
        case tuple():
            return tuple(_kept(item) for item in answer)
        case set() | bytearray():
            return answer.copy()
        case _:
            return answer
