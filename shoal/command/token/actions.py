"""What the subcommands of `shoal token` do."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable

from attrs import evolve

import kvstore as kv
from shoal.base.parsing.text import printable
from shoal.base.process.terminal import table
from shoal.command.kv.actions import with_store
from shoal.drivers.http.wire.tokens import check_secret, new_secret, new_token
from shoal.drivers.raft_common.administration import FLAGS, rights
from shoal.remote.client import Client
from shoal.remote.token_admin import TokenAdmin

_OPEN = "warning: this server still gives a client without a token all rights"


def prepare(name: str, options: argparse.Namespace) -> Callable[[], int]:
    """Return a function that runs the subcommand, and returns its exit code."""
    action = {"create": _create, "set": _set, "list": _list, "revoke": _revoke}[name]

    async def work(store: Client, options: argparse.Namespace) -> int:
        if (await _admin(store).listing()).is_required is False:
            print(_OPEN, file=sys.stderr)
        try:
            return await action(store, options)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return with_store(work, options)


def _admin(store: Client) -> TokenAdmin:
    return store._backend.token_admin(store.lock)  # noqa: SLF001


def _token(options: argparse.Namespace, secret: str | None) -> kv.Token:
    given = {key: getattr(options, key) for key in ("write", "read", "admin")}
    token = new_token(options.name, secret or "", **given)
    if "" in options.write_name:
        raise ValueError("--write-name needs the name of a key or a lock")
    more = [kv.Rule("key", it, kv.Level.WRITE) for it in options.write_name]
    more += [rule for flag, rule in FLAGS.items() if getattr(options, flag.replace("-", "_"))]
    if more and token.management:
        raise ValueError("an administrator's token may do everything, so it takes no other rights")
    return evolve(token, rules=(*token.rules, *more))


async def _store(store: Client, options: argparse.Namespace, secret: str | None) -> kv.Token | None:
    ttl = None if options.ttl is None else kv.seconds(max(options.ttl, 0.001))
    return await _admin(store).set(_token(options, secret), secret, first=options.first, ttl=ttl)


async def _create(store: Client, options: argparse.Namespace) -> int:
    await _store(store, options, secret := new_secret())
    print(secret)
    return 0


async def _set(store: Client, options: argparse.Namespace) -> int:
    secret = None
    if options.secret_file:
        check_secret(secret := options.secret_file.read(1000).decode(errors="replace").strip())
    if (new := rights(_token(options, secret))) == "none":
        raise ValueError("the rights replace the old ones: pass all that the token should have")
    old = await _store(store, options, secret)
    print(printable(f"{options.name}: {new} (before: {rights(old) if old else 'no token'})"))
    return 0


async def _list(store: Client, _options: argparse.Namespace) -> int:
    _, found, clock = await _admin(store).listing()
    if clock is not None and any((it.expires or 0) > clock for it in found.values()):
        await store.execute(kv.Noop())  # The clock of an idle store stands still.
        _, found, clock = await _admin(store).listing()
    rows = [
        [printable(name), printable(rights(it)) + _life(it, clock)] for name, it in found.items()
    ]
    print(table(("name", "rights"), rows, None))
    return 0


def _life(token: kv.Token, clock: int | None) -> str:
    if token.expires is None:
        return ""
    if clock is None:
        return "; it may have expired"
    left = (token.expires - clock) / 1000
    return f"; expires in {left:.0f} s" if left > 0 else "; expired"


async def _revoke(store: Client, options: argparse.Namespace) -> int:
    if await store.revoke_token(options.name):
        return 0
    print(f"there is no token {options.name!r}", file=sys.stderr)
    return 1
