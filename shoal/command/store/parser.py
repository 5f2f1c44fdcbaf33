"""The command lines of `shoal store status` and `backup`, which work with both kinds of server."""

from __future__ import annotations

import argparse
import importlib
import sys
from collections.abc import Sequence

from shoal.base.process.arguments import Parser, text
from shoal.command.flags import add_cluster, is_http
from shoal.errors import Unreachable
from shoal.remote.base import needs_extra

_SCHEMES = "https://, http:// or shoal://"


def status(parser: Parser, arguments: Sequence[str]) -> int:
    """Run `shoal store status`."""
    parser.description = (
        "List each server with its role, its progress and its problems. With https://, the exit "
        "code is 1 if no server is ready, or if one denies access; with shoal://, it is 1 without "
        "a quorum. It is also 1 if the servers belong to different clusters."
    )
    about = (
        "print JSON instead of a table. With https://, each address has the fields of its "
        "ServerStatus and its `release`; one without a usable response has only `is_ready`, "
        "`is_denied` and `problems`"
    )
    parser.add_argument("--json", action="store_true", help=about)
    add_cluster(parser, _SCHEMES)
    return _run("status", "cluster", parser, parser.parse_args(arguments))


def backup(parser: Parser, arguments: Sequence[str]) -> int:
    """Run `shoal store backup`."""
    parser.description = (
        "Write a consistent backup of a running cluster, with every write that was acknowledged "
        "before the command started. An existing FILE is replaced only by a complete backup. The "
        "file is not encrypted. With https://, the command refuses if the servers that answer "
        "belong to different clusters, or if only some deny access. It tries them one at a time, "
        "and moves on if one refuses, sends a damaged backup, or is silent for --timeout seconds."
    )
    about = (
        "the backup; - for standard output. With https://, output is first verified in a temporary "
        "file, and an unrelated cluster's backup in FILE is kept as FILE.CLUSTER. If that name has "
        "anything but an older backup of the same cluster, the copy becomes FILE.CLUSTER.2"
    )
    parser.add_argument("file", type=text, metavar="FILE", help=about)
    about = "copy one server's state without a quorum; it may lack acknowledged writes"
    parser.add_argument("--stale", action="store_true", help=about)
    add_cluster(parser, _SCHEMES)
    options = parser.parse_args(arguments)
    if options.file == "-" and sys.stdout.isatty():
        parser.error("a backup is binary: redirect standard output, or pass a file name")
    return _run("backup", "backups", parser, options)


def _run(name: str, runtime_module: str, parser: Parser, options: argparse.Namespace) -> int:
    """Call the function `name` of the module for the URL's scheme."""
    if is_http(options.at):
        with needs_extra("https://", "http"):
            module = importlib.import_module(f"shoal.command.store.https_{name}")
    else:
        module = importlib.import_module(f"shoal.runtime.command.store.{runtime_module}")
    try:
        code: int = getattr(module, name)(parser, options)
    except Unreachable as error:  # only for shoal://, which a bare HOST:PORT stands for
        advice = "for `python -m shoal.server`, begin the address with https:// or http://"
        raise Unreachable(f"{error}; {advice}") from error
    return code
