"""A clock that doesn't stand still while the machine sleeps, as sessions of a store go on then."""

from __future__ import annotations

import time
from typing import Final

#: The clock, where the system has one; others' monotonic clocks do so themselves.
_CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def boot_time() -> float:
    """Return seconds on a clock that doesn't stand still while the machine sleeps."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)
