"""The exceptions of `SerfAgent` for which `memberlist` and `serfevents` each have a class.

The packages cannot share a base class, so the agent raises a subclass of both.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import memberlist
import serfevents
from shoal import errors


class NotRunning(serfevents.NotRunning, memberlist.NotRunning, errors.NotRunning):
    """The agent has left, is leaving, or has lost a name conflict."""


class PayloadTooLarge(serfevents.PayloadTooLarge, memberlist.PayloadTooLarge):
    """A payload or the tags exceed a size limit."""

    what = "payload"  # memberlist's error does not say


class QueueFull(serfevents.QueueFull, memberlist.QueueFull):
    """A bounded queue is full."""


_COMBINED: Final = {
    base: kind for kind in (NotRunning, PayloadTooLarge, QueueFull) for base in kind.__bases__[:2]
}


@contextmanager
def combined_errors() -> Iterator[None]:
    """Replace either package's exception with the subclass of both."""
    try:
        yield
    except (memberlist.MemberlistError, serfevents.SerfEventsError) as error:
        kind = _COMBINED.get(type(error))
        if kind is None:
            raise
        combined = kind.__new__(kind, *error.args)  # The constructors' signatures differ.
        vars(combined).update(vars(error))
        raise combined.with_traceback(error.__traceback__) from None
