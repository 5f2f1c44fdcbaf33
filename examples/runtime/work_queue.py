"""A shared work queue. Each task runs at least once, even if a server fails.

python work_queue.py n1 127.0.0.1:7001 &
python work_queue.py n2 127.0.0.1:7002 127.0.0.1:7001 &
python work_queue.py n3 127.0.0.1:7003 127.0.0.1:7001 &
"""

import asyncio
import os
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import suppress
from random import random
from uuid import uuid4

import shoal

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback


async def work(node: shoal.Node) -> None:
    """Run up to four tasks at a time. A dead worker's tasks return to the queue after `ttl`."""

    async def handle(job: shoal.Job) -> None:
        await asyncio.sleep(random())  # the work, which must be idempotent
        print("done", job.value.decode(), "by", node.name, flush=True)

    # Ctrl-C cancels this call, which then lets the running tasks finish.
    await node.queue("tasks", ttl=5.0).work(handle, concurrency=4)


async def order(node: shoal.Node) -> None:
    """Put ten tasks into the queue."""
    queue = node.queue("tasks")
    for _ in range(10):
        task = uuid4().hex[:8]
        await queue.put(task.encode())
        print("new", task, flush=True)
        await asyncio.sleep(2 * random())


async def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers."""
    async with (
        shoal.Node(name, directory=name, bind=address, join=others, key=KEY, expect=3) as node,
        asyncio.TaskGroup() as group,
    ):
        group.create_task(work(node))
        group.create_task(order(node))


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    with suppress(KeyboardInterrupt):
        asyncio.run(main(args.name, args.address, *args.others))
