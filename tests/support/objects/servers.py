"""Three simulated servers that a test restarts one at a time, waiting until each is ready."""

import asyncio

import shoal
from shoal.testing.runner.decorator import Failed, play
from tests.support.objects.editions import Old

NUMBERS = (1, 2, 3)


class Servers(dict):
    """Three nodes on the simulated host of the test, by number."""

    async def start(self, number, replicated, **options):
        join = [f"127.0.1.2:{7000 + it}" for it in NUMBERS if it != number]
        options |= {"bind": f"127.0.1.2:{7000 + number}", "join": join, "replicated": replicated}
        self[number] = shoal.Node(f"s{number}", directory=f"{number}", expect=3, **options)
        await self[number].start()

    async def wait_ready(self, *numbers):
        for _ in range(1000):
            if not (reason := " ".join(filter(None, (self[it].why_not_ready() for it in numbers)))):
                return
            await asyncio.sleep(0.01)
        raise AssertionError(reason)

    async def deploy(self, replicated, numbers=NUMBERS):
        for number in numbers:
            await self[number].close()
            await self.start(number, replicated)
            await self.wait_ready(number)

    def shop(self, name="shop", cls=Old):
        return self[1].replicated(name, cls)


def simulate(test, cls=Old, **options):
    async def run(cluster):
        await cluster.run(lambda: None, virtual_minutes=0)
        servers = Servers()
        await asyncio.gather(*(servers.start(it, {"shop": cls}, **options) for it in NUMBERS))
        await servers.wait_ready(*NUMBERS)
        await test(servers)
        await asyncio.gather(*(it.close() for it in servers.values()))

    try:
        play(run, 1, ["n1"], planned=())
    except Failed as failed:
        raise failed.__cause__ from None
