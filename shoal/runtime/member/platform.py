"""`Platform`: the sockets, files and name resolution of a member."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, Protocol

import memberlist
from memberlist import Address
from serfevents.snapshots.steps import REPLACEMENT_SUFFIX
from shoal.base.platforms import sync_path
from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.member.application import Application
from shoal.runtime.member.list_remote import list_remote_members
from shoal.runtime.member.log_messages import MemberLogger
from shoal.runtime.member.seeds import resolve
from shoal.runtime.serf.snapshots import SnapshotFile

_SNAPSHOT: Final = "members.snapshot"


def forget_members(directory: Path) -> None:
    """Delete the saved member list, with which a copy would join the original's gossip pool."""
    for name in (_SNAPSHOT + REPLACEMENT_SUFFIX, _SNAPSHOT):
        (directory / name).unlink(missing_ok=True)
    sync_path(directory)


class Driven(Protocol):
    """What a platform uses of a `MemberCore`."""

    name: str
    plaintext: bool

    @property
    def application(self) -> Application: ...


class Platform:
    """The operating system, as a `MemberCore` uses it. The simulator passes a subclass."""

    def gossip_config(self, config: memberlist.Config) -> memberlist.Config:
        """Return the gossip configuration to use for the one that the application chose."""
        return config

    def fixed_path(self, path: Path) -> Path:
        """Return a path that names the same directory after `os.chdir`."""
        return path.absolute()

    def open_snapshot(self, directory: Path, log: MemberLogger) -> SnapshotFile | None:
        """Open the file in which a member remembers its peers; None to remember nothing."""
        directory.mkdir(parents=True, exist_ok=True)
        return SnapshotFile(directory / _SNAPSHOT, rejoin_after_leave=True, journal=log)

    async def start_driver(
        self,
        member: Driven,
        make: Callable[[Address, float], Any],
        on_output: Callable[[object], None],
        at: Address,
    ) -> Driver[Any]:
        """Bind the gossip port, and run the state machine that `make` creates."""
        driver_class = member.application.driver_class
        return await driver_class.start(make, on_output, *at, plaintext=member.plaintext)

    async def resolve(self, seeds: Iterable[Address]) -> tuple[list[Address], dict[str, str]]:
        """Return the seeds' IP addresses, and an error message for each unresolved seed."""
        return await resolve(seeds)

    async def probe_key(self, peer: Address, key: bytes) -> None:
        """Raise `Unreachable` unless the member at `peer` encrypts with `key`."""
        await list_remote_members(peer, key=key)
