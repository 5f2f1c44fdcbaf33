"""Removes credentials from error messages that quote the command line."""

from __future__ import annotations

import re


def redact(message: str) -> str:
    """Return `message` without the credentials of URLs, libpq strings and access tokens.

    >>> redact("unrecognized arguments: etcd://root:secret@db1 postgresql://db?password=secret")
    'unrecognized arguments: etcd://...@db1 postgresql://db?password=...'
    """
    message = re.sub(r"(?i)(password\s*=\s*)(?:'[^']*'|\S+)", r"\1...", message)
    message = re.sub(r"shoal_(?=[\w-]*[A-Z])[\w-]{32,}", "shoal_...", message)
    return re.sub(r"://\S*@", "://...@", message)
