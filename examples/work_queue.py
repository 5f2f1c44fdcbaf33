"""A shared work queue. Each task runs at least once, even if a server fails.

python work_queue.py n1 127.0.0.1:7001 & python work_queue.py n2 127.0.0.1:7002 127.0.0.1:7001 & ...
"""

import asyncio
import sys
from contextlib import suppress
from random import random
from uuid import uuid4

import shoal


async def order(node: shoal.Node) -> None:
    """Put ten tasks into the queue."""
    queue = node.queue("tasks")
    for _ in range(10):
        task = uuid4().hex[:8]
        await queue.put(task.encode())
        print("new", task, flush=True)
        await asyncio.sleep(2 * random())


async def work(node: shoal.Node) -> None:
    """Process tasks one at a time. A dead worker's task returns to the queue after `ttl`."""
    queue = node.queue("tasks", ttl=5.0)
    while True:
        with suppress(shoal.LockLost):  # the claim expired, so the task is delivered again
            async with queue.take() as job:
                await asyncio.sleep(random())  # the work, which must be idempotent
                print("done", job.value.decode(), "by", node.name, flush=True)


async def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers."""
    async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        await asyncio.gather(order(node), work(node))


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(f"usage: {sys.argv[0]} NAME ADDRESS [ADDRESS OF ANOTHER]...")
    with suppress(KeyboardInterrupt):
        asyncio.run(main(*sys.argv[1:]))
