"""The soak test: `python -m tests.soak`.

Clients churn large values, jobs, locks, watches, a replicated object and connections. Meanwhile a
server is killed, the cluster grows to five servers and shrinks to three, and a backup is taken. The
backup is then restored. The test fails on any lost write, or if a server exceeds a limit.
"""

from __future__ import annotations

import argparse
import asyncio
import signal
import tempfile
import time
from pathlib import Path
from random import Random, SystemRandom

from tests.soak.cluster import MB, Cluster, shoal_store
from tests.soak.load import VALUE_BYTES, Load, verify

#: Seconds that the test may take in addition to `--seconds`, before it is considered stuck.
GRACE = 420

BEGAN = time.monotonic()


def say(text):
    print(f"{time.monotonic() - BEGAN:6.1f} s  {text}", flush=True)


async def operate(cluster, load, rng, pause):
    """Disturb the cluster; return the records from before and after its backup."""
    await asyncio.sleep(pause)
    victim = rng.choice(cluster.running)
    say(f"killing {victim.name}")
    await victim.stop(signal.SIGKILL)
    await asyncio.sleep(pause)
    await cluster.start(victim.name)
    say("growing to five servers")
    await cluster.start("n4", "n5")
    await cluster.settle(5)
    await asyncio.sleep(pause)
    await cluster.command("transfer")
    leader = cluster.servers[await cluster.settle(5)]
    say(f"removing the leader, {leader.name}, and a stopped server")
    await cluster.command("remove", leader.name)
    await leader.stop()
    await (stopped := rng.choice(cluster.running)).stop()
    await cluster.command("remove", stopped.name)
    await cluster.settle(3)
    await asyncio.sleep(pause)
    say("taking a backup")
    before = load.copy()
    await cluster.command("backup", cluster.folder / "backup")
    after = load.copy()
    await asyncio.sleep(pause)
    return before, after


async def soak(cluster, options):
    await cluster.start("n1", "n2", "n3")
    load = Load(cluster, options.seed)
    async with asyncio.TaskGroup() as group:
        group.create_task(load.run())
        before, after = await operate(cluster, load, Random(options.seed), options.seconds / 5)
        load.is_stopping = True
    written = load.counts["overwrite"] * VALUE_BYTES // MB
    say(f"{written} MB of large values; {dict(sorted(load.counts.items()))}")
    fencing = await verify(cluster.url, load.record, load.record)
    assert fencing > load.record.fencing
    for server in cluster.running:
        await server.stop()
    say("restoring the backup")
    await shoal_store("restore", cluster.folder / "backup", cluster.folder / "m1", "--name", "m1")
    await cluster.start("m1", "m2", "m3")
    await cluster.settle(3)
    assert await verify(cluster.url, before, after) > fencing, "a fencing token went back"


async def supervise(folder, options):
    cluster = Cluster(folder, options.memory * MB, options.disk * MB)
    try:
        async with asyncio.timeout(options.seconds + GRACE), asyncio.TaskGroup() as group:
            limits = group.create_task(cluster.enforce_limits())
            await soak(cluster, options)
            limits.cancel()
    except BaseException:
        for server in cluster.servers.values():
            print(f"--- {server.name}", *server.log.read_text().splitlines()[-25:], sep="\n")
        raise
    finally:
        for server in cluster.running:
            server.kill()
    for server in cluster.servers.values():
        assert "Traceback" not in server.log.read_text(), server.log.read_text()
    say(
        f"nothing lost; peaks: {cluster.memory // MB} MB of memory, {cluster.disk // MB} MB of disk"
    )


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    add = parser.add_argument
    add("--seconds", type=float, default=140, help="time under load, besides the operations")
    add("--memory", type=int, default=350, metavar="MB", help="the limit for each server")
    add("--disk", type=int, default=300, metavar="MB", help="the limit for each server")
    add("--seed", type=int, default=SystemRandom().getrandbits(32))
    options = parser.parse_args()
    say(f"--seed {options.seed}")
    with tempfile.TemporaryDirectory(prefix="shoal-soak-") as folder:
        asyncio.run(supervise(Path(folder), options))


if __name__ == "__main__":
    main()
