"""Writes a backup's file, so that a failure leaves the previous backup in place."""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from shoal.base.platforms import sync_file, sync_path


@contextmanager
def open_output(name: str) -> Iterator[BinaryIO]:
    """Open standard output for `-`, or a pipe or device, or else a replacement for the file."""
    if name == "-":
        yield sys.stdout.buffer
    else:
        with Path(name).open("wb") if _is_stream(name) else _replacement(name) as file:
            yield file


@contextmanager
def open_draft(name: str) -> Iterator[BinaryIO]:
    """Open a file that the block can read and rewrite. It is output only if the block succeeds."""
    with open_output(name) as output:
        if _is_stream(name):
            with tempfile.TemporaryFile() as draft:
                yield draft
                draft.seek(0)
                shutil.copyfileobj(draft, output)
        else:
            yield output


def _is_stream(name: str) -> bool:
    return name == "-" or (Path(name).exists() and not Path(name).is_file())


@contextmanager
def _replacement(name: str) -> Iterator[BinaryIO]:
    """Open a private file that gets its name, durably, only if the block succeeds."""
    path = Path(name).resolve()
    try:
        number, partial = tempfile.mkstemp(".partial", f"{path.name}.", path.parent)
    except OSError as error:
        error.filename = name
        raise
    try:
        with os.fdopen(number, "w+b") as file:
            yield file
            file.flush()
            sync_file(number)
        Path(partial).replace(path)
        sync_path(path.parent)
    finally:
        Path(partial).unlink(missing_ok=True)
