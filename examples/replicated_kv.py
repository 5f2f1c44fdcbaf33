r"""A replicated key-value store of three processes that are killed under load.

    python replicated_kv.py                 # the demonstration
    python replicated_kv.py serve --id n1 --directory n1 --found \
        --peers n1=127.0.0.1:7001,n2=127.0.0.1:7002,n3=127.0.0.1:7003

The demonstration starts three servers and eight clients that write and read. It kills the leader,
restarts the leader from its log, and then kills all three servers. Finally it checks that the
history of operations is linearizable, and exits with code 0 if the check passes.

Pass `--found` at the first start of each server to bootstrap a new cluster.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import shoal
from shoal.demos.replicated_kv import demonstrate, serve
from shoal.node.state.snapshots import COMPACT_EVERY
from shoal.process.arguments import parse_peers
from shoal.process.exit_codes import run_and_report


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    whole = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    whole.add_argument("--seed", type=int, default=1, help="seed of the clients' operations")
    whole.add_argument("--directory", type=Path, help="keep the logs here (default: delete them)")
    commands = whole.add_subparsers(dest="command")
    server = commands.add_parser("serve", help="run one server")
    server.add_argument("--id", required=True)
    server.add_argument("--peers", required=True, type=parse_peers, metavar="ID=HOST:PORT,...")
    server.add_argument("--directory", required=True, type=Path, help="directory of its log")
    server.add_argument("--found", action="store_true", help="first start of a new cluster")
    server.add_argument("--compact-every", type=int, default=COMPACT_EVERY, metavar="ENTRIES")
    server.add_argument("--with-parent", action="store_true", help="end when standard input does")
    return whole


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line; return the exit code."""
    options = parser().parse_args(arguments)
    if options.command != "serve":
        with tempfile.TemporaryDirectory() as directory:
            return asyncio.run(
                demonstrate(options.directory or Path(directory), options.seed, __file__)
            )
    if options.id not in options.peers:
        parser().error(f"argument --id: {options.id} is not among the --peers")
    try:
        asyncio.run(serve(options))
    except shoal.ShoalError as error:
        print(f"can't go on: {error}", file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(run_and_report(main, "replicated_kv.py"))
