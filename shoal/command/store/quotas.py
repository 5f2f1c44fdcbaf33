"""What the subcommands of `shoal quota` do."""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from contextlib import suppress

import kvstore as kv
from kvstore.commands import DropQuota, SetQuota
from kvstore.results import Ok
from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser
from shoal.base.process.run import report_if_slow, run
from shoal.base.process.terminal import table
from shoal.command.flags import read_credentials
from shoal.command.store.https_status import open_servers
from shoal.command.store.servers import Denied, Failed, Servers
from shoal.coordination.backends.backend import expect
from shoal.coordination.errors import StoreRefused
from shoal.drivers.raft_driver.store import Usage, share
from shoal.errors import Refused
from shoal.remote.client import Client, connect


class _MayNotList(Refused):
    """Every server has refused the token."""


def run_command(name: str, parser: Parser, options: argparse.Namespace) -> int:
    servers = open_servers(parser, options)
    if name == "list":
        return run(_list(servers))
    store = connect(options.at, timeout=options.timeout, **read_credentials(options))
    if name == "drop":
        return run(_drop(servers, store, options.prefix))
    return run(_set(servers, store, SetQuota(options.prefix or "", options.keys, options.bytes)))


async def _list(servers: Servers) -> int:
    if (found := await _quotas(servers)) is None:
        raise Refused("the servers that answer run Shoal 4.0.0, which cannot list its quotas")
    _print(found)
    return 0


async def _set(servers: Servers, store: Client, command: SetQuota) -> int:
    await _execute(store, command)
    with suppress(Refused):  # The quota is set, even if no server can show it.
        if usage := (await _quotas(servers) or {}).get(command.prefix):
            _print({command.prefix: usage})
            if share(usage) >= 1:
                print("warning: the quota is full, so writes that add data fail", file=sys.stderr)
    return 0


async def _drop(servers: Servers, store: Client, prefix: str) -> int:
    found = None
    with suppress(_MayNotList):  # The next refusal names the permission that is needed.
        found = await _quotas(servers)
    if found is not None and prefix not in found:
        raise Refused(f"there is no quota on {prefix!r}")
    await _execute(store, DropQuota(prefix))
    if found is None:
        print(f"warning: the servers cannot tell whether {prefix!r} had a quota", file=sys.stderr)
    return 0


async def _execute(store: Client, command: SetQuota | DropQuota) -> None:
    with report_if_slow("waiting for the store"):
        async with store:
            try:
                expect(await store.execute(command), Ok)
            except StoreRefused as error:
                if not isinstance(error.refusal, kv.Denied | None):
                    raise
                raise Refused(f"{error}; changing a quota needs a token with --admin") from error


def _print(quotas: dict[str, Usage]) -> None:
    rows = []
    for prefix, usage in sorted(quotas.items()):
        numbers = ("-" if it is None else it for it in (*usage["bytes"], *usage["keys"]))
        rows.append([printable(prefix) or "(store)", *numbers, f"{share(usage):.0%}"])
    print(table(("prefix", "bytes", "max bytes", "keys", "max keys", "used"), rows))


async def _quotas(servers: Servers) -> dict[str, Usage] | None:
    """Return the first list that a server sends, or None if only servers of 4.0.0 answer."""
    failures: dict[str, Failed] = {}

    async def ask(address: str) -> dict[str, Usage] | None:
        try:
            async with servers.get(address, "/status?quotas") as response:
                return _decode(await response.read())
        except Failed as error:
            failures[address] = error
            return None

    asking = [asyncio.create_task(ask(address)) for address in servers.addresses]
    try:
        with report_if_slow("waiting for the servers"):
            for answer in asyncio.as_completed(asking):
                if (found := await answer) is not None:
                    return found
    finally:
        for task in asking:
            task.cancel()
        await asyncio.wait(asking)
    if failures.keys() == {*servers.addresses}:
        causes = "; ".join(sorted(f"{address}: {error}" for address, error in failures.items()))
        kind = _MayNotList if all(isinstance(it, Denied) for it in failures.values()) else Refused
        raise kind(f"no server has listed the quotas: {causes}")
    return None


def _decode(body: bytes) -> dict[str, Usage] | None:
    try:
        if (found := json.loads(body).get("quotas")) is None:
            return None
        quotas = {key: {"bytes": it["bytes"], "keys": it["keys"]} for key, it in found.items()}
        for usage in quotas.values():
            share(usage)
    except (ValueError, TypeError, LookupError, AttributeError, RecursionError):
        raise Failed("the response is not a list of quotas") from None
    return quotas
