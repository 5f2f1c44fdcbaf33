"""The implementations of the `shoal queue` subcommands."""

from __future__ import annotations

import argparse
import json
import sys
import time
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from math import inf
from typing import Final

from attrs import asdict

from shoal.base.parsing.text import printable
from shoal.base.process.run import report_if_slow
from shoal.base.process.terminal import table, terminal_width, width
from shoal.command.kv.actions import Work, with_store
from shoal.command.kv.output import shown
from shoal.coordination.queues.keys import QueueKeys
from shoal.coordination.queues.queue import DeadJob, Queue
from shoal.remote.client import Client

#: The number of dead jobs that are read at a time.
PAGE: Final = 100

#: The characters of an error or a value that a table shows.
SHOWN: Final = 60


def prepare(name: str, options: argparse.Namespace) -> Callable[[], int]:
    """Return a function that runs the subcommand `name` and returns its exit code."""
    return with_store(WORK[name], options)


async def put(store: Client, options: argparse.Namespace) -> int:
    queue = store.queue(options.name)
    with report_if_slow("waiting for the store"):
        id_ = await queue.put(options.value, deduplication_key=options.deduplication_key)
    print(json.dumps({"id": id_}) if options.json else id_)
    return 0


async def show(store: Client, options: argparse.Namespace) -> int:
    with report_if_slow("waiting for the store"):
        found = await QueueKeys(options.name).sample(store._backend)  # noqa: SLF001
    since = min(filter(None, found.oldest.values()), default=None)
    age = None if since is None else round(max(0.0, time.time() - since / 1000), 3)
    if options.json:
        print(json.dumps({**found.depth, "oldest_job_age_seconds": age}))
    else:
        row = (*found.depth.values(), "-" if age is None else f"{age:.0f} s")
        print(table((*found.depth, "oldest ready job"), [row], terminal_width()))
    return 0


async def dead(store: Client, options: argparse.Namespace) -> int:
    jobs = _dead_jobs(store.queue(options.name), options.limit or inf)
    if options.json:
        found = [asdict(it) | {"value": b64encode(it.value).decode()} async for it in jobs]
        print(json.dumps(found, indent=2))
    else:
        print(_listing([_row(each) async for each in jobs], terminal_width()))
    return 0


def _listing(rows: Sequence[Sequence[object]], room: int | None) -> str:
    """Return a table if it fits, or else a paragraph for each job. A wrapped ID is hard to copy."""
    heads = "id", "attempts", "failed", "error", "value"
    text = table(heads, rows)
    if room is None or max(map(width, text.splitlines())) <= room:
        return text
    return "\n\n".join("\n".join(map("{:<8}  {}".format, heads, row)) for row in rows)


def _row(job: DeadJob) -> tuple[object, ...]:
    failed = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(job.failed_at))
    error, value = printable(job.error), shown(job.value[: 4 * (SHOWN + 1)])
    return printable(job.id), job.attempts, failed, _shortened(error), _shortened(value)


def _shortened(text: str) -> str:
    return text if len(text) <= SHOWN else f"{text[: SHOWN - 3]}..."


async def _dead_jobs(queue: Queue, limit: float = inf) -> AsyncIterator[DeadJob]:
    after = None
    while limit:
        with report_if_slow("waiting for the store"):
            page = await queue.dead_jobs(limit=int(min(PAGE, limit)), after=after)
        if not page:
            return
        for job in page:
            yield job
        after, limit = page[-1].id, limit - len(page)


async def requeue(store: Client, options: argparse.Namespace) -> int:
    return await _change(store.queue(options.name), Queue.requeue_dead, "requeued", options)


async def delete(store: Client, options: argparse.Namespace) -> int:
    return await _change(store.queue(options.name), Queue.delete_dead, "deleted", options)


async def _change(
    queue: Queue,
    method: Callable[[Queue, str], Awaitable[bool]],
    verb: str,
    options: argparse.Namespace,
) -> int:
    done: list[str] = []
    missing: list[str] = []
    for id_ in dict.fromkeys(options.ids or [job.id async for job in _dead_jobs(queue)]):
        with report_if_slow("waiting for the store"):
            (done if await method(queue, id_) else missing).append(id_)
    if options.json:
        print(json.dumps({verb: done, "missing": missing}))
    else:
        print(f"{verb} {len(done)} job{'' if len(done) == 1 else 's'}")
        for id_ in missing:
            print(f"the queue {queue.name!r} has no dead job {id_!r}", file=sys.stderr)
    return int(bool(missing and options.ids))


WORK: Final[dict[str, Work]] = {
    "put": put,
    "show": show,
    "dead": dead,
    "requeue": requeue,
    "delete": delete,
}
