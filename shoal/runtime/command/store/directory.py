"""The `shoal store` commands for the data directory of a stopped server."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from shoal.base.process.arguments import Parser
from shoal.runtime.node import recovery


def show(parser: Parser, arguments: Sequence[str]) -> int:
    """Run `shoal store show`."""
    parser.description = (
        "Verify the data directory of a stopped server, and print its last log entry. To find "
        "the newest of several directories, compare the terms of their last entries, and then "
        "the indexes. The command does not modify the directory. The exit code is 1 if the "
        "directory is damaged."
    )
    _add_directory(parser)
    return _show(parser.parse_args(arguments).directory)


def repair(parser: Parser, arguments: Sequence[str]) -> int:
    parser.description = (
        "Set aside the data of a stopped server that has diverged. At its next start, the server "
        "copies the store and all objects from the leader, and votes again once it has caught up. "
        "A majority can be wrong, so first make sure that the other servers have the right data. "
        "Repair one server at a time."
    )
    _add_directory(parser)
    kept = recovery.repair(parser.parse_args(arguments).directory)
    print(f"The old data is kept in {kept}.")
    print("Start this server as before; it will replicate the store from the other servers.")
    return 0


def recover(parser: Parser, arguments: Sequence[str]) -> int:
    parser.description = (
        "Recover the store from one server's data directory, after a majority of the servers is "
        "permanently lost. Stop all remaining servers, and choose the newest directory. Its "
        "server becomes the only voter of a new cluster. Writes that only other servers had are "
        "lost. Revisions, fencing tokens and zxids continue above those of the lost cluster."
    )
    _add_directory(parser)
    parser.add_argument(
        "--accept-data-loss",
        action="store_true",
        help="keep the readable part of a damaged log, or recover a single server whose "
        "directory was restored from an older copy",
    )
    options = parser.parse_args(arguments)
    return _recover(options.directory, accept_data_loss=options.accept_data_loss)


def _add_directory(parser: Parser) -> None:
    about = "the server's --directory, --data-dir or -data-dir, or ZooKeeper's dataDir"
    parser.add_argument("directory", type=_data_directory, metavar="DIRECTORY", help=about)


def _data_directory(argument: str) -> Path:
    """Return the directory that contains the server's `store` subdirectory.

    `argument` is the data directory given on the command line. The result is that directory, or its
    `shoal` subdirectory if the server was run with `shoal zookeeper`.
    """
    directory = Path(argument)
    is_zookeeper = not (directory / "store").exists() and (directory / "shoal/store").exists()
    return directory / "shoal" if is_zookeeper else directory


def _show(directory: Path) -> int:
    log = recovery.inspect(directory)
    print(f"server {log.id} of cluster {log.cluster}; voters: {' '.join(log.voters)}")
    print(f"has {_extent(log)}")
    if log.damage:
        print(f"is damaged: {log.damage}")
    return 1 if log.damage else 0


def _recover(directory: Path, *, accept_data_loss: bool) -> int:
    log = recovery.recover(directory, accept_data_loss=accept_data_loss)
    print(f"server {log.id} is the only voter of the new cluster {log.cluster}")
    print(f"It has {_extent(log)}. Writes that only other servers had are lost.")
    if log.damage:
        print("Writes in and after the damaged part of the log may also be lost.")
        print(f"The damaged files are kept in {directory / 'store.damaged-*'}.")
    print("Revisions and fencing tokens will continue above those of the lost cluster.")
    print(
        "Start this server as before; it contacts only its join addresses. Start the other servers "
        "with empty directories, and with this server among their join addresses."
    )
    return 0


def _extent(log: recovery.LogSummary) -> str:
    return f"the entries up to {log.index}, of term {log.term}"
