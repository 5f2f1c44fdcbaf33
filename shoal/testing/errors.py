"""What a simulation raises."""

from __future__ import annotations

import asyncio
from typing import Any, Final, NoReturn

#: What to use in the place of what can't be simulated.
_INSTEAD: Final = {
    "a blocking call in an async function": "await one of asyncio or `shoal.Node`, or "
    "`asyncio.to_thread`",
    "what waits outside of virtual time": "pass a function to the program that the test replaces, "
    "and hold no lock of a library meanwhile",
    "an alarm": "use `asyncio.timeout`, `shoal.sync.timeout` or `threading.Timer`",
    "a subprocess": "pass a function to the program that the test replaces",
    "the network": "pass a function to the program that the test replaces, or use `shoal.Node`",
}


class CannotSimulate(BaseException):
    """The program used what has no place in virtual time.

    It is no `Exception`, so that no `except` of the program hides it.
    """


class Stuck(AssertionError):
    """Nothing will ever happen any more."""


def refuse(what: str, loop: Any = None, *, where: str = "") -> NoReturn:
    """Raise `CannotSimulate`, with what to use instead.

    Args:
        what: What can't be simulated.
        loop: The simulation's, if this is another thread.
        where: The file and line, if the traceback doesn't tell.
    """
    place = f" ({where})" if where else ""
    error = CannotSimulate(f"{what}{place} can't be simulated: {_INSTEAD[what]}")
    here: Any = loop or asyncio.get_running_loop()
    here.fail(error)  # whoever catches it
    raise error
