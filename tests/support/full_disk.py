"""A disk that becomes full at a chosen write, and not at a background write just before it."""

import errno
import threading

#: The value whose write fills the disk.
TOO_MUCH = b"too much for the disk"


def limit_disk(monkeypatch, directory):
    """Make `directory.append` fail from the write of `TOO_MUCH`; clear the result to free space."""
    append, full = directory.append, threading.Event()

    def write(*arguments):
        *_, name, data = arguments
        if TOO_MUCH in bytes(data):
            full.set()
        if full.is_set():
            raise OSError(errno.ENOSPC, "No space left on device", name)
        append(*arguments)

    monkeypatch.setattr(directory, "append", write)
    return full
