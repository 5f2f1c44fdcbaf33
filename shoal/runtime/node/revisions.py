"""Chooses the revision at which a store resumes after disaster recovery or a backup restore."""

from __future__ import annotations

import time
from typing import Final

#: The amount that is added to the highest known revision after a recovery, if the Unix time in
#: microseconds does not exceed that revision. The amount is larger than the number of revisions in
#: one year at 30,000 writes per second.
MARGIN: Final = 1 << 40


def above_lost_numbers(known: int) -> int:
    """Return a number above every revision or index that a lost cluster may have issued.

    A lost cluster is a cluster that is being replaced, either by a recovery or by restoring a
    backup. `known` is the highest revision or index that the lost cluster is known to have issued.

    The result is normally the Unix time in microseconds. That time grows by a million per second,
    which is faster than any cluster issues revisions. The time is also below 2**53, so JSON parsers
    represent it exactly.

    If the time does not exceed `known`, the result is `known + MARGIN`. The time is preferred
    because two clusters that are restored from the same backup would compute the same `known +
    MARGIN`, and would then issue the same revisions.
    """
    clock = max(time.time_ns() // 1000, MARGIN)
    return clock if clock > known else known + MARGIN
