"""What the subcommands of `shoal quota` do."""

from __future__ import annotations

import argparse
import json
from contextlib import suppress
from typing import Any

from kvstore.commands import DropQuota, SetQuota
from kvstore.results import Ok
from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser
from shoal.base.process.run import run
from shoal.base.process.terminal import table
from shoal.command.flags import read_credentials
from shoal.command.kv.actions import with_store
from shoal.command.store.https_status import open_servers
from shoal.command.store.servers import Failed, Servers
from shoal.coordination.backends.backend import expect
from shoal.drivers.raft_driver.store import share
from shoal.errors import Refused
from shoal.remote.client import Client


def run_command(name: str, parser: Parser, options: argparse.Namespace) -> int:
    servers = open_servers(parser, options)

    async def change(store: Client, _: argparse.Namespace) -> int:
        prefix = options.prefix or ""
        if name == "set":
            expect(await store.execute(SetQuota(prefix, options.keys, options.bytes)), Ok)
            with suppress(Refused):  # The row reveals a limit that is below the use.
                await _list(servers, prefix)
        elif (found := await _quotas(servers)) is None or prefix in found:
            expect(await store.execute(DropQuota(prefix)), Ok)
        else:
            raise Refused(f"there is no quota on {prefix!r}")
        return 0

    options.credentials = read_credentials(options)
    return run(_list(servers)) if name == "list" else with_store(change, options)()


async def _list(servers: Servers, only: str | None = None) -> int:
    if (found := await _quotas(servers)) is None:
        raise Refused("the server runs Shoal 4.0.0, which cannot list its quotas")
    rows = []
    for prefix, usage in sorted(it for it in found.items() if only in (None, it[0])):
        numbers = ("-" if it is None else it for it in (*usage["bytes"], *usage["keys"]))
        rows.append([printable(prefix) or "(store)", *numbers, f"{share(usage):.0%}"])
    print(table(("prefix", "bytes", "max bytes", "keys", "max keys", "used"), rows))
    return 0


async def _quotas(servers: Servers) -> dict[str, Any] | None:
    """Return the current quotas, or None if only servers of 4.0.0 answer."""
    failures = []
    for address in servers.addresses:
        try:
            async with servers.get(address, "/status?quotas") as response:
                if "quotas" in (answer := json.loads(await response.read())):
                    return dict(answer["quotas"])
        except (Failed, ValueError) as error:
            failures.append(f"{address}: {error}")
    if len(failures) == len(servers.addresses):
        raise Refused(f"no server has listed the quotas: {'; '.join(failures)}")
    return None
