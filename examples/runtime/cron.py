"""Cron with leader election: each second's job runs at most once, even if processes are killed.

The leader claims a second in the store before it runs the job. The job is skipped if the leader
dies between those two steps, or if there is no leader during that second.

python cron.py n1 127.0.0.1:7001 &
python cron.py n2 127.0.0.1:7002 127.0.0.1:7001 &
python cron.py n3 127.0.0.1:7003 127.0.0.1:7001 &
"""

import asyncio
import os
import signal
import time
from argparse import ArgumentParser, RawTextHelpFormatter

import shoal

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback
stopping = asyncio.Event()


async def main(name: str, address: str, *others: str) -> None:
    async def job(_: shoal.Hold) -> None:
        last = await node.get("runs")
        slot, count = map(int, last.value.split()) if last else (0, 0)
        if (now := int(time.time())) > slot:
            claim = f"{now} {count + 1}".encode()
            await node.put("runs", claim, if_revision=last.mod_revision if last else 0)
            print(f"{name} does run {count + 1}, of second {now}", flush=True)
        await asyncio.sleep(1 - time.time() % 1)

    async with shoal.Node(
        name, directory=name, bind=address, join=others, key=KEY, expect=3
    ) as node:
        await node.election("cron", ttl=2.0).lead().work(job, interval=0, stop=stopping)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    with asyncio.Runner() as runner:
        for number in signal.SIGINT, signal.SIGTERM:
            signal.signal(number, lambda *_: runner.get_loop().call_soon_threadsafe(stopping.set))
        runner.run(main(args.name, args.address, *args.others))
