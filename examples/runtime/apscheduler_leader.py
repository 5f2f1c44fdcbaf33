"""APScheduler on exactly one of three processes: the elected leader runs the scheduler.

    python apscheduler_leader.py n1 127.0.0.1:7001 &
    python apscheduler_leader.py n2 127.0.0.1:7002 127.0.0.1:7001 &
    python apscheduler_leader.py n3 127.0.0.1:7003 127.0.0.1:7001 &

Runs that are due while there is no leader are skipped.
"""

import asyncio
import logging
import signal
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import suppress

from apscheduler.schedulers.asyncio import AsyncIOScheduler

import shoal

LOGGER = logging.getLogger(__name__)


async def report(name: str, token: int) -> None:
    """Run the job. A real job passes the fencing token to the resource that it changes."""
    print(f"{name} runs the job with fencing token {token}", flush=True)


async def lead(node: shoal.Node, stopping: asyncio.Event) -> None:
    """If elected within a second, run the scheduler until the stop or a lost leadership."""
    running = asyncio.Lock()

    async def job() -> None:
        with suppress(asyncio.CancelledError):  # APScheduler would log a lost leadership as a bug.
            async with running:
                # In an outage, the scheduler continues until it is too late for a job.
                if await node.transact(when=[shoal.txn.holding(hold)]) and hold.is_held:
                    await report(node.name, token)

    async with node.election("scheduler").lead(node.name.encode(), timeout=1) as hold:
        token = hold.fencing  # It is 0 once the leadership is lost.
        scheduler = AsyncIOScheduler()
        scheduler.add_job(job, "interval", seconds=1)
        scheduler.start()
        try:
            await stopping.wait()  # cancelled when the leadership is lost
            scheduler.pause()
            await running.acquire()  # lets a running job finish
        finally:
            scheduler.shutdown()  # also cancels running coroutine jobs


async def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers; it campaigns again after a lost leadership or any error."""
    stopping, loop = asyncio.Event(), asyncio.get_running_loop()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: loop.call_soon_threadsafe(stopping.set))
    async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        while not stopping.is_set():
            try:
                await lead(node, stopping)
            except shoal.LockTimeout:
                pass
            except Exception as error:
                is_bug = not isinstance(error, shoal.ShoalError)
                LOGGER.warning("%s is not the leader: %s", name, error, exc_info=is_bug)
                await asyncio.sleep(1)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    asyncio.run(main(args.name, args.address, *args.others))
