"""Keeps credentials out of error messages that quote a URL or the command line."""

from __future__ import annotations

import re
from typing import Final

#: A secret as `shoal token create` prints it. Host names and keys rarely have that form.
SECRET: Final = re.compile(r"shoal_(?=[\w-]{0,42}[A-Z])[\w-]{43}(?![\w-])", re.ASCII)


def refuse_secret(url: str) -> None:
    """Raise `ValueError` if `url` has a token's secret, which would reach DNS, logs and errors."""
    if SECRET.search(url):
        raise ValueError("the URL contains a token's secret: pass that as `token` or $SHOAL_TOKEN")


def redact(message: str) -> str:
    """Return `message` without the credentials of URLs, libpq strings and access tokens.

    >>> redact("unrecognized arguments: etcd://root:secret@db1 postgresql://db?password=secret")
    'unrecognized arguments: etcd://...@db1 postgresql://db?password=...'
    """
    message = re.sub(r"(?i)(password\s*=\s*)(?:'[^']*'|\S+)", r"\1...", message)
    message = re.sub(r"shoal_(?=[\w-]*[A-Z])[\w-]{32,}", "shoal_...", message)
    return re.sub(r"://\S*@", "://...@", message)
