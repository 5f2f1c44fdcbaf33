"""Celery beat on exactly one of three processes. Run this program instead of `celery beat`.

    export CELERY_BROKER_URL=redis://127.0.0.1
    python celery_beat.py n1 127.0.0.1:7001 &
    python celery_beat.py n2 127.0.0.1:7002 127.0.0.1:7001 &
    python celery_beat.py n3 127.0.0.1:7003 127.0.0.1:7001 &
    celery -A celery_beat worker

Tasks that are due while there is no leader are skipped.
"""

import logging
import signal
import time
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import closing
from threading import Event

from celery import Celery
from celery.beat import Scheduler

import shoal.sync

LOGGER = logging.getLogger(__name__)
app = Celery("celery_beat")
app.conf.beat_schedule = {"every-second": {"task": "report", "schedule": 1.0}}


@app.task(name="report")  # type: ignore[untyped-decorator]
def report() -> None:
    """Run the periodic task, on any worker."""
    print("report")


def lead(node: shoal.sync.Node, stopping: Event) -> None:
    """If elected within a second, send the due tasks until the stop or a lost leadership."""
    # The scheduler runs in this process: a child process would survive `kill -9` of the leader.
    leadership = node.election("beat").lead(node.name.encode(), timeout=1)
    with leadership as hold, closing(Scheduler(app)) as beat:
        print(f"{node.name} is the leader", flush=True)
        while not stopping.is_set():
            # In an outage, `is_held` alone stays true until it is too late for a tick.
            if not (node.transact(when=[shoal.txn.holding(hold)]) and hold.is_held):
                break
            time.sleep(max(0.0, min(beat.tick(), 1.0)))


def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers; it campaigns again after a lost leadership or any error."""
    logging.basicConfig()  # Celery logs broker errors instead of raising them
    stopping = Event()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: stopping.set())
    with shoal.sync.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        while not stopping.is_set():
            try:
                lead(node, stopping)
            except shoal.LockTimeout:
                pass
            except Exception as error:
                is_bug = not isinstance(error, shoal.ShoalError)
                LOGGER.warning("%s is not the leader: %s", name, error, exc_info=is_bug)
                time.sleep(1)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    main(args.name, args.address, *args.others)
