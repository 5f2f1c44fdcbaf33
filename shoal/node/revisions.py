"""Chooses the revision at which a recovered or restored store continues."""

from __future__ import annotations

import time
from typing import Final

#: The amount to add if the clock is not above the known number. The amount exceeds a year of
#: revisions at 30,000 writes per second.
MARGIN: Final = 1 << 40


def above_lost_numbers(known: int) -> int:
    """Return a number above any that a lost cluster issued, given one `known` issued number.

    The result is normally the wall-clock time in microseconds. A fixed step would give the same
    numbers twice if one backup were restored twice. No cluster issues a million numbers per second,
    so a counter never overtakes the clock. The result is below 2**53, so JSON parsers keep it
    exact.
    """
    clock = max(time.time_ns() // 1000, MARGIN)
    return clock if clock > known else known + MARGIN
