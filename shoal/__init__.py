"""Clusters that run: the five machines wired to sockets, clocks and files.

    async with shoal.Member("web1", join=["db.internal"]) as member:
        await member.fire("deploy", b"v1.2")

    async with shoal.Node("n1", directory="data", join=["n2", "n3"], expect=3) as node:
        await node.put("config", b"v2")
        async with node.lock("cron") as lock:
            print(lock.fencing)

    cluster     a demonstration: several members, with faults in turn
    command     the `shoal` command
    disk        a server's log in a directory
    drivers     run any machine on asyncio, `selectors` or threads
    engine      the thread on which members and nodes run
    errors      the exceptions of members and nodes
    member      a member: membership, events, queries and coordinates
    node        a member that also keeps the replicated store
    serf        the Serf agent
    sync        the same without asyncio
    store       a replicated key-value store: one machine, its server and its client

The machines themselves (`memberlist`, `serfevents`, `vivaldi`, `raft`, `kvstore`) import nothing
from here. Names are loaded when they are first used, so that `import shoal` is quick.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

from shoal.compat import aliases as _aliases

if TYPE_CHECKING:
    __version__: str
    from serfevents import (
        Change,
        MembersChanged,
        QueryAnswered,
        QueryReceived,
        Status,
        UserEventReceived,
    )
    from serfevents import Member as Peer
    from shoal import sync
    from shoal.coordination.errors import (
        Conflict,
        LockLost,
        NoAnswer,
        OutcomeUnknown,
        StoreRefused,
        WatchLost,
    )
    from shoal.coordination.lock import Lock
    from shoal.errors import (
        CannotJoin,
        CannotStart,
        NameTaken,
        NotRunning,
        Refused,
        ShoalError,
    )
    from shoal.member.member import Member
    from shoal.member.streams import Event, EventsLost
    from shoal.node.node import Node

#: Where each name comes from.
_HOMES = {
    "Member": "shoal.member.member",
    "Peer": "shoal.member.member",
    "Event": "shoal.member.streams",
    "EventsLost": "shoal.member.streams",
    "Change": "serfevents",
    "MembersChanged": "serfevents",
    "QueryAnswered": "serfevents",
    "QueryReceived": "serfevents",
    "Status": "serfevents",
    "UserEventReceived": "serfevents",
    "CannotJoin": "shoal.errors",
    "CannotStart": "shoal.errors",
    "NameTaken": "shoal.errors",
    "NotRunning": "shoal.errors",
    "Refused": "shoal.errors",
    "ShoalError": "shoal.errors",
    "Node": "shoal.node.node",
    "Lock": "shoal.coordination.lock",
    "Conflict": "shoal.coordination.errors",
    "LockLost": "shoal.coordination.errors",
    "NoAnswer": "shoal.coordination.errors",
    "OutcomeUnknown": "shoal.coordination.errors",
    "StoreRefused": "shoal.coordination.errors",
    "WatchLost": "shoal.coordination.errors",
}

__all__ = [
    "CannotJoin",
    "CannotStart",
    "Change",
    "Conflict",
    "Event",
    "EventsLost",
    "Lock",
    "LockLost",
    "Member",
    "MembersChanged",
    "NameTaken",
    "NoAnswer",
    "Node",
    "NotRunning",
    "OutcomeUnknown",
    "Peer",
    "QueryAnswered",
    "QueryReceived",
    "Refused",
    "ShoalError",
    "Status",
    "StoreRefused",
    "UserEventReceived",
    "WatchLost",
    "sync",
]


def _version() -> str:
    from importlib.metadata import PackageNotFoundError, version  # noqa: PLC0415 - it takes a while

    try:
        return version("shoal")
    except PackageNotFoundError:  # a checkout on the path, not installed
        return "0+checkout"


def _load(name: str) -> object:
    if name == "__version__":
        return _version()
    if name == "sync":
        return import_module("shoal.sync")
    if name not in _HOMES:
        raise AttributeError(f"module 'shoal' has no attribute {name!r}")
    value: object = getattr(import_module(_HOMES[name]), name)
    globals()[name] = value
    return value


if not TYPE_CHECKING:  # a type checker would accept any name then
    __getattr__ = _load


def __dir__() -> list[str]:
    return sorted(__all__)


_aliases.install()
