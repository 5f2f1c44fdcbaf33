"""The reasons that the system gives for its refusals, as people read them."""

from __future__ import annotations

import os


def reason(error: BaseException) -> str:
    """Return the reason alone, without numbers, and without the place if the system names one.

    >>> reason(FileNotFoundError(2, "No such file or directory", "x")), reason(OSError("full"))
    ('No such file or directory', 'full')
    >>> reason(TimeoutError()), reason(ConnectionRefusedError(111, "Connect call failed"))
    ('no answer', 'Connection refused')
    """
    if not isinstance(error, OSError) or not error.strerror:
        silent = "no answer" if isinstance(error, TimeoutError) else type(error).__name__
        return str(error) or silent
    is_asyncios = isinstance(error, ConnectionError) or "attempting to bind" in error.strerror
    if error.errno and is_asyncios:  # it names the address, which callers know
        return os.strerror(error.errno)
    return error.strerror
