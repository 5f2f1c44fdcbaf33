"""Removes credentials from error messages that quote the command line."""

from __future__ import annotations

import re


def redact(message: str) -> str:
    """Return `message` without the credentials of URLs and libpq connection strings.

    >>> redact("unrecognized arguments: etcd://root:secret@db1 postgresql://db?password=secret")
    'unrecognized arguments: etcd://...@db1 postgresql://db?password=...'
    """
    message = re.sub(r"(?i)(password\s*=\s*)(?:'[^']*'|\S+)", r"\1...", message)
    return re.sub(r"://\S*@", "://...@", message)
