"""What the subcommands of `shoal token` do."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import groupby
from math import ceil
from typing import TypeAlias

import kvstore as kv
from shoal.base.parsing.text import printable
from shoal.base.process.terminal import table
from shoal.command.kv.actions import with_store
from shoal.command.token.declaration import declared_token, read_secret
from shoal.drivers.http.wire.tokens import check_name, new_secret
from shoal.drivers.raft_common.administration import rights
from shoal.errors import Refused
from shoal.remote.client import Client
from shoal.remote.token_admin import TokenAdmin

_Action: TypeAlias = Callable[[TokenAdmin, Client, argparse.Namespace], Awaitable[int]]

_OPEN = "warning: this server still gives a client without a token all rights"
_OVERTAKEN = (
    "warning: an earlier change of this token has not finished. If its command still runs, it can"
    " overwrite this one: end it, and check `shoal token list`"
)


def run(name: str, options: argparse.Namespace) -> int:
    """Run the subcommand, and return its exit code."""
    try:
        action, secrets = _plan(name, options)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    has_connected, refusals = False, list[Refused]()

    async def work(store: Client, options: argparse.Namespace) -> int:
        nonlocal has_connected
        has_connected, admin = True, store._backend.token_admin()  # noqa: SLF001
        code = await action(admin, store, options)
        if admin.is_open:
            print(_OPEN, file=sys.stderr)
        return code

    for secret, _ in groupby([options.credentials["token"], *secrets]):
        options.credentials["token"], has_connected = secret, False
        try:
            return with_store(work, options)()
        except Refused as error:
            if has_connected and secret:  # Without one, another host may just have been first.
                raise
            refusals.insert(0 if has_connected else len(refusals), error)
    raise refusals[0]


def _plan(name: str, options: argparse.Namespace) -> tuple[_Action, list[str | None]]:
    """Return the action, and the secrets to connect with if `$SHOAL_TOKEN` is refused."""
    if name == "list":
        return _list, []
    if name == "revoke":
        check_name(options.name)
        return _revoke, []
    if name == "create":
        created = new_secret()
        return partial(_create, declared_token(options, created), created), []
    secret = None if options.secret_file is None else read_secret(options.secret_file)
    token = declared_token(options, secret)
    if not (token.rules or token.management):
        raise ValueError("the rights replace the old ones: pass all that the token should have")
    # One line of a script must work both before and after the store has its first token.
    return partial(_set, token, secret), [None, secret] if secret and options.first else []


def _ttl(options: argparse.Namespace) -> kv.Milliseconds | None:
    return None if options.ttl is None else kv.seconds(max(options.ttl, 0.001))


async def _create(
    token: kv.Token, secret: str, admin: TokenAdmin, _: Client, options: argparse.Namespace
) -> int:
    await admin.set(token, secret, first=options.first, ttl=_ttl(options))
    print(secret)
    return 0


async def _set(
    token: kv.Token, secret: str | None, admin: TokenAdmin, _: Client, options: argparse.Namespace
) -> int:
    before = await admin.set(token, secret, first=options.first, ttl=(ttl := _ttl(options)))
    old = before.tokens.get(token.accessor)
    line = f"{token.accessor}: {rights(token)} (before: {rights(old) if old else 'no token'})"
    if old and old.expires is not None and ttl is None:
        has_expired = before.clock is not None and old.expires <= before.clock
        line += "; it has expired: renew it with --ttl" if has_expired else "; it keeps its expiry"
    print(printable(line))
    if admin.has_overtaken:
        print(_OVERTAKEN, file=sys.stderr)
    return 0


async def _list(admin: TokenAdmin, store: Client, _: argparse.Namespace) -> int:
    listing = await admin.listing()
    expiries = (it.expires or 0 for it in listing.tokens.values())
    if listing.clock is not None and max(expiries, default=0) > listing.clock:
        await store.execute(kv.Noop())  # The clock advances only with a write.
        listing = await admin.listing()
    rows = [
        [printable(name), printable(rights(token)) + _life(token, listing.clock)]
        for name, token in listing.tokens.items()
    ]
    print(table(("name", "rights"), rows, None))
    return 0


def _life(token: kv.Token, clock: int | None) -> str:
    if token.expires is None:
        return ""
    if clock is None:
        return "; it may have expired"
    left = ceil((token.expires - clock) / 1000)
    return f"; expires in {left} s" if left > 0 else "; expired"


async def _revoke(admin: TokenAdmin, _: Client, options: argparse.Namespace) -> int:
    if await admin.revoke(options.name):
        return 0
    print(f"there is no token {options.name!r}", file=sys.stderr)
    return 1
