"""Three simulated servers without faults, for tests of progress in virtual time."""

import asyncio

import shoal
from shoal.testing.runner.decorator import play

HOSTS = ["n1", "n2", "n3"]
URL = "shoal://n1,n2,n3"


def with_servers(story, seed=1, **options):
    """Run `story(cluster, nodes)`, where `nodes` maps names to servers, with the leader first."""
    nodes = {}

    async def serve(name, address, *others):
        options.update(directory="data", expect=3)
        async with shoal.Node(name, bind=address, join=others, **options) as nodes[name]:
            await asyncio.Future()

    async def test(cluster):
        await cluster.run(serve, virtual_minutes=0.1)
        leader = next(it for it in nodes if nodes[it].machine.store.raft.role.name == "LEADER")
        await story(cluster, {leader: nodes[leader]} | nodes)

    play(test, seed, HOSTS, planned=())
