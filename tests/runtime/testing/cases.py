"""Pairs each sample program with its guarantee and with a typical bug to plant."""

from __future__ import annotations

from examples.runtime import live_settings, seats, work_queue
from tests.runtime.testing import promises
from tests.runtime.testing.mistakes import Case
from tests.runtime.testing.programs import (
    copies,
    leaders,
    limits,
    members,
    numbers,
    remote,
    shop,
    work,
)

CASES = (
    Case(
        numbers.counter,
        promises.once,
        "writes without a look at what it has read",
        "dailybruin/meow#341",
        [(", if_revision=revision(last)", "")],
    ),
    Case(
        numbers.tickets,
        promises.once,
        "gives out numbers that it could not reserve",
        "hazelcast/hazelcast#7299",
        [("continue", "pass")],
    ),
    Case(
        numbers.accounts,
        promises.once,
        "looks whether a name is free, and then takes it",
        "decent-chat/decent#69",
        [(", if_revision=0", "")],
    ),
    Case(
        numbers.visits,
        promises.once,
        "begins at one after a restart",
        "upgradeQ/Counter#2",
        [("number(last) + 1", "1")],
    ),
    Case(
        numbers.journal,
        promises.all_read,
        "orders lines by the writers' clocks",
        "ohdearquant/khive#780",
        [("{len(lines):04}", "{time.time():.3f}")],
        seed=8,
    ),
    Case(
        leaders.jobs,
        promises.once,
        "does a job before it is noted",
        "apache/curator#1122",
        moved=("print(job)", 'await node.put("done"'),
        seed=4,
    ),
    Case(
        leaders.invoices,
        promises.once,
        "believes that a lock guards its writes",
        "etcd-io/etcd#10811",
        # The store would refuse a late `put`, but `execute` adds no condition on the hold.
        [("node.put(", "node.execute(Put("), (", if_revision=revision(last)", ")")],
        seed=2,
    ),
    Case(
        leaders.heir,
        promises.once,
        "believes what it has read before it led",
        "VertaAI/modeldb#3409",
        [(", if_revision=seen", "")],
        moved=('last = await node.get("count")', "with suppress("),
    ),
    Case(
        leaders.standby,
        promises.one_at_a_time,
        "works in a task that its leadership doesn't end",
        "kubernetes/kubernetes#23731",
        [
            ('print(term, name, "works")', "pass"),
            (
                "term = lock.fencing",
                (
                    "async def work(term):\n"
                    "    while True:\n"
                    "        print(term, name)\n"
                    "        await asyncio.sleep(0.5)\n"
                    "working = asyncio.create_task(work(lock.fencing))"
                ),
            ),
        ],
        seed=5,
    ),
    Case(
        leaders.lease,
        promises.one_at_a_time,
        "measures by a clock that somebody may set",
        "hashicorp/raft#108",
        [
            ("until = time.monotonic()", "until = time.time()"),
            ("while time.monotonic()", "while time.time()"),
        ],
        seed=23,
    ),
    Case(
        leaders.primary,
        promises.one_followed,
        "removes the key of its successor",
        "tikv/pd#10635",
        [(", if_revision=ours.mod_revision", "")],
        seed=71,
    ),
    Case(
        leaders.reports,
        promises.no_gap,
        "plans from now on when it begins to lead",
        "dkron-io/dkron#1210",
        [("number(last) + 5 if last else int(time.time())", "int(time.time()) // 5 * 5 + 5")],
        seed=3,
    ),
    Case(
        leaders.upgrade,
        promises.each_step_once,
        "writes the data first, and then its version",
        "concourse/concourse#2074",
        [("node.transact(", "one_by_one(node,")],
        seed=2,
    ),
    Case(
        work.queue,
        promises.all_done,
        "takes a task off before it is done",
        "python-zk/kazoo#59",
        moved=("await node.delete(task.key)", "await asyncio.sleep(5"),
        seed=2,
    ),
    Case(
        work_queue.main,
        promises.all_done_in_the_end,
        "claims a task for ever",
        "kubereboot/kured#137",
        [("ttl=5.0", "ttl=3600.0")],
        part=work_queue.work,
    ),
    Case(
        work.mailer,
        promises.all_sent,
        "hears only of what comes after its start",
        "sensu/sensu-go#3181",
        [
            (
                'async for event in node.watch_all("letters/"):',
                (
                    'now = await node.put("postman", uuid4().bytes)\n'
                    'async for event in node.watch_all("letters/", after=now.mod_revision):'
                ),
            )
        ],
    ),
    Case(
        work.questions,
        promises.still_answered,
        "removes a question before it has answered",
        "leo-project/leofs#624",
        moved=("await node.delete(event.key)", 'await node.put(f"answers/'),
        seed=24,
    ),
    Case(
        work.shards,
        promises.once,
        "believes that it is the only owner",
        "golemcloud/golem#3766",
        [(", if_revision=revision(last)", "")],
    ),
    Case(
        live_settings.main,
        promises.same,
        "begins to watch later than it has read",
        "abronan/libkv#15",
        [
            (
                "await settings.changed(after=revision)",
                (
                    "await asyncio.sleep(1.0)  # applies the settings\n"
                    "await settings.changed(after=settings.revision)"
                ),
            ),
        ],
        part=live_settings.follow,
    ),
    Case(
        copies.reload,
        promises.same,
        "loads several versions at a time",
        "infinidysk/infinidysk#1437",
        [
            ("await asyncio.sleep(0.5 * random())  # opens connections", "pass"),
            ("print(name,", "asyncio.get_running_loop().call_later(random(), print, name,"),
        ],
        seed=11,
    ),
    Case(
        copies.registry,
        promises.all_there,
        "renews its registration, but never repeats it",
        "python-zk/kazoo#491",
        [
            (
                'await node.put(f"services/{name}", name.encode(), ttl=3.0)',
                'await node.transact(Touch((f"services/{name}",)))',
            ),
            (
                "while True:",
                'await node.put(f"services/{name}", name.encode(), ttl=3.0)\nwhile True:',
            ),
        ],
        seed=3,
    ),
    Case(
        copies.logins,
        promises.always_known,
        "reads a copy that may be behind",
        "d2iq-archive/marathon#2299",
        [("node.get(session)", "node.get(session, stale=True)")],
    ),
    Case(
        shop.bank,
        promises.whole,
        "writes the accounts one after the other",
        "etcd-io/etcd#13967",
        [("node.transact(", "one_by_one(node,")],
        seed=18,
    ),
    Case(
        seats.main,
        promises.all_counted,
        "sells again when it has not heard",
        "etcd-io/jetcd#1444",
        [('await node.get(f"orders/{order}")', "None")],
        part=seats.sell,
        seed=4,
    ),
    Case(
        shop.payments,
        promises.charged_once,
        "gives each attempt a number of its own",
        "akash-network/console#3449",
        [('order.key.removeprefix("orders/")', "uuid4().hex")],
        seed=3,
    ),
    Case(
        shop.trips,
        promises.flight_and_hotel,
        "notes a step before it is done",
        "simplesourcing/simplesagas#60",
        moved=('await node.put(trip.key, b"done"', "print(trip.key, trip.value"),
        seed=4,
    ),
    Case(
        limits.licences,
        promises.two_at_most,
        "counts the users, and then becomes one",
        "python-zk/kazoo#213",
        [('Put("licences", uuid4().bytes, cas=revision(last)),', "")],
    ),
    Case(
        limits.rate,
        promises.three_at_most,
        "counts the messages, and then sends one",
        "webisters/cache#37",
        [
            ("for message in range(3):", 'if len(await node.keys(f"sent/{window}/")) < 3:'),
            ("{message}", "{uuid4().hex}"),
            ("break", "pass"),
        ],
        seed=3,
    ),
    Case(
        limits.rounds,
        promises.all_together,
        "waits for the others after its work, but not after a restart",
        "apache/curator#1291",
        [
            ("ended = number(last)", "ended, waits = number(last), False"),
            ("if ended == 0 or", "if not waits or"),
            ("ended += 1", "ended, waits = ended + 1, True"),
        ],
        seed=9,
    ),
    Case(
        limits.maintenance,
        promises.one_out,
        "lets its mark expire while it is at work",
        "mysticaltech/terraform-hcloud-kube-hetzner#1182",
        [("if_revision=0", "if_revision=0, ttl=5.0")],
        seed=6,
    ),
    Case(
        limits.exports,
        promises.one_in_each_slot,
        "has its work go on when the lock is lost",
        "cofin/litestar-queues#117",
        [("await export(slot)", "await asyncio.shield(export(slot))")],
        seed=5,
    ),
    Case(
        copies.flags,
        promises.nothing_undone,
        "writes what it had read before the conflict",
        "cybozu-go/moco#908",
        moved=("document = json.loads", "while True:"),
        seed=15,
    ),
    Case(
        shop.cards,
        promises.three_at_most,
        "believes that a check that fails raises an error",
        "etcd-io/etcd#6125",
        [("if paid.branch:", "if paid is not None:")],
    ),
    Case(
        members.backends,
        promises.all_upgraded,
        "hears who joins, but not who changes",
        "hashicorp/serf#393",
        [('in {"JOIN", "UPDATE"}', '== "JOIN"'), ("else:", 'elif event.change.name != "UPDATE":')],
    ),
    Case(remote.orders, promises.all_stored, "swallows an error", changes=[("continue", "pass")]),
    Case(
        remote.receipts,
        promises.all_receipts_sent,
        "swallows the error of a queue",
        changes=[('    print("promises"', 'print("promises"')],
    ),
    Case(
        remote.signups,
        promises.all_stored,
        "takes an unknown outcome for success",
        changes=[("continue  # It may have been lost.", "break")],
    ),
    Case(
        remote.vouchers,
        promises.once,
        "takes an unknown outcome for a claim that has won",
        changes=[("continue  # Another host may have it.", "pass")],
    ),
    Case(
        remote.rooms,
        promises.once,
        "believes that a lock makes a stale read current",
        changes=[('get("booked")', 'get("booked", stale=True)')],
    ),
    Case(
        remote.sessions,
        promises.always_known,
        "believes that a stale read shows its own write",
        changes=[("get(session)", "get(session, stale=True)")],
    ),
    Case(
        remote.serials,
        promises.once,
        "writes without a condition",
        changes=[(", if_revision=revision(last)", "")],
    ),
    Case(
        remote.batches,
        promises.once,
        "reads before it has the lock",
        moved=("batch = number(", "async with lock:"),
    ),
    Case(
        remote.votes,
        promises.one_ballot_each,
        "repeats a write that is not safe to repeat",
        changes=[(", when=[txn.missing(voter)]", "")],
    ),
    Case(
        remote.newsletters,
        promises.once,
        "sends an issue before it is noted",
        moved=("print(issue)", 'await store.put("sent"'),
    ),
    Case(
        remote.heartbeats,
        promises.all_beating,
        "lets an error end its background task",
        changes=[("suppress(shoal.NoAnswer, shoal.OutcomeUnknown)", "suppress()")],
    ),
)
