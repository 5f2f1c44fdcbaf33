"""Celery beat on exactly one of three processes. Run this program instead of `celery beat`.

    export CELERY_BROKER_URL=redis://127.0.0.1
    python celery_beat.py n1 127.0.0.1:7001 &
    python celery_beat.py n2 127.0.0.1:7002 127.0.0.1:7001 &
    python celery_beat.py n3 127.0.0.1:7003 127.0.0.1:7001 &
    celery -A celery_beat worker

Tasks that are due while there is no leader are skipped.
"""

import logging
import sys
import time
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import closing, suppress

from celery import Celery
from celery.beat import Scheduler

import shoal.sync

app = Celery("celery_beat")
app.conf.beat_schedule = {"every-second": {"task": "report", "schedule": 1.0}}


@app.task(name="report")  # type: ignore[untyped-decorator]
def report() -> None:
    """Run the periodic task, on any worker."""
    print("report")


def lead(node: shoal.sync.Node) -> None:
    """Wait to be elected, and send the tasks that are due until the leadership is lost."""
    # The scheduler runs in this process: a child process would survive `kill -9` of the leader.
    with node.election("beat").lead(node.name.encode()) as hold, closing(Scheduler(app)) as beat:
        print(f"{node.name} is the leader", flush=True)
        while hold.is_held:  # a blocking `with` block is not cancelled
            time.sleep(max(0.0, min(beat.tick(), 1.0)))


def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers; the server campaigns again after a lost leadership or an outage."""
    logging.basicConfig()  # Celery logs broker errors instead of raising them
    with shoal.sync.Node(name, directory=name, bind=address, join=others, expect=3) as node:
        while True:
            try:
                lead(node)
            except (shoal.LockLost, shoal.NoAnswer, shoal.OutcomeUnknown) as error:
                print(f"{name} is not the leader: {error}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    with suppress(KeyboardInterrupt):
        main(args.name, args.address, *args.others)
