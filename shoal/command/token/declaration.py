"""Turns the flags of `shoal token create` and `set` into a token. Errors are `ValueError`."""

from __future__ import annotations

import argparse
import codecs
import sys
from contextlib import nullcontext
from pathlib import Path

from attrs import evolve

from kvstore.acl.rules import Level, Rule, Token
from shoal.drivers.http.wire.tokens import check_secret, new_token
from shoal.drivers.raft_common.administration import FLAGS
from shoal.errors import describe_os_error

_FILE_MAX = 4096


def declared_token(options: argparse.Namespace, secret: str | None) -> Token:
    token = new_token(
        options.name, secret or "", write=options.write, read=options.read, admin=options.admin
    )
    if "" in options.write_name:
        raise ValueError("--write-name needs the name of a key or a lock")
    more = [Rule("key", name, Level.WRITE) for name in dict.fromkeys(options.write_name)]
    more += [rule for flag, rule in FLAGS.items() if getattr(options, flag.replace("-", "_"))]
    if more and token.management:
        raise ValueError("an administrator's token may do everything, so it takes no other rights")
    return evolve(token, rules=(*token.rules, *more))


def read_secret(path: str) -> str:
    """Return the secret in a file, or for `-` on standard input. No error quotes either."""
    try:
        with nullcontext(sys.stdin.buffer) if path == "-" else Path(path).open("rb") as file:
            data = file.read(_FILE_MAX)
    except OSError as error:
        raise ValueError(f"--secret-file cannot be read: {describe_os_error(error)}") from None
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))  # as from PowerShell
    secret = data.decode("utf-16" if is_wide else "utf-8-sig", errors="replace").strip()
    if not secret:
        raise ValueError("--secret-file is empty: is a shell variable unset?")
    if "\0" in secret:
        raise ValueError("--secret-file has an unknown encoding: save it as UTF-8")
    if len(secret.split()) > 1:
        raise ValueError("--secret-file must contain only the secret, but it has several words")
    check_secret(secret)
    return secret
