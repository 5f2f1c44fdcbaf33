"""The arguments that only the runtime's commands have."""

from __future__ import annotations

import argparse
import os

from memberlist import Address
from shoal.base.parsing.text import parse_key
from shoal.base.process.arguments import address, member_addresses, secrets


def bind_address(text: str) -> Address:
    """Parse a bind address, `HOST` or `HOST:PORT`; the port defaults to 0 (any free port)."""
    host, port = address(text)
    given = text.rpartition("]")[2].count(":") == 1
    return host, port if given else 0


def secret(text: str) -> bytes:
    """Parse an encryption key in the format that `serf keygen` prints."""
    try:
        return parse_key(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def add_place(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--at",
        type=member_addresses,
        default=os.environ.get("SHOAL_AT") or "127.0.0.1:7946",
        metavar="HOST:PORT",
        help="any members, separated by commas (default: $SHOAL_AT, or 127.0.0.1:7946)",
    )
    parser.add_argument(
        "--key",
        type=secrets,
        default=os.environ.get("SHOAL_KEY") or None,
        metavar="BASE64",
        help="the cluster's encryption key, if any (default: $SHOAL_KEY)",
    )
