"""Delays the messages to a `RaftDriver`, and plants a read that joins an earlier quorum check.

Both are switched on by files in the run's folder.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import patch

#: After a server's name: it receives Raft's messages `DELAY` seconds late.
LAGS = ".lags"
DELAY = 0.5
#: A follower's read joins the `ReadIndex` request that is in flight.
JOINS = "reads-join"


def lagging(folder: Path) -> str:
    """Return the name of the server that lags, or ""."""
    return next((mark.stem for mark in folder.glob(f"*{LAGS}")), "")


def install(folder: Path, name: str) -> None:
    """Make the server in this process obey the files. Call it after `disk.record`."""
    from raft.server.reads import Reads  # noqa: PLC0415
    from shoal.drivers import RaftDriver  # noqa: PLC0415

    receive, ask = RaftDriver.receive, Reads._ask
    lags, joins = folder / f"{name}{LAGS}", folder / JOINS

    def receive_late(driver: RaftDriver[Any], data: bytes) -> None:
        if lags.exists():
            asyncio.get_running_loop().call_later(DELAY, receive, driver, data)
        else:
            receive(driver, data)

    def join(reads: Reads) -> None:
        if reads._asked and joins.exists():
            reads._asked[max(reads._asked)][1].extend(reads._unasked)
            reads._unasked.clear()
        ask(reads)

    patch.object(RaftDriver, "receive", receive_late).start()
    patch.object(Reads, "_ask", join).start()
