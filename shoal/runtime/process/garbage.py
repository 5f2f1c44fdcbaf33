"""Configures the garbage collector and the allocator of a dedicated server process."""

from __future__ import annotations

import gc
import platform

# The parameters of glibc's `mallopt`.
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3


def collect_less_often() -> None:
    """Make Python's cyclic garbage collector run less often and scan fewer objects.

    All existing objects, such as imported modules, are excluded from future collections. The
    collection threshold is raised to 10,000 new objects.

    With the default threshold (700 objects before Python 3.13), the collector repeatedly scans the
    objects of requests that are in flight. That work is wasted, because reference counting frees
    nearly all of those objects.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(10_000)


def return_large_blocks() -> None:
    """Make glibc return freed blocks of 1 MiB or more to the operating system.

    By default, glibc raises that threshold to the size of each such block that is freed, up to
    32 MiB. Later snapshots then fragment the heap, which does not shrink again.
    """
    if platform.libc_ver()[0] != "glibc":
        return
    try:
        from ctypes import CDLL  # noqa: PLC0415 - some builds of Python lack it
    except ImportError:
        return
    mallopt = CDLL(None).mallopt
    mallopt(_M_MMAP_THRESHOLD, 1 << 20)
    mallopt(_M_TRIM_THRESHOLD, 4 << 20)
