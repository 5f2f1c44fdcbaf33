"""Checks that an application's outputs depend only on its log."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import zip_longest
from operator import methodcaller
from typing import Final, TypeAlias
from warnings import warn

from raft.statemachine.application import AnyApplication
from shoal.testing.determinism.factors import CAUSES, PROCESS, Factors, variants
from shoal.testing.determinism.processes import Factory, run
from shoal.testing.determinism.replica import NO_EXCEPTION, SNAPSHOTS_DIFFER, Difference

_Replay: TypeAlias = Callable[[Sequence[Factors]], Iterator[Difference | None]]

#: Runs with and without a suspected factor, which rule out a coincidence.
CONFIRMATIONS: Final = 4
_SHOWN_MAX: Final = 200


def check_determinism(
    factory: Callable[[], AnyApplication],
    commands: Iterable[bytes],
    *,
    queries: Iterable[bytes] = (),
) -> None:
    """Check that a `raft.statemachine` application does not depend on its process.

    Fresh processes apply the commands in order, in reverse and in a seeded sample of 200, at each
    supported version. They differ in hash seed, random seed, clock and time zone. Some start from a
    snapshot, and some skip queries. Their results, answers, deadlines and digests must be equal.
    Answers are equal if `==` says so or they have the same contents. Snapshots are compared only if
    no result, answer or digest shows the state.

    The processes share the host, its files and the other environment variables. Each imports the
    factory's module, so fixtures, mocks and Django's test database do not apply.

    >>> import kvstore as kv
    >>> put, get = map(kv.encode_command, [kv.Put("a", b"1"), kv.Get("a")])
    >>> check_determinism(kv.Replica, [put], queries=[get])  # doctest: +SKIP

    Args:
        factory: Returns a new application, with an empty database if it has checkpoints. It is a
            class or function at the top level of a module, or a `functools.partial` of one.
        commands: Commands that reach each branch of `apply`.
        queries: Queries to run between the commands.

    Raises:
        AssertionError: An output differs. The message has the command, both values and the cause.
        RuntimeError: A process raised an exception, exited, or spent a minute on one command. The
            message has its traceback.
        TypeError: The factory cannot be pickled, or a command or query is not bytes.
        ValueError: There are no commands, every query raises, or the state cannot be compared
            without `queries` or a digest.

    Warns:
        RuntimeWarning: No command visibly changed the state.
    """
    __tracebackhide__ = True
    log = _as_list("commands", commands)
    if not log:
        raise ValueError("commands must not be empty")
    start = partial(run, Factory(factory), _as_list("queries", queries))
    name = getattr(factory, "__name__", "the application")
    has_effect = False
    for upgrades in (False, True):
        (recording,) = start(methodcaller("record", log, upgrades), [Factors()])
        problem = recording.problem
        has_effect |= recording.has_effect
        varied = variants(list(recording.snapshots), len(log))
        differences = start(methodcaller("replay", recording), varied)
        for factors, difference in zip(varied, differences, strict=True):
            if difference == SNAPSHOTS_DIFFER:
                problem = problem or difference.what
            elif difference:
                call = methodcaller("replay", recording._replace(final_snapshot=None))
                report = _report(*_find_cause(partial(start, call), factors, difference))
                raise AssertionError(f"{name} is not deterministic: {report}")
        if problem:
            raise ValueError(f"cannot check {name}, because {problem}")
        if not recording.has_upgrades:
            break
    if not has_effect:
        warn(
            f"no command visibly changed the state of {name}: check the commands and queries, and"
            " do any setup in the factory, because fixtures and mocks do not reach other processes",
            RuntimeWarning,
            stacklevel=2,
        )


def _as_list(name: str, values: Iterable[bytes]) -> list[bytes]:
    if isinstance(values, bytes | str):
        raise TypeError(f"{name} must be a list of bytes, not {values!r}")
    items = list(values)
    for item in items:
        if not isinstance(item, bytes):
            raise TypeError(f"{name} must contain bytes, not {item!r}")
    return items


def _find_cause(
    replay: _Replay, factors: Factors, difference: Difference
) -> tuple[Difference, list[str]]:
    """Reset one factor at a time. The causes are those without which the difference disappears."""
    if spontaneous := next(filter(None, replay([Factors()] * CONFIRMATIONS)), None):
        return spontaneous, [PROCESS]
    causes = []
    for name, default in Factors()._asdict().items():
        if (simpler := factors._replace(**{name: default})) != factors:
            if found := next(replay([simpler])):
                factors, difference = simpler, found
            else:
                causes.append(CAUSES[name])
    is_confirmed = causes and all(replay([factors] * CONFIRMATIONS))
    return difference, causes if is_confirmed else [PROCESS]


def _report(difference: Difference, causes: Sequence[str]) -> str:
    what, expected, found = difference
    if expected != NO_EXCEPTION:
        at = next(at for at, (a, b) in enumerate(zip_longest(expected, found)) if a != b)
        expected, found = _excerpt(expected, at), _excerpt(found, at)
    cause = ".\nTogether with: ".join(causes)
    return f"{what}\n  one replica: {expected}\n  another:     {found}\nCause: {cause}."


def _excerpt(text: str, position: int) -> str:
    if position >= _SHOWN_MAX:
        text = f"...{text[position - _SHOWN_MAX // 2 :]}"
    return text if len(text) <= _SHOWN_MAX else f"{text[:_SHOWN_MAX]}..."
