"""The installed release of Shoal."""

from __future__ import annotations

from functools import cache


@cache
def release() -> str:
    """Return the version number of the installed package."""
    from importlib.metadata import PackageNotFoundError, version  # noqa: PLC0415 - it takes a while

    try:
        return version("shoal")
    except PackageNotFoundError:  # a source checkout that is not installed
        return "0+checkout"
