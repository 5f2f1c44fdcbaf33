"""Test servers on a thread of the test's process, for tests that patch or inspect them."""

from contextlib import closing, contextmanager

from shoal.runtime.servers.common.hosting import Host
from shoal.runtime.servers.common.testing import RunningServer


@contextmanager
def in_process(kind, **options):
    with closing(Host()) as host:
        host.open(kind, 1, options)
        running = RunningServer(host)
        running.hosted = host.servers[0]
        yield running
