"""Counts function calls, so that the result does not depend on the tests that ran earlier."""

import gc
import sys
from contextlib import ExitStack, contextmanager
from unittest import mock

from memberlist.wire import codec
from memberlist.wire.memo import MEMO_SIZE_MIN


@contextmanager
def isolated():
    """Run a block without garbage collections, and with empty caches of gossip messages.

    A collection would call other tests' finalizers, and Hypothesis' callback. The caches belong to
    the process, and one that other tests have almost filled takes a call for each new entry.
    """
    with ExitStack() as stack:
        for memo in codec._gossip, codec.known_node_states:
            stack.enter_context(
                mock.patch.multiple(memo, recent={}, _older={}, _size=MEMO_SIZE_MIN)
            )
        if gc.isenabled():
            gc.disable()
            stack.callback(gc.enable)
        yield


@contextmanager
def profiled(note):
    """Make `note` the profile function of an isolated block. It also sees the block's exit."""
    previous = sys.getprofile()
    with isolated():
        sys.setprofile(note)
        try:
            yield
        finally:
            sys.setprofile(previous)


def calls_of(work, *arguments, events=("call",)):
    """Call `work`, and return the name of the running Python function at each of the `events`."""

    def note(frame, event, _):
        if event in events:
            names.append(frame.f_code.co_name)

    names, previous = [], sys.getprofile()
    with isolated():
        sys.setprofile(note)
        try:
            work(*arguments)
        finally:
            sys.setprofile(previous)
    return names
