"""Chooses the revision at which a recovered or restored store continues."""

from __future__ import annotations

import time
from typing import Final

#: The amount that is added to the highest known revision after a recovery, if the Unix time in
#: microseconds does not exceed that revision. The amount is larger than the number of revisions in
#: one year at 30,000 writes per second.
MARGIN: Final = 1 << 40


def above_lost_numbers(known: int) -> int:
    """Return a number above every revision or index that a lost cluster may have issued.

    `known` is the highest number that the lost cluster is known to have issued. The result is
    normally the Unix time in microseconds. This number grows by a million per second, which is
    faster than any cluster issues revisions. The result is below 2**53, so JSON parsers represent
    it exactly.

    If the time does not exceed `known`, the result is `known + MARGIN`. That sum is only a
    fallback: two restores of the same backup would get the same sum, and so would reuse revisions.
    """
    clock = max(time.time_ns() // 1000, MARGIN)
    return clock if clock > known else known + MARGIN
