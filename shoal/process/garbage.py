"""Configures the garbage collector for a server that has a process to itself."""

from __future__ import annotations

import gc


def collect_less_often() -> None:
    """Exclude the imported modules from collections, and collect after 10,000 new objects.

    With the default of 700 objects, a server scans its requests in flight many times, although
    reference counting frees nearly all of them.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000)
