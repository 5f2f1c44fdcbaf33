"""Counts work as the lines of the store's code that a function runs."""

import sys

from tests.support.profiling import isolated


@isolated()
def lines_of(function):
    count = 0

    def tracer(frame, event, _):
        nonlocal count
        if not frame.f_globals.get("__name__", "").startswith(("kvstore.", "sortedcontainers")):
            return None
        count += event == "line"
        return tracer

    previous = sys.gettrace()
    sys.settrace(tracer)
    try:
        function()
    finally:
        sys.settrace(previous)
    return count
