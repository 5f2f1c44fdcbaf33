"""The `Status` enum, which has a separate module so that it can be imported quickly.

Source: serf/serf.go MemberStatus.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final


class Status(IntEnum):
    """A member's status in the cluster; the values are those of Serf's `MemberStatus`."""

    NONE = 0
    ALIVE = 1
    LEAVING = 2
    LEFT = 3
    FAILED = 4


NONE: Final = Status.NONE
ALIVE: Final = Status.ALIVE
LEAVING: Final = Status.LEAVING
LEFT: Final = Status.LEFT
FAILED: Final = Status.FAILED
