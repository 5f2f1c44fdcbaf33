"""Overloads and healthy loads, in virtual time: `python -m tests.benchmarks.bench_overload`.

Unless a scenario says otherwise, there are three servers, `apply` takes 20 ms and a sync 1 ms,
arrivals are a Poisson process, and callers wait for the request timeout. Loads are multiples of the
capacity. The `ok_` loads are healthy: every call can succeed.

    good      successful calls as a share of the capacity, from the tenth second of an overload; as
              a share of all calls that a scenario judges; or the time for which locks were held
    failed    the judged calls that failed, by their last error
    p99       seconds, over the successful calls
    recovery  seconds after the overload or fault until every new call succeeds promptly

With `--seeds 1 2 3`, a cell has the median of the seeds, and the worst in parentheses.

Each rule of admission control has a scenario that is clearly worse without it. Their limits are in
tests/simulation/test_overload_rules.py.

    rule            scenario                          without the rule

    In raft/statemachine/overload/waiting.py:
    patience        twice_short_timeouts              no goodput
    ageing          patient_beside_impatient          half of the calls fail
    prediction      ten_times                         calls wait for the whole timeout
    growth          stall_uncancelled_light           recovery takes three times as long
    shedding        ten_times                         as for prediction, which starts it
    minimum wait    retries_without_pause             25 times as many refusals
    probing         pool_after_flood                  the workers are refused for good
    calm            burst_after_flood                 half of the calls are refused

    In raft/statemachine/overload/admission.py:
    count           twice_impatient                   no goodput
      even queues   ok_workers_start_at_once          half of the calls are refused
    short backlog   locks_beside_slow_syncs           the locks are lost
    horizon         slow_sync_impatient               a quarter less goodput
      its floor     ok_timeouts_below_one_sync        most calls are refused
    fast start      ok_burst_slow_sync                half of the calls fail
    first window    restart_with_callers              recovery takes several times as long
    timeouts        stall_of_applications             recovery takes several times as long
    half batches    stall_slow_sync                   recovery takes twice as long
    size            locks_on_slow_links               the locks are lost
    base delay      slow_sync_large_commands          a third of the goodput
      measured      ok_large_commands_slow_followers  most calls are refused
    busy link       locks_on_slow_links               the locks are lost
      own syncs     ok_burst_slows_disks              a third of the calls time out
    first size      locks_beside_a_burst              the locks are lost
    pauses          restart_under_flood               the server never catches up
      for backlogs  restart_under_uneven_flood        the same, also without the shorter backlog
    urgency         locks_while_a_server_returns      the locks are lost
    `ReadWindow`    writes_beside_read_flood          nearly all writes fail

    In raft/statemachine/overload/urgency.py:
    time            locks_beside_renewal_flood        the locks are lost
    bytes           locks_beside_large_renewals       the locks are lost
    reserve         locks_beside_renewal_flood        the flooded server's lock is lost

Two details show only without a `RaftDriver`, in tests/raft/statemachine: the horizon's exception
for shared links (`test_servers_that_share_a_slow_link...`), and the admission by each arrival
(`test_two_servers_under_overload...`).
"""

import argparse
import math
import multiprocessing
from asyncio import sleep
from collections import Counter
from functools import partial
from statistics import median

import kvstore as kv
import shoal
from tests.benchmarks.overload_model import (
    DRAW,
    LOOP,
    RENEWAL,
    Callers,
    Cluster,
    LockService,
    Remote,
    Store,
    command,
    hold_locks,
    now,
    put,
    raft_clients,
    simulate,
)

SCENARIOS = {}
IMPATIENT = {"patience": 2, "tries": 3}


def scenario(function):
    SCENARIOS[function.__name__] = function
    return function


# --- overloads


@scenario
async def twice():
    """Twice the capacity, at the leader."""
    return await Callers((await Cluster()).leader).overload(50, 2)


@scenario
async def ten_times():
    """Ten times the capacity, at all servers."""
    return await Callers((await Cluster()).all).overload(50, 10, 30)


@scenario
async def twice_impatient():
    """Twice; callers wait 2 s and try three times."""
    return await Callers((await Cluster()).all, **IMPATIENT).overload(50, 2, 30)


@scenario
async def twice_uncancelled():
    """The same, but the server is not told that they left."""
    return await Callers((await Cluster()).all, cancels=False, **IMPATIENT).overload(50, 2)


@scenario
async def twice_slow_sync():
    """Twice; a sync takes 0.6 s."""
    return await Callers((await Cluster(sync=0.6)).all).overload(50, 2, prompt=3.5)


@scenario
async def twice_remote():
    """Twice, from 20 `RemoteClient`s."""
    cluster = await Cluster()
    return await Callers([Remote(cluster) for _ in range(20)]).overload(50, 2, 30)


@scenario
async def twice_remote_slow_sync():
    """The same, but a sync takes 0.6 s."""
    cluster = await Cluster(sync=0.6)
    return await Callers([Remote(cluster) for _ in range(20)]).overload(50, 2, 30, prompt=3.5)


@scenario
async def twice_one_address():
    """Twice, from 20 `RemoteClient`s, through a balancer that rotates over the servers."""
    cluster = await Cluster()
    return await Callers([Remote(cluster, cluster.all) for _ in range(20)]).overload(50, 2, 30)


@scenario
async def twice_one_address_slow_sync():
    """The same, but a sync takes 0.6 s."""
    cluster = await Cluster(sync=0.6)
    clients = [Remote(cluster, cluster.all) for _ in range(20)]
    return await Callers(clients).overload(50, 2, 30, prompt=3.5)


@scenario
async def twice_one_follower():
    """Twice, from 20 `RemoteClient`s that reach only one follower."""
    cluster = await Cluster()
    return await Callers([Remote(cluster, cluster.follower) for _ in range(20)]).overload(50, 2, 30)


@scenario
async def twice_raft_clients():
    """Twice, from 20 `RaftClient`s."""
    return await Callers(raft_clients(await Cluster())).overload(50, 2, 30)


@scenario
async def twice_raft_clients_slow_sync():
    """The same, but a sync takes 0.6 s."""
    return await Callers(raft_clients(await Cluster(sync=0.6))).overload(50, 2, 30, prompt=3.5)


@scenario
async def twice_raft_clients_one_address():
    """Twice, from 20 `RaftClient`s, through a balancer that rotates over the servers."""
    cluster = await Cluster()
    return await Callers(raft_clients(cluster, cluster.all)).overload(50, 2, 30)


@scenario
async def twice_raft_clients_one_address_slow_sync():
    """The same, but a sync takes 0.6 s."""
    cluster = await Cluster(sync=0.6)
    return await Callers(raft_clients(cluster, cluster.all)).overload(50, 2, 30, prompt=3.5)


async def after_a_stall(load, seconds, cluster, prompt=1.0, limit=45, **options):
    callers = Callers(cluster.all, **options)
    await callers.offer(load, 3)
    cluster.stall(seconds)
    await callers.offer(load, seconds)
    return {"recovery": await callers.recovery(load, prompt, limit)}


@scenario
async def stall():
    """Half; disks stall for 10 s; callers wait 2 s and try three times."""
    return await after_a_stall(25, 10, await Cluster(), **IMPATIENT)


@scenario
async def stall_uncancelled():
    """The same at 0.6, with a stall of 6 s, and the server is not told."""
    return await after_a_stall(30, 6, await Cluster(), cancels=False, **IMPATIENT)


@scenario
async def slow_link():
    """200 callers of 10 kB on 1 Mbit/s."""
    callers = Callers((await Cluster(0, bits=1e6)).leader, lambda: command(10_000))
    callers.loop(200, 40)
    start = now()
    await sleep(40)
    result = {"good": callers.goodput(start + 10, now()) / 6.1, "p99": callers.p99(start + 10)}
    return result | {"recovery": await callers.recovery(1.5)}


@scenario
async def writes_beside_read_flood():
    """Writes at 0.25 beside reads at three times the capacity; judges the writes."""
    cluster = await Cluster()
    Callers(cluster.leader, method="query").offer(150, 25)
    await (writes := Callers(cluster.leader)).offer(12, 25)
    return await writes.healthy()


@scenario
async def reads_beside_write_flood():
    """Reads at 0.3 on a follower, beside writes at twice on the leader; judges the reads."""
    cluster = await Cluster()
    Callers(cluster.leader).offer(100, 50)
    await (reads := Callers(cluster.follower, method="query")).offer(15, 50)
    return await reads.healthy()


@scenario
async def lock_beside_flood():
    """A lock beside five times the capacity on its server; judges how long it is held."""
    cluster = await Cluster(application=Store)
    flood = Callers(cluster.leader, put)
    return await hold_locks(cluster.leader, lambda: flood.offer(250, 30))


@scenario
async def slightly_over():
    """1.2 times the capacity for 80 s."""
    return await Callers((await Cluster(0.04)).leader).overload(25, 1.2, 80)


@scenario
async def twice_mixed_costs():
    """Twice; one command in ten takes 190 ms, and the others 1 ms."""
    return await Callers((await Cluster()).all, mixed).overload(50, 2, prompt=2)


@scenario
async def twice_leader_changes():
    """Twice, at two followers; the leader is cut off after 20 s."""
    cluster = await Cluster()
    LOOP.call_later(22, cluster.down.add, cluster.leader[0].name)
    return await Callers(cluster.all[1:]).overload(50, 2)


@scenario
async def slow_link_impatient():
    """Three times what 2 Mbit/s carries, in commands of 4 kB; callers wait 2 s, three times."""
    callers = Callers((await Cluster(0, bits=2e6)).all, lambda: command(4000), **IMPATIENT)
    return await callers.overload(28, 3, 30)


@scenario
async def lock_beside_equal_commands():
    """A lock beside five times the capacity, in commands that all have the same bytes."""
    cluster, data = await Cluster(application=Store), put()
    flood = Callers(cluster.leader, lambda: data, **IMPATIENT)
    return await hold_locks(cluster.leader, lambda: flood.offer(250, 30))


@scenario
async def five_servers():
    """Three times the capacity, at five servers; callers wait 2 s and try three times."""
    return await Callers((await Cluster(size=5)).all, **IMPATIENT).overload(50, 3, 30)


@scenario
async def twice_wan():
    """Twice, on an 80 ms WAN."""
    return await Callers((await Cluster(delay=0.04)).all).overload(50, 2)


@scenario
async def twice_short_timeouts():
    """Twice; callers wait 0.3 s."""
    return await Callers((await Cluster()).all, patience=0.3).overload(50, 2, 30, prompt=0.3)


@scenario
async def twice_long_request_timeout():
    """Twice, with a `request_timeout` of 60 s; callers wait 1 s."""
    return await Callers((await Cluster(timeout=60.0)).all, patience=1).overload(50, 2, 30)


@scenario
async def restart_under_flood():
    """A follower is down for 10 s under twice the capacity; recovery is its catching up."""
    cluster = await Cluster()
    Callers(cluster.leader).offer(100, 90)
    await sleep(5)
    return {"recovery": await cluster.catch_up(await cluster.restart(cluster.follower[0], 10))}


@scenario
async def restart_with_callers():
    """Like `restart_under_flood` with a 0.1 s `apply`, but callers also flood the follower."""
    cluster = await Cluster(0.1)
    Callers(cluster.leader).offer(20, 90)
    await sleep(5)
    server = await cluster.restart(cluster.follower[0], 10)
    await sleep(10)
    await Callers([server]).offer(20, 20)
    return {"recovery": await cluster.catch_up(server)}


@scenario
async def restart_under_uneven_flood():
    """A follower is down for 30 s, while the others get 0.6 and twice the capacity."""
    cluster = await Cluster(0.04)
    Callers(cluster.follower).offer(15, 190)
    Callers(cluster.leader).offer(50, 190)
    await sleep(5)
    return {"recovery": await cluster.catch_up(await cluster.restart(cluster.all[2], 30), 150)}


@scenario
async def stall_after_cheap_commands():
    """Like `stall`, but the latest commands cost nothing, so all attempts fit into the window."""
    cluster = await Cluster()
    await Callers(cluster.all, lambda: command(cost=0)).offer(25, 3)
    callers = Callers(cluster.all, **IMPATIENT)
    cluster.stall(10)
    await callers.offer(25, 10)
    return {"recovery": await callers.recovery(25)}


@scenario
async def stall_slow_sync():
    """Like `stall`, but a sync takes 0.6 s."""
    cluster = await Cluster(sync=0.6)
    return await after_a_stall(25, 10, cluster, prompt=3.5, **IMPATIENT)


async def after_a_stall_at_the_leader(rate, seconds):
    cluster = await Cluster(0.025, sync=0.02)
    cluster.all = cluster.leader
    return await after_a_stall(rate, seconds, cluster, limit=120, cancels=False, **IMPATIENT)


@scenario
async def stall_uncancelled_light():
    """Like `stall` at 0.3 and at the leader alone, but the server is not told that callers left."""
    return await after_a_stall_at_the_leader(12, 10)


@scenario
async def stall_uncancelled_worst():
    """The same at 0.35, with a stall of 5 s. The retries just exceed the capacity."""
    return await after_a_stall_at_the_leader(14, 5)


@scenario
async def stall_of_applications():
    """0.6; all applications stall for 40 s."""
    cluster = await Cluster()
    await (callers := Callers(cluster.leader)).offer(30, 3)
    for app in cluster.apps.values():
        app.pause = 40
    await callers.offer(30, 40)
    return {"recovery": await callers.recovery(30)}


@scenario
async def slow_sync_impatient():
    """Twice; a sync takes 0.4 s, and callers wait 1.2 s."""
    callers = Callers((await Cluster(sync=0.4)).all, patience=1.2)
    return await callers.overload(50, 2, 25, prompt=1.2)


@scenario
async def slow_sync_large_commands():
    """Four times, in commands of 10 kB; a sync takes 0.6 s."""
    callers = Callers((await Cluster(sync=0.6)).leader, lambda: command(10_000))
    return await callers.overload(50, 4, 25, prompt=3.5)


@scenario
async def retries_without_pause():
    """50 workers that retry after 1 ms, beside ten times the capacity; judges the workers."""
    cluster = await Cluster()
    Callers(cluster.leader).offer(500, 5)
    (callers := Callers(cluster.leader)).loop(50, 6, pause=0.001)
    await sleep(6)
    return await callers.healthy()


@scenario
async def patient_beside_impatient():
    """0.1 beside twice the capacity from callers that wait 1 s; judges the former."""
    cluster = await Cluster()
    Callers(cluster.leader, patience=1).offer(100, 35)
    await (callers := Callers(cluster.leader)).offer(5, 25)
    return await callers.healthy()


@scenario
async def pool_after_flood():
    """150 workers beside a flood of 15 s; judges their calls from 15 s after it."""
    cluster = await Cluster()
    Callers(cluster.leader).offer(200, 15)
    (callers := Callers(cluster.leader)).loop(150, 45)
    start = now()
    await sleep(45)
    return await callers.healthy(start + 30)


@scenario
async def burst_after_flood():
    """Twice for 9 s, from 12 s after a flood; judges these calls."""
    cluster = await Cluster()
    await Callers(cluster.leader).offer(200, 20)
    await sleep(12)
    await (callers := Callers(cluster.leader)).offer(100, 9)
    return await callers.healthy()


@scenario
async def locks_beside_slow_syncs():
    """A lock with the default `ttl` at each server, beside twice; a sync takes 0.2 s."""
    cluster = await Cluster(sync=0.2, application=Store)
    return await hold_locks(cluster.all, lambda: Callers(cluster.all, put).offer(100, 30), 5)


@scenario
async def locks_on_slow_links():
    """A lock with the default `ttl` at each server, beside twice what 1 Mbit/s carries."""
    cluster = await Cluster(0, bits=1e6, delay=0.025, application=Store)
    flood = Callers(cluster.all, lambda: put(10_000))
    return await hold_locks(cluster.all, lambda: flood.offer(12, 60), 5)


@scenario
async def locks_on_slow_links_impatient():
    """The same, but callers wait 2 s and try three times."""
    cluster = await Cluster(0, bits=1e6, delay=0.025, application=Store)
    flood = Callers(cluster.all, lambda: put(10_000), **IMPATIENT)
    return await hold_locks(cluster.all, lambda: flood.offer(12, 60), 5)


@scenario
async def locks_beside_a_burst():
    """A lock with the default `ttl` at each server, and a burst that 1 Mbit/s carries in 9 s."""
    cluster = await Cluster(0, bits=1e6, delay=0.025, application=Store)

    async def load():
        Callers(cluster.leader, lambda: put(10_000)).burst(55)
        await sleep(12)

    return await hold_locks(cluster.all, load, 5)


@scenario
async def locks_while_a_server_returns():
    """Two locks with the default `ttl`, beside twice a 0.1 s `apply`; the leader restarts."""
    cluster = await Cluster(0.1, application=partial(Store, renewal_cost=0))

    async def load():
        flood = Callers(cluster.all[1:], put).offer(20, 45)
        await sleep(8)
        await cluster.restart(cluster.leader[0], 8)
        await flood

    return await hold_locks(cluster.all[1:], load, 5)


@scenario
async def writes_beside_renewal_flood():
    """Writes at 0.3 beside renewals at twice the capacity; judges the writes."""
    cluster = await Cluster(application=Store)
    Callers(cluster.leader, lambda: RENEWAL).offer(100, 40)
    await (writes := Callers(cluster.leader, put)).offer(15, 40)
    return await writes.healthy()


def new_renewal(count=1):
    ids = tuple(f"{DRAW.getrandbits(64):016x}" for _ in range(count))
    return kv.encode_command(kv.SessionRenew(ids))


@scenario
async def locks_beside_renewal_flood():
    """A lock with the default `ttl` at each server, beside twice the capacity in renewals."""
    cluster = await Cluster(application=Store)
    flood = Callers(cluster.leader, new_renewal)
    return await hold_locks(cluster.all, lambda: flood.offer(100, 20), 5)


@scenario
async def locks_beside_large_renewals():
    """The same, but the renewals have 50 IDs each, and are 2.5 times what 1 Mbit/s carries."""
    cluster = await Cluster(0, bits=1e6, application=Store)
    flood = Callers(cluster.leader, lambda: new_renewal(50))
    return await hold_locks(cluster.all, lambda: flood.offer(180, 12), 5)


@scenario
async def locks_with_long_request_timeout():
    """A lock with the default `ttl` at each server, beside twice; `request_timeout` is 60 s."""
    cluster = await Cluster(timeout=60.0, application=Store)
    return await hold_locks(cluster.all, lambda: Callers(cluster.all, put).offer(100, 20), 5)


async def lock_requests(limit, factor=2, names=2**60):
    cluster = await Cluster(application=Store)
    stores = [await shoal.DriverCoordinator(server).__aenter__() for server in cluster.all]
    services = [LockService(store, limit) for store in stores]
    callers = Callers(services, lambda: f"k{DRAW.randrange(names)}", patience=2)
    return await callers.overload(50 / 3, factor, 30)  # A request has three commands.


@scenario
async def lock_per_request():
    """Twice, in requests that each lock a new name, read and write; callers wait 2 s."""
    return await lock_requests(math.inf)


@scenario
async def lock_per_request_limited():
    """The same, but each server refuses a request while four are in progress."""
    return await lock_requests(4)


@scenario
async def lock_per_request_limited_one_name():
    """Like `lock_per_request_limited`, at ten times the capacity and on one name."""
    return await lock_requests(4, factor=10, names=1)


# --- healthy loads: every call can succeed


def mixed():
    return command(cost=0.19 if DRAW.random() < 0.1 else 0.001)


@scenario
async def ok_mixed_costs():
    """0.8; one command in ten takes 190 ms, and the others 1 ms."""
    await (callers := Callers((await Cluster()).all, mixed)).offer(40, 30)
    return await callers.healthy()


@scenario
async def ok_periodic_bursts():
    """0.3, and a burst of 6 s of work every 12 s."""
    callers = Callers((await Cluster()).leader)
    for _ in range(3):
        callers.burst(300)
        await callers.offer(15, 12)
    return await callers.healthy()


@scenario
async def ok_daily_wave():
    """A wave between 0.8 and 1.2, with a period of 80 s."""
    callers = Callers((await Cluster(0.04)).leader)
    await callers.offer(lambda t: 25 * (1 + 0.2 * math.sin(2 * math.pi * t / 80)), 80)
    return await callers.healthy()


@scenario
async def ok_pauses():
    """0.6; each application pauses for 1.5 s about every 8 s."""
    cluster = await Cluster()
    for app in cluster.apps.values():
        for at in range(0, 32, 8):
            LOOP.call_later(at + DRAW.uniform(0, 6), setattr, app, "pause", 1.5)
    await (callers := Callers(cluster.all)).offer(30, 32)
    return await callers.healthy()


@scenario
async def ok_disks_slow_down():
    """30 commands of 10 kB a second; all syncs take 1 s for 25 s."""
    cluster = await Cluster(0.001)
    LOOP.call_later(5, cluster.set_sync, 1.0)
    LOOP.call_later(30, cluster.set_sync, 0.001)
    await (callers := Callers(cluster.all, lambda: command(10_000))).offer(30, 35)
    return await callers.healthy()


@scenario
async def ok_batch_job():
    """5,000 concurrent commands of 1.5 ms, at a follower."""
    (callers := Callers((await Cluster(0.0015)).follower)).burst(5000)
    return await callers.healthy()


@scenario
async def ok_batch_beside_short_timeouts():
    """A batch of 6 s beside 0.2 from callers that wait for 0.3 s; judges the batch."""
    cluster = await Cluster()
    Callers(cluster.leader, patience=0.3).offer(10, 15)
    await sleep(3)
    (callers := Callers(cluster.leader)).burst(300)
    return await callers.healthy()


@scenario
async def ok_hedged_wan():
    """0.6 on an 80 ms WAN, beside calls that are cancelled after 50 ms; judges the former."""
    cluster = await Cluster(0.005, delay=0.04)
    Callers(cluster.follower, patience=0.05).offer(20, 20)
    await (callers := Callers(cluster.follower)).offer(120, 20)
    return await callers.healthy()


@scenario
async def ok_worker_pool():
    """A pool that grows to 300 workers in 15 s; each has one command at a time."""
    callers = Callers((await Cluster()).leader)
    for second in range(15):
        callers.loop(20, 35 - second)
        await sleep(1)
    await sleep(20)
    return await callers.healthy()


@scenario
async def ok_rush():
    """1.4 times the capacity for 15 s, and then half."""
    callers = Callers((await Cluster()).leader)
    await callers.offer(lambda t: 70 if t < 15 else 25, 30)
    return await callers.healthy()


@scenario
async def ok_worker_pool_at_all_servers():
    """A pool that grows to 360 workers in 30 s; they call the servers in turn."""
    callers = Callers((await Cluster()).all)
    for second in range(30):
        callers.loop(12, 55 - second)
        await sleep(1)
    await sleep(25)
    return await callers.healthy()


@scenario
async def ok_workers_start_at_once():
    """The same pool, but all workers start at once."""
    (callers := Callers((await Cluster()).all)).loop(360, 26)
    await sleep(26)
    return await callers.healthy()


@scenario
async def ok_rush_at_all_servers():
    """1.5 times the capacity for 15 s, and then 0.4, at all servers."""
    callers = Callers((await Cluster()).all)
    await callers.offer(lambda t: 75 if t < 15 else 20, 25)
    return await callers.healthy()


@scenario
async def ok_followers_disks_slow_down():
    """50 commands of 10 kB a second at the leader; the followers' syncs take 0.8 s for 25 s."""
    cluster = await Cluster(0.001)
    LOOP.call_later(3, cluster.set_sync, 0.8, cluster.all[1:])
    LOOP.call_later(28, cluster.set_sync, 0.001)
    await (callers := Callers(cluster.leader, lambda: command(10_000))).offer(50, 30)
    return await callers.healthy()


@scenario
async def ok_path_gets_longer():
    """0.6; the one-way latency rises to 80 ms; callers wait 2 s, and a few only 0.1 s."""
    cluster = await Cluster(0.005)
    LOOP.call_later(3, setattr, cluster, "delay", 0.08)
    Callers(cluster.follower, patience=0.1).offer(3, 20)
    await (callers := Callers(cluster.follower, patience=2)).offer(120, 20)
    return await callers.healthy()


@scenario
async def ok_burst_slow_sync():
    """1,000 concurrent commands of 2 ms, after a light load; a sync takes 0.8 s."""
    cluster = await Cluster(0.002)
    cluster.set_sync(0.8)
    await Callers(cluster.leader).offer(1, 4)
    (callers := Callers(cluster.leader)).burst(1000)
    return await callers.healthy()


@scenario
async def ok_burst_slows_disks():
    """400 concurrent commands of 10 kB at a follower, with which a sync starts to take 0.6 s."""
    cluster = await Cluster(0, sync=0.01)
    await Callers(cluster.all).offer(3, 4)
    cluster.set_sync(0.6)
    (callers := Callers(cluster.follower, lambda: command(10_000))).burst(400)
    return await callers.healthy()


@scenario
async def ok_large_commands_slow_followers():
    """Five commands of 100 kB a second; the followers' syncs start to take 0.6 s."""
    cluster = await Cluster(0, sync=0.01)
    await Callers(cluster.all).offer(1, 3)
    cluster.set_sync(0.6, cluster.all[1:])
    await (callers := Callers(cluster.leader, lambda: command(100_000))).offer(5, 25)
    return await callers.healthy()


@scenario
async def ok_timeouts_below_one_sync():
    """0.5 beside 0.25 from callers that wait 0.1 s; a sync takes 0.3 s; judges the former."""
    cluster = await Cluster(sync=0.3)
    Callers(cluster.leader, patience=0.1).offer(12, 20)
    await (callers := Callers(cluster.leader)).offer(25, 20)
    return await callers.healthy()


def measure(name, seed):
    """Run a scenario in a child process, which starts from the same state every time."""
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(simulate, (SCENARIOS[name], seed))


def cells(results):
    """Return a scenario's cells, from the result of each seed."""

    def cell(values, worst, show):
        if not (values := [each for each in values if each is not None]):
            return ""
        return show(median(values)) + (f" ({show(worst(values))})" if len(results) > 1 else "")

    good, p99, recovery = (
        [each.get(key) for each in results] for key in ("good", "p99", "recovery")
    )
    failed = [Counter(each.get("failed")) for each in results]
    counts = {code: [each[code] for each in failed] for code in sum(failed, Counter())}
    return (
        cell(good, min, lambda share: f"{100 * share:.0f} %"),
        ", ".join(f"{cell(each, max, str)} {code}" for code, each in counts.items()),
        cell(p99, max, "{:.2f}".format),
        cell(recovery, max, lambda seconds: "never" if seconds == math.inf else f"{seconds:.0f} s"),
    )


#: The scenarios of the manual's table, and their titles.
ROWS = {
    "twice": "twice the capacity",
    "twice_impatient": "twice; callers wait 2 s and try three times",
    "slow_sync_impatient": "twice; a sync takes 0.4 s, and callers wait 1.2 s",
    "lock_per_request": "twice; each request locks, reads and writes, and callers wait 2 s",
    "lock_per_request_limited": "the same, but each server refuses more than four at a time",
    "stall": "half; disks stall for 10 s; callers wait 2 s and try three times",
    "stall_after_cheap_commands": "the same, but the commands before the stall cost nothing",
    "stall_uncancelled_worst": "a third; disks stall for 5 s; the same callers do not cancel",
}


def table(is_quick):
    yield "Load", "Goodput", "Recovery"
    for name in ["stall"] if is_quick else ROWS:
        is_erratic = name == "lock_per_request"  # Its goodput depends mostly on the seed.
        seeds = 1 if is_quick else 6 if is_erratic else 3
        results = [measure(name, seed) for seed in range(1, seeds + 1)]
        good, _, _, recovery = cells(results)
        if is_erratic:
            shares = [100 * each["good"] for each in results]
            good = f"{min(shares):.0f} to {max(shares):.0f} %"
        yield ROWS[name], good, recovery


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", default=list(SCENARIOS), metavar="scenario")
    parser.add_argument("--seeds", nargs="+", type=int, default=[1])
    options, row = parser.parse_args(), "| {:34} | {:>13} | {:20} | {:>13} | {:>13} |".format
    if unknown := set(options.names) - set(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
    print(row("scenario", "good", "failed", "p99", "recovery"))
    print("|---|--:|---|--:|--:|", flush=True)
    for name in options.names:
        print(row(name, *cells([measure(name, seed) for seed in options.seeds])), flush=True)


if __name__ == "__main__":
    main()
