"""Command-line parsing for `shoal zookeeper` and `shoal zookeeper import`."""

from __future__ import annotations

import asyncio
import logging
import sys
from argparse import ArgumentParser
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from shoal.base.net.addresses import format_address
from shoal.base.process.run import run
from shoal.runtime.platforms import allow_many_files
from shoal.runtime.process.garbage import collect_less_often
from shoal.runtime.process.logs import printed_log
from shoal.runtime.servers.common.restarts import serve
from shoal.runtime.servers.zookeeper.originals.importing import import_directory
from shoal.runtime.servers.zookeeper.serving import Server
from shoal.runtime.servers.zookeeper.settings import Settings, read_settings

LOGGER = logging.getLogger("shoal.zookeeper")

_HELP: Final = """usage: {program} zoo.cfg
       {program} import [OPTIONS] DATADIR zoo.cfg

Run a ZooKeeper-compatible server. It reads ZooKeeper's own zoo.cfg, and the file myid in dataDir.
The server logs settings that have no effect, and refuses to start with unsupported ones.

`import` creates a new server's data from the dataDir of a stopped Apache ZooKeeper; see
`{program} import --help`."""


def run_command(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    match arguments:
        case ["--help" | "-h" | "help"]:
            print(_HELP.format(program=program))
            return 0
        case ["import", *rest]:
            return _import(rest, f"{program} import")
        case [path] if not path.startswith("-"):
            settings = read_settings(Path(path))
        case _:
            print(_HELP.format(program=program), file=sys.stderr)
            return 2
    with printed_log("INFO"):
        allow_many_files()
        collect_less_often()
        return run(_serve(settings))


def _import(arguments: Sequence[str], program: str) -> int:
    parser = ArgumentParser(
        program, description="Verify and import the data of a stopped Apache ZooKeeper."
    )
    add = parser.add_argument
    add("directory", type=Path, metavar="DATADIR", help="ZooKeeper's dataDir")
    add("config", type=Path, metavar="zoo.cfg", help="the configuration of the new server")
    add(
        "--log-dir",
        type=Path,
        help="ZooKeeper's dataLogDir (default: dataLogDir in zoo.cfg, unless DATADIR has a log)",
    )
    add("--snapshot-only", action="store_true", help="accept a snapshot without a transaction log")
    add("--skip-digest", action="store_true", help="accept a tree that fails the digest check")
    options = parser.parse_args(arguments)
    importing = import_directory(
        options.directory,
        read_settings(options.config),
        options.log_dir,
        snapshot_only=options.snapshot_only,
        skip_digest=options.skip_digest,
    )
    print(asyncio.run(importing))
    return 0


async def _serve(settings: Settings) -> int:
    def on_started(server: Server) -> None:
        LOGGER.info("%s: serves clients at %s", server.name, format_address(server.address))

    with suppress(asyncio.CancelledError):  # a signal, which is the normal end of a server
        await serve(lambda: Server(settings), on_started)
    return 0
