"""Chooses the revision at which a recovered or restored store continues."""

from __future__ import annotations

import time
from typing import Final

#: The amount that is added to a known revision if the clock, in microseconds, is not above that
#: revision. The amount exceeds a year of revisions at 30,000 writes per second.
MARGIN: Final = 1 << 40


def above_lost_numbers(known: int) -> int:
    """Return a number above every revision or index that a lost cluster may have issued.

    `known` is the highest number that the lost cluster is known to have issued. The result is
    normally the wall-clock time in microseconds. Adding a fixed amount to `known` would be unsafe,
    because two restores of the same backup would then issue the same numbers. No cluster issues a
    million numbers per second, so a revision never overtakes the clock. The result is below 2**53,
    so JSON parsers represent it exactly.
    """
    clock = max(time.time_ns() // 1000, MARGIN)
    return clock if clock > known else known + MARGIN
