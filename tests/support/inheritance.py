"""Makes new threads inherit context variables, as they do on free-threaded Python."""

import sys
import threading
from contextvars import copy_context


def let_threads_inherit(monkeypatch):
    start = threading.Thread.start

    def inheriting(thread):
        context, run = copy_context(), thread.run
        thread.run = lambda: context.run(run)
        start(thread)

    if not getattr(sys.flags, "thread_inherit_context", False):
        monkeypatch.setattr(threading.Thread, "start", inheriting)
