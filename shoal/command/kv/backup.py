"""`shoal kv export` and `shoal kv import`: keys as JSON, in the form of `consul kv export`.

A key that expires has one more field: `ttl`, in seconds, which starts again with the import.
An import advances the store's revision, so that fencing tokens are above the exported cluster's.
Sessions are not exported, and neither are the keys that they own. The import advances the counters
of `Create(sequence="counter")` past the numbers in the imported names.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import json
import re
import sys
from collections.abc import Iterable, Mapping
from itertools import islice
from pathlib import Path
from reprlib import repr as shortened

from kvstore.commands import Create, DeleteRange, Put, Txn
from kvstore.refusals import Refusal
from kvstore.results import PutOk, TxnOk
from shoal.errors import Refused
from shoal.parsing.durations import milliseconds
from shoal.parsing.text import decode_text, printable
from shoal.process.run import report_if_slow
from shoal.process.terminal import Progress
from shoal.remote.shoal import RemoteStore

#: How many keys are written at a time.
AT_ONCE = 32

#: The most numbers by which one import advances counters: each number costs one operation.
COUNTED_MAX = 1_000_000
#: Numbers per transaction, within the store's default limit of operations.
_STEP = 127
#: The zero-padded number at the end of a name that `Create` generated.
_NUMBER = re.compile(r"(?:0[0-9]{19}|0[0-9]{9}|(?<![0-9])0[0-9]{2,8})\Z")
_REVISION_DIGITS = 20


async def export(store: RemoteStore, options: argparse.Namespace) -> int:
    """Print the keys at one revision."""
    with report_if_slow("waiting for the store"):
        entries = await store.list(options.name)
    rows: list[dict[str, object]] = []
    _warn("owned by a session, not exported", [entry.key for entry in entries if entry.owner])
    entries = [entry for entry in entries if not entry.owner]
    locked = [entry.key for entry in entries if entry.lock_session]
    _warn("locked by a session, exported without the lock", locked)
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
    with report_if_slow("waiting for the store"):
        blocking = await store.skip_lost_revisions()
    if blocking:
        print(
            f"warning: {', '.join(blocking)} cannot be reached or must be upgraded, so revisions"
            " and fencing tokens may be lower than in the exported cluster. To advance them, import"
            " again once all servers are available",
            file=sys.stderr,
        )
    puts, count, progress = iter(options.puts), 0, Progress("importing")
    while some := list(islice(puts, AT_ONCE)):
        for put, result in zip(some, await asyncio.gather(*map(store.execute, some)), strict=True):
            if isinstance(result, Refusal):
                raise Refused(f"{put.key!r} was not written: {result}")
            count += 1
        progress.tell(f"{count} of {len(options.puts)} keys")
    progress.end()
    await _advance_counters(store, (put.key for put in options.puts))
    print(f"imported {count} key{'' if count == 1 else 's'}")
    return 0


async def _advance_counters(store: RemoteStore, keys: Iterable[str]) -> None:
    """Make new sequential keys sort after the imported ones, or warn where that is impossible."""
    highest: dict[str, int] = {}
    unordered = []
    for key in keys:
        if (found := _NUMBER.search(key)) is None:
            continue
        if len(found[0]) == _REVISION_DIGITS:
            unordered.append(key)
        else:
            directory = key[: key.rfind("/") + 1]
            highest[directory] = max(highest.get(directory, 0), int(found[0]))
    budget = COUNTED_MAX
    for directory, number in sorted(highest.items(), key=lambda each: each[1]):
        missing = number - await _consume_numbers(store, directory, 1)
        if missing > budget:
            unordered.append(directory)
            continue
        budget -= max(0, missing)
        steps = (min(_STEP, left) for left in range(missing, 0, -_STEP))
        while some := list(islice(steps, AT_ONCE)):
            await asyncio.gather(*(_consume_numbers(store, directory, step) for step in some))
    _warn("new sequential keys may sort before these imported ones", unordered)


async def _consume_numbers(store: RemoteStore, directory: str, count: int) -> int:
    """Advance a directory's counter without changing any key; return the last number used."""
    prefix = f"{directory}\x7fimport-"
    creates = (Create(prefix, sequence="counter"),) * count
    result = await store.execute(Txn(then=(*creates, DeleteRange(prefix))))
    if not isinstance(result, TxnOk):
        raise Refused(f"the keys were imported, but the counter of {directory!r} was not: {result}")
    last = result.results[-2]
    assert isinstance(last, PutOk)
    return int(last.key.removeprefix(prefix))


def _warn(problem: str, keys: list[str]) -> None:
    if keys:
        more = f" and {len(keys) - 3} more" if len(keys) > 3 else ""
        print(f"warning: {problem}: {printable(', '.join(keys[:3]))}{more}", file=sys.stderr)
