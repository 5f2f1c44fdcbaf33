"""Counts function calls without those of the garbage collector."""

import gc
from contextlib import contextmanager


@contextmanager
def no_collections():
    """A collection would run other tests' finalizers and callbacks, whose calls would count."""
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collects:
            gc.enable()
