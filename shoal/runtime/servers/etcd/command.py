"""Command-line parsing for `shoal etcd` and `shoal etcd restore`."""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import sys
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from shoal import __version__
from shoal.base.process.run import run
from shoal.errors import CannotStart
from shoal.runtime.platforms import allow_many_files
from shoal.runtime.process.garbage import collect_less_often
from shoal.runtime.process.logs import printed_log
from shoal.runtime.process.systemd import notify
from shoal.runtime.servers.common.restarts import serve
from shoal.runtime.servers.etcd.configuration.flags import (
    ConfigurationError,
    read_settings,
    unknown_variables,
)
from shoal.runtime.servers.etcd.configuration.table import rows
from shoal.runtime.servers.etcd.services.backend import VERSION
from shoal.runtime.servers.etcd.serving import Server
from shoal.runtime.servers.etcd.settings import Settings, make_settings
from shoal.runtime.servers.etcd.snapshots.restoring import prepare

LOGGER = logging.getLogger("shoal.etcd")

_HELP: Final = """usage: {program} [FLAGS]

Run an etcd-compatible server, with the flags, ETCD_... variables and file of etcd 3.5 or 3.6:

  {program} --name n1 --data-dir /var/lib/etcd --listen-client-urls http://10.0.0.1:2379 \\
      --advertise-client-urls http://10.0.0.1:2379 --listen-peer-urls http://10.0.0.1:2380 \\
      --initial-advertise-peer-urls http://10.0.0.1:2380 \\
      --initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380

Prepare a data directory from a file that `etcdctl snapshot save` wrote:

  {program} restore SNAPSHOT --data-dir /var/lib/etcd [--bump-revision N --mark-compacted]

Flags (the prefix experimental- is optional):"""


def run_command(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    snapshot, bump_revision = "", 0
    match arguments:
        case ["--help" | "-h" | "-help" | "help", *_]:
            print(_HELP.format(program=program))
            for names, support, note in rows():
                flags = " ".join(f"--{name}" for name in names)
                print(f"\n{_wrapped(flags, 2)}\n{_wrapped(f'{support.value}: {note}', 6)}")
            return 0
        case ["--version" | "-version" | "version", *_]:
            print(f"etcd Version: {VERSION}\nShoal Version: {__version__}")
            return 0
        case ["restore", snapshot, *arguments] if not snapshot.startswith("-"):
            bump_revision, arguments = _restore_flags(arguments, program)
        case ["restore", *_]:
            print(f"{program} restore: the path of a snapshot file is required", file=sys.stderr)
            return 2
    try:
        given = read_settings(arguments, os.environ)
        settings = make_settings(given)
    except ConfigurationError as error:
        print(f"{program}: {error}", file=sys.stderr)
        return 2
    if snapshot:
        unused = [given.spelling(name) for name in given if name not in ("data-dir", "name")]
        if passed := [name for name in (*unused, *given.skipped) if name.startswith("--")]:
            advice = "pass them to the server instead"
            print(f"restore does not use {', '.join(passed)}; {advice}", file=sys.stderr)
        return _restore(Path(snapshot), settings.data_dir, bump_revision)
    with printed_log(settings.log_level):
        allow_many_files()
        collect_less_often()
        return run(_serve(settings))


def _wrapped(text: str, indent: int) -> str:
    return textwrap.indent(textwrap.fill(text, 92, break_on_hyphens=False), " " * indent)


def _restore_flags(arguments: Sequence[str], program: str) -> tuple[int, list[str]]:
    """Parse the restore flags.

    Return the value of `--bump-revision`, and the remaining arguments, which are server flags.
    """
    parser = argparse.ArgumentParser(prog=f"{program} restore", allow_abbrev=False)
    about = "add N to the revision, so that it exceeds every revision that clients have seen"
    parser.add_argument("--bump-revision", type=int, default=0, metavar="N", help=about)
    about = "mark all earlier revisions as compacted, so watches cannot resume from them"
    booleans = ("true", "false")
    parser.add_argument("--mark-compacted", nargs="?", const="true", choices=booleans, help=about)
    options, rest = parser.parse_known_args(arguments)
    if options.bump_revision < 0:
        parser.error("--bump-revision must not be negative")
    if (options.mark_compacted == "true") != (options.bump_revision > 0):  # as in etcdutl
        parser.error("--mark-compacted and a --bump-revision above 0 must be given together")
    return options.bump_revision, rest


def _restore(snapshot: Path, directory: Path, bump_revision: int) -> int:
    try:
        found = prepare(snapshot, directory, bump_revision=bump_revision)
    except (OSError, ValueError) as error:
        raise CannotStart(f"can't restore {snapshot}: {error}") from error
    print(f"restored {found} into {directory}; start the server with this --data-dir")
    if not bump_revision:
        print("Revision numbers after the snapshot will be reused. If clients have seen any of")
        print("them, restore with --bump-revision 1000000000 --mark-compacted instead.")
    return 0


async def _serve(settings: Settings) -> int:
    if unknown := unknown_variables(os.environ):
        LOGGER.warning(
            "these environment variables are not etcd settings and have no effect: %s", unknown
        )

    def on_started(server: Server) -> None:
        for host, port in server.addresses:
            LOGGER.info("%s: serves clients at %s:%d", settings.name, host, port)
        for url in settings.listen_client_urls:
            if url.path:
                LOGGER.info("%s: serves clients at %s", settings.name, url.text)
        notify("READY=1")

    try:
        await serve(lambda: Server(settings), on_started)
    except asyncio.CancelledError:  # a signal, which is the normal end of a server
        LOGGER.info("%s: stopped", settings.name)
    return 0
