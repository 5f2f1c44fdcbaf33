"""`shoal kv export` and `shoal kv import`: keys as JSON, in the form of `consul kv export`.

A key that expires has one more field: `ttl`, in seconds, which starts again with the import.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import json
import sys
from collections.abc import Mapping
from itertools import islice
from pathlib import Path
from reprlib import repr as shortened

from kvstore.commands import Put
from kvstore.refusals import Refusal
from shoal.errors import Refused
from shoal.parsing.durations import milliseconds
from shoal.parsing.text import decode_text
from shoal.process.run import report_if_slow
from shoal.process.terminal import Progress
from shoal.remote.shoal import RemoteStore

#: How many keys are written at a time.
AT_ONCE = 32


async def export(store: RemoteStore, options: argparse.Namespace) -> int:
    """Print the keys at one revision."""
    with report_if_slow("waiting for the store"):
        entries = await store.list(options.name)
    rows: list[dict[str, object]] = []
    for entry in entries:
        value = base64.b64encode(entry.value).decode()
        rows.append({"key": entry.key, "flags": entry.flags, "value": value})
        if entry.ttl is not None:
            rows[-1]["ttl"] = entry.ttl / 1000
    print(json.dumps(rows, indent="\t"))
    return 0


def read_backup(name: str | None) -> list[Put]:
    """Return the commands that write the keys of a file, or of standard input without one.

    Raises:
        Refused: It is not the output of `export`.
    """
    data = sys.stdin.buffer.read() if name is None else Path(name).read_bytes()
    try:
        return [_put(row) for row in json.loads(decode_text(data))]
    except (LookupError, TypeError, ValueError) as error:
        where = name or "standard input"
        text = f"{where} is not the output of `export`: {type(error).__name__}: {error}"
        raise Refused(text) from error


def _put(row: Mapping[str, object]) -> Put:
    """Return the command that writes a key of the file."""
    match {"flags": 0, "ttl": None, **row}:
        case {
            "key": str(key),
            "value": (str() | None) as text,
            "flags": int(flags),
            "ttl": (int() | float() | None) as ttl,
        }:
            life = None if ttl is None else milliseconds("ttl", ttl)
            return Put(key, base64.b64decode(text or "", validate=True), flags=flags, ttl=life)
    raise ValueError(f"not a key with its value: {shortened(row)}")


async def import_(store: RemoteStore, options: argparse.Namespace) -> int:
    """Write the keys of the file; other keys are not changed."""
    puts, count, progress = iter(options.puts), 0, Progress("importing")
    while some := list(islice(puts, AT_ONCE)):
        for put, result in zip(some, await asyncio.gather(*map(store.execute, some)), strict=True):
            if isinstance(result, Refusal):
                raise Refused(f"{put.key!r} was not written: {result}")
            count += 1
        progress.tell(f"{count} of {len(options.puts)} keys")
    progress.end()
    print(f"imported {count} key{'' if count == 1 else 's'}")
    return 0
