"""The differences between platforms that only the runtime meets.

`shoal.base.platforms` has those that the toolkit needs too.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

try:
    import resource
except ImportError:  # pragma: no cover - Windows
    resource = None  # type: ignore[assignment]


def set_access(descriptor: int, mode: int, *, owner_of: Path) -> None:
    """Set a file's mode, and copy the owner and group of `owner_of` as far as permitted.

    On Windows, the file keeps the access control list that it inherited from its directory.
    """
    if sys.platform == "win32":
        return
    with suppress(FileNotFoundError):
        known = owner_of.stat()
        try:
            os.fchown(descriptor, known.st_uid, known.st_gid)
        except PermissionError:  # changing the owner needs root; the group needs membership
            with suppress(PermissionError):
                os.fchown(descriptor, -1, known.st_gid)
    os.fchmod(descriptor, mode)  # last, because a change of owner may clear mode bits


def format_command(words: Iterable[str], variables: Mapping[str, str]) -> str:
    """Return a command line that sets variables, for a POSIX shell or, on Windows, PowerShell."""
    import shlex  # noqa: PLC0415 - rarely needed

    if sys.platform != "win32":
        return " ".join(
            [*(f"{n}={shlex.quote(v)}" for n, v in variables.items()), shlex.join(words)]
        )

    def quote(word: str) -> str:
        return "'" + word.replace("'", "''") + "'"

    settings = [f"$env:{name}={quote(value)};" for name, value in variables.items()]
    return " ".join([*settings, "&", *map(quote, words)])


def allow_many_files() -> None:
    """Raise the soft limit on file descriptors as far as possible."""
    if resource is None:
        return
    current, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (most, 10_240):  # macOS reports no limit, but may reject more than OPEN_MAX
        if wanted > current:
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, most))
                return
