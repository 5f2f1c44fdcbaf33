"""Many remote clients at real `RaftDriver`s, in the model of `bench_crowd`."""

import asyncio
import json
import subprocess
import sys

import pytest

from raft.sessions import remote
from shoal.drivers import RaftClient
from tests.benchmarks import bench_crowd
from tests.support.source import ROOT

pytestmark = pytest.mark.simulation


def in_process(function, *arguments):
    """Return the result of a function of this module. The model takes over its process's clock."""
    program = f"import json, {__name__} as m; print(json.dumps(m.{function.__name__}{arguments}))"
    return json.loads(subprocess.check_output([sys.executable, "-c", program], cwd=ROOT))


def recovery(fault, route):
    service = bench_crowd.Service(1, 10_000)  # with the benchmark's limit on sessions
    return service.run(bench_crowd.crowd(service, fault, route, 300, 0.3, 5.0))[0]


@pytest.mark.parametrize(
    ("fault", "route"), [("pause", "listed"), ("partition", "listed"), ("restart", "balancer")]
)
def test_a_crowd_recovers(fault, route):
    assert in_process(recovery, fault, route) <= 15


def election(batch, seed):
    """Return the retry-after of each refusal by a server without a leader."""

    def decode(request, data, original=remote.decode_reply):
        reply = original(request, data)
        if reply.status is remote.Status.DROPPED and reply.leader is None:
            delays.append(reply.retry_after)
        return reply

    async def write(client, start):
        await client.submit(b"")
        await asyncio.sleep(start + 3.5 - bench_crowd.now())  # until no server has a leader
        await client.submit(b"")

    async def main():
        await service.start()
        clients = [RaftClient(bench_crowd.NAMES, service.call, batch=batch) for _ in range(20)]
        callers = [asyncio.create_task(write(each, bench_crowd.now())) for each in clients * 32]
        await asyncio.sleep(0.9)
        service.cost = 0.001
        service.cut_off.update(bench_crowd.NAMES)
        await asyncio.sleep(3)
        service.cut_off.clear()
        await asyncio.gather(*callers)
        return delays

    delays, service, remote.decode_reply = [], bench_crowd.Service(seed, 20), decode
    return service.run(main())


@pytest.mark.parametrize("batch", [False, True])
def test_an_election_causes_no_pause_for_20_busy_clients(batch, seed):
    delays = in_process(election, batch, seed)

    assert len(delays) > 20
    assert not any(delays)
