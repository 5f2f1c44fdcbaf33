"""A cluster of one server. Child processes import this file, so it imports no simulator."""

from contextlib import asynccontextmanager

import kvstore as kv
import shoal
from raft import Config
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from tests.support.waiting import wait_until

QUICK = Config(election_timeout=0.02, heartbeat_interval=0.004)


class Disk(MemoryStorage):
    is_broken = False

    def write(self, *arguments):
        if self.is_broken:
            raise OSError("a broken disk")
        return super().write(*arguments)


def lone(disk=None):
    return RaftDriver(kv.Replica(), "a", disk or Disk(), send=print, initial=["a"], config=QUICK)


@asynccontextmanager
async def serve(server, grace=60):
    async with server, shoal.DriverCoordinator(server, grace=grace) as store:
        yield store


def wait_for_the_stop(store):
    wait_until(lambda: store._original._backend.drain.is_stopping)
