"""APScheduler on exactly one of three processes: the elected leader runs the scheduler.

    python apscheduler_leader.py n1 127.0.0.1:7001 &
    python apscheduler_leader.py n2 127.0.0.1:7002 127.0.0.1:7001 &
    python apscheduler_leader.py n3 127.0.0.1:7003 127.0.0.1:7001 &

Runs that are due while there is no leader are skipped.
"""

import asyncio
import os
import signal
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import suppress

from apscheduler.schedulers.asyncio import AsyncIOScheduler

import shoal

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback


async def report(name: str, token: int) -> None:
    """Run the job. A real job passes the fencing token to the resource that it changes."""
    print(f"{name} runs the job with fencing token {token}", flush=True)


async def lead(node: shoal.Node, stopping: asyncio.Event) -> None:
    """Run the scheduler whenever this process is the leader, until the stop."""

    async def schedule(hold: shoal.Hold) -> None:
        token, running = hold.fencing, asyncio.Lock()

        async def job() -> None:
            with suppress(asyncio.CancelledError):  # APScheduler would log a loss as a bug.
                async with running:
                    # `work` confirms the hold only before the scheduler starts.
                    if await node.transact(when=[shoal.txn.holding(hold)]) and hold.is_held:
                        await report(node.name, token)

        scheduler = AsyncIOScheduler()
        scheduler.add_job(job, "interval", seconds=1)
        scheduler.start()
        try:
            await stopping.wait()  # cancelled when the leadership is lost
            scheduler.pause()
            await running.acquire()  # lets a running job finish
        finally:
            scheduler.shutdown()  # also cancels running coroutine jobs

    await node.election("scheduler").lead().work(schedule, stop=stopping)


async def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers."""
    stopping, loop = asyncio.Event(), asyncio.get_running_loop()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: loop.call_soon_threadsafe(stopping.set))
    async with shoal.Node(
        name, directory=name, bind=address, join=others, key=KEY, expect=3
    ) as node:
        await lead(node, stopping)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    asyncio.run(main(args.name, args.address, *args.others))
