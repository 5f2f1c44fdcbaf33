"""Celery beat on exactly one of three processes. Run this program instead of `celery beat`.

    export CELERY_BROKER_URL=redis://127.0.0.1
    python celery_beat.py n1 127.0.0.1:7001 &
    python celery_beat.py n2 127.0.0.1:7002 127.0.0.1:7001 &
    python celery_beat.py n3 127.0.0.1:7003 127.0.0.1:7001 &
    celery -A celery_beat worker

Tasks that are due while there is no leader are skipped.
"""

import logging
import os
import signal
import time
from argparse import ArgumentParser, RawTextHelpFormatter
from functools import lru_cache
from threading import Event
from typing import Any

from celery import Celery
from celery.beat import Scheduler

import shoal.sync

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback
app = Celery("celery_beat")
app.conf.beat_schedule = {"every-second": {"task": "report", "schedule": 1.0}}


@app.task(name="report")  # type: ignore[untyped-decorator]
def report() -> None:
    """Run the periodic task, on any worker."""
    print("report")


def lead(node: shoal.sync.Node, stopping: Event) -> None:
    """Send the due tasks whenever this process is the leader, until the stop."""

    # The scheduler runs in this process: a child process would survive `kill -9` of the leader.
    # Each leadership has a new one, because an old one would repeat what other leaders have sent.
    @lru_cache(maxsize=1)
    def scheduler(token: int) -> Any:
        print(f"{node.name} is the leader, with fencing token {token}", flush=True)
        return Scheduler(app)

    def tick(hold: shoal.sync.Hold) -> None:
        time.sleep(max(0.0, min(scheduler(hold.fencing).tick(), 1.0)))

    node.election("beat").lead().work(tick, interval=0, stop=stopping)


def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers."""
    logging.basicConfig()  # Celery logs broker errors instead of raising them
    stopping = Event()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: stopping.set())
    with shoal.sync.Node(
        name, directory=name, bind=address, join=others, key=KEY, expect=3
    ) as node:
        lead(node, stopping)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    main(args.name, args.address, *args.others)
