"""The environment's variables: each simulated process has its own."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, MutableMapping
from typing import Final
from weakref import WeakKeyDictionary

from shoal.testing.sim.loop import HERE, Process

_REAL: Final = os.environ


class Environment(MutableMapping[str, str]):
    """Stands for `os.environ`: a process begins with the test's variables, and changes its own."""

    def __init__(self) -> None:
        self._own: WeakKeyDictionary[Process, dict[str, str]] = WeakKeyDictionary()

    def _here(self) -> MutableMapping[str, str]:
        here = HERE.get()
        if here is None or here.process.is_test:
            return _REAL
        if here.process not in self._own:
            self._own[here.process] = dict(_REAL)
        return self._own[here.process]

    def __getitem__(self, name: str) -> str:
        return self._here()[name]

    def __setitem__(self, name: str, value: str) -> None:
        if not isinstance(value, str):
            raise TypeError(f"str expected, not {type(value).__name__}")
        self._here()[name] = value

    def __delitem__(self, name: str) -> None:
        del self._here()[name]

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._here()))

    def __len__(self) -> int:
        return len(self._here())

    def __repr__(self) -> str:
        return repr(self._here())

    def copy(self) -> dict[str, str]:
        """Return all variables."""
        return dict(self)

    def __or__(self, other: Mapping[str, str]) -> dict[str, str]:
        return {**self, **other}

    def __ror__(self, other: Mapping[str, str]) -> dict[str, str]:
        return {**other, **self}
