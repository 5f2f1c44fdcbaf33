"""What the subcommands of `shoal token` do."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable

from shoal.base.parsing.text import printable
from shoal.base.process.terminal import table
from shoal.command.kv.actions import with_store
from shoal.drivers.raft_common.administration import rights
from shoal.remote.client import Client

_OPEN = "warning: this server still gives a client without a token all rights"


def prepare(name: str, options: argparse.Namespace) -> Callable[[], int]:
    """Return a function that runs the subcommand, and returns its exit code."""
    action = {"create": _create, "list": _list, "revoke": _revoke}[name]

    async def work(store: Client, options: argparse.Namespace) -> int:
        if (await store._backend.token_admin().listing()).is_required is False:  # noqa: SLF001
            print(_OPEN, file=sys.stderr)
        try:
            return await action(store, options)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return with_store(work, options)


async def _create(store: Client, options: argparse.Namespace) -> int:
    given = {key: getattr(options, key) for key in ("write", "read", "admin", "first")}
    print(await store.create_token(options.name, **given))
    return 0


async def _list(store: Client, _: argparse.Namespace) -> int:
    rows = [[printable(name), printable(rights(it))] for name, it in (await store.tokens()).items()]
    print(table(("name", "rights"), rows, None))
    return 0


async def _revoke(store: Client, options: argparse.Namespace) -> int:
    if await store.revoke_token(options.name):
        return 0
    print(f"there is no token {options.name!r}", file=sys.stderr)
    return 1
