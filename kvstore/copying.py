"""Protection against shallow copies of state machines."""

from __future__ import annotations

from typing import NoReturn


class NoShallowCopy:
    __slots__ = ()

    def __copy__(self) -> NoReturn:
        raise TypeError(
            f"a shallow copy of {type(self).__name__} would share its state with the original"
        )
