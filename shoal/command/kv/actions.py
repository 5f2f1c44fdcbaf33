"""What the commands of `shoal kv` do with the store, on an event loop."""

from __future__ import annotations

import argparse
import asyncio
import os
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from typing import Any, Final, TypeAlias

from shoal.command.kv.backup import export, import_
from shoal.command.kv.output import (
    print_deleted,
    print_entries,
    print_revision,
    print_value,
    shown,
)
from shoal.coordination.errors import Conflict
from shoal.net.addresses import format_address
from shoal.parsing.text import printable
from shoal.process.child_process import supervise
from shoal.process.run import ended_with_its_reader, report_if_slow, run
from shoal.remote.shoal import RemoteStore

Work: TypeAlias = Callable[[RemoteStore, argparse.Namespace], Coroutine[Any, Any, int]]


def work(name: str, options: argparse.Namespace) -> int:
    """Run a command; return its exit code."""
    return run(_visit(WORK[name], options))


async def _visit(work: Work, options: argparse.Namespace) -> int:
    async with AsyncExitStack() as stack:
        with report_if_slow(f"waiting for a member at {format_address(options.at)}"):
            store = await stack.enter_async_context(RemoteStore(options.at, options.key))
        return await work(store, options)


async def get(store: RemoteStore, options: argparse.Namespace) -> int:
    """Print the bytes of one value, or a table of several keys."""
    with report_if_slow("waiting for the store"):
        if options.prefix:
            entries = await store.list(options.name, stale=options.stale)
            return print_entries(entries)
        entry = await store.get(options.name, stale=options.stale)
    return print_value(options.name, entry)


async def put(store: RemoteStore, options: argparse.Namespace) -> int:
    """Write a key, and print its revision."""
    with report_if_slow("waiting for the store"):
        entry = await store.put(
            options.name, options.value, if_revision=options.if_revision, ttl=options.ttl
        )
    return print_revision(entry)


async def delete(store: RemoteStore, options: argparse.Namespace) -> int:
    """Delete one key or many, and print how many there were; return 1 if there was none."""
    with report_if_slow("waiting for the store"):
        if options.prefix:
            count = await store.delete_all(options.name)
        else:
            count = int(await store.delete(options.name, if_revision=options.if_revision))
    return print_deleted(count)


async def watch(store: RemoteStore, options: argparse.Namespace) -> int:
    """Print the present values, then a line for each change, until interrupted."""
    watched = store.watch_all if options.prefix else store.watch
    with ended_with_its_reader():
        async for event in watched(options.name):
            value = "deleted" if event.entry is None else shown(event.entry.value)
            print(f"{printable(event.key)}  {event.revision}  {value}", flush=True)
    return 0


async def lock(store: RemoteStore, options: argparse.Namespace) -> int:
    """Acquire the lock, run the command, and return its exit code."""
    async with AsyncExitStack() as stack:
        with report_if_slow(f"waiting for the lock {options.name!r}"):
            value = await _prepare_lock_key(store, options.name)
            taken = store.lock(options.name, ttl=options.ttl, value=value)
            held = await stack.enter_async_context(taken)
        if options.line:
            return await supervise(options.line, os.environ | {"SHOAL_FENCING": str(held.fencing)})
        print(f"locked {options.name!r}, fencing {held.fencing}; Ctrl-C frees it", flush=True)
        await asyncio.Event().wait()
    raise AssertionError("only an exception ends the wait")


async def _prepare_lock_key(store: RemoteStore, name: str) -> bytes | None:
    """Create the lock's key, which outlasts the command; return its value during the command.

    An empty key shows the name of the holder. A value that a user has stored is not changed.
    """
    entry = await store.get(name)
    if entry is None:
        with suppress(Conflict):
            await store.put(name, b"", if_revision=0)
    return store.name.encode() if entry is None or not entry.value else None


#: The commands by name.
WORK: Final[dict[str, Work]] = {
    "get": get,
    "put": put,
    "delete": delete,
    "watch": watch,
    "lock": lock,
    "export": export,
    "import": import_,
}
