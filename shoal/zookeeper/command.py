"""The command line of a server."""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from shoal.frontend.restarts import serve
from shoal.net.addresses import format_address
from shoal.process.logs import printed_log
from shoal.process.run import run
from shoal.zookeeper.originals.importing import import_directory
from shoal.zookeeper.serving import Server
from shoal.zookeeper.settings import Settings, read_settings

LOGGER = logging.getLogger("shoal.zookeeper")

_HELP: Final = """usage: {program} zoo.cfg

Run a server in the place of ZooKeeper's, with its own configuration: zoo.cfg, and myid beside the
data.

Begin with the nodes of a real ZooKeeper 3.4 to 3.8, which has stopped, from its dataDir:

  {program} import DATADIR zoo.cfg

Its manual, shoal/zookeeper/README.md, lists what differs."""


def run_command(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    match arguments:
        case ["--help" | "-h" | "help"]:
            print(_HELP.format(program=program))
            return 0
        case ["import", directory, path]:
            settings = read_settings(Path(path))
            print(asyncio.run(import_directory(Path(directory), settings)))
            return 0
        case [path] if not path.startswith("-"):
            settings = read_settings(Path(path))
        case _:
            print(_HELP.format(program=program), file=sys.stderr)
            return 2
    with printed_log("INFO"):
        return run(_serve(settings))


async def _serve(settings: Settings) -> int:
    if settings.ignored:
        LOGGER.info("without effect here: %s", ", ".join(settings.ignored))

    def on_started(server: Server) -> None:
        LOGGER.info("%s: serves clients at %s", server.name, format_address(server.address))

    with suppress(asyncio.CancelledError):  # a signal, which is the normal end of a server
        await serve(lambda: Server(settings), on_started)
    return 0
