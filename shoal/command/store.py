"""`shoal store`: the disk of a server that doesn't run, when a majority of the servers is lost."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from shoal.node.recovery import LogSummary, inspect, recover
from shoal.process.arguments import Parser
from shoal.process.menu import choose

COMMANDS = {
    "show": "tell how much of the store a server's disk has",
    "recover": "bring the store back from one disk, when a majority of the servers is lost",
}

ABOUT = {
    "show": "Tell how much of the store is on the disk of a server that doesn't run. Of several "
    "disks, that with the highest term has most, and between equal terms that with the highest "
    "entry.",
    "recover": "Bring the store back from the disk of one server, when a majority of the servers "
    "is lost for good. Stop all that are left, and choose the disk that has most. Its server "
    "becomes the only one of a new cluster. What only other disks had is lost.",
}


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    works: dict[str, Callable[[Path], None]] = {"show": show, "recover": bring_back}

    def call(name: str, rest: Sequence[str]) -> int:
        parser = Parser(prog=f"{program} {name}", description=ABOUT[name])
        about = "the server's --directory, or a Consul server's -data-dir"
        parser.add_argument("directory", type=Path, metavar="DIRECTORY", help=about)
        works[name](parser.parse_args(rest).directory)
        return 0

    return choose(arguments, program, "Look after the disks of servers.", COMMANDS, call)


def show(directory: Path) -> None:
    """Print what a disk has."""
    disk = inspect(directory)
    print(f"server {disk.id} of cluster {disk.cluster}, where {' '.join(disk.voters)} vote")
    print(f"has {_extent(disk)}")


def bring_back(directory: Path) -> None:
    """Bring the store back, and say what may be lost and what to do next."""
    disk = recover(directory)
    print(f"server {disk.id} is the only one of the new cluster {disk.cluster}")
    print(f"It has {_extent(disk)}. Writes that only other servers had are lost.")
    print("Start it as before. Start the others with empty directories: they copy the store.")


def _extent(disk: LogSummary) -> str:
    return f"the entries up to {disk.index}, of term {disk.term}"
