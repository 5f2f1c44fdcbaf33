"""Shoal's test suite and its helper modules."""

import signal

# A shell's background job ignores SIGINT. The servers that a test starts would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
