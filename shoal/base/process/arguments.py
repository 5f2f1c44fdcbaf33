"""`argparse` type functions for Shoal's commands, and a parser that prints one-line errors."""

from __future__ import annotations

import argparse
import os
import re
from typing import Any, Final, NoReturn

from memberlist import Address, parse_address
from shoal.base.parsing.arguments import read_keys
from shoal.base.process.redaction import SECRET, redact
from shoal.base.process.terminal import columns

_URL_DELIMITERS: Final = frozenset("@?#")


class _Formatter(argparse.HelpFormatter):
    """Fits help to the terminal without importing `shutil`, which is slow to load."""

    def __init__(self, prog: str) -> None:
        super().__init__(prog, width=columns() - 2)


class Parser(argparse.ArgumentParser):
    """An argument parser that prints each error on one line, without the usage text."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**{"formatter_class": _Formatter, **options})

    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{self.prog}: {redact(message)} (see --help)\n")


def address(text: str) -> Address:
    """Parse a seed address of the form `HOST` or `HOST:PORT`."""
    try:
        return parse_address(text, 7946)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def member_addresses(text: str) -> tuple[Address, ...]:
    """Parse `HOST[:PORT],...`, with or without `shoal://`.

    `$SHOAL_AT` may hold another store's URL with a password, which no error message repeats.
    """
    if not _URL_DELIMITERS.isdisjoint(text) or SECRET.search(text):
        raise argparse.ArgumentTypeError(
            "expected HOST or HOST:PORT, with no credentials, query string or fragment"
        )
    parts = [re.sub("(?i)^shoal://|/$", "", part.strip()) for part in text.split(",")]
    if any("://" in part for part in parts):
        raise argparse.ArgumentTypeError("expected HOST:PORT of a member, or a shoal:// URL")
    return tuple(dict.fromkeys(map(address, parts)))


def byte_size(text: str) -> int:
    """Parse a number of bytes with an optional unit, such as `500MB`, `2GiB` or `2Gi`."""
    found = re.fullmatch(r"([0-9]{1,19}(?:\.[0-9]{1,9})?) ?(?:([kmgt])(i?))?b?", text.lower())
    if found is None or ("." in found[1] and not found[2]):
        raise argparse.ArgumentTypeError(f"{text!r} is not a size such as 1048576, 500MB or 2GiB")
    whole, _, fraction = found[1].partition(".")
    unit = (1024 if found[3] else 1000) ** ("kmgt".index(found[2]) + 1) if found[2] else 1
    return int(int(whole + fraction) * unit // 10 ** len(fraction))


def secrets(text: str) -> tuple[bytes, ...]:
    """Parse encryption keys that are separated by commas."""
    try:
        return read_keys(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def text(value: str) -> str:
    if not value.strip():
        raise argparse.ArgumentTypeError("the value is empty: is a shell variable unset?")
    return value


def utf8(value: str) -> str:
    """Return `value` if it can be encoded as UTF-8, which the key-value store requires of keys."""
    try:
        value.encode()
    except UnicodeEncodeError:
        raise argparse.ArgumentTypeError(
            f"the value is not valid UTF-8: {os.fsencode(value)!r}"
        ) from None
    return value


def natural(text: str) -> int:
    """Parse a non-negative integer."""
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a non-negative integer")
    if len(text) > 18:  # the store's numbers have 63 bits
        raise argparse.ArgumentTypeError(f"{text} is too large")
    return int(text)


def count(text: str) -> int:
    if not text.isdecimal() or not 1 <= int(text) <= 100:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to 100")
    return int(text)


def seconds(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = -1.0
    if not 0 < value < 1e9:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number of seconds")
    return value
