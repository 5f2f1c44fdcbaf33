"""A clean stop, which leaves the next release of the classes nothing to replay."""

from __future__ import annotations

import logging
from collections.abc import Collection

from kvstore.codec.codec import encode_command
from kvstore.commands import Noop
from shoal.runtime.node.objects.catch_up import CatchUp
from shoal.runtime.node.objects.health import Health
from shoal.runtime.node.objects.scheduler import Scheduler
from shoal.runtime.node.wire.responses import Answer, Done

LOGGER = logging.getLogger("shoal.node")


async def stop(
    scheduler: Scheduler, names: Collection[str], health: Health, catch_up: CatchUp
) -> set[str]:
    """Take a last snapshot; return the objects whose acknowledged commands are all in it."""
    replica, raft, server = scheduler.replica, scheduler.raft, scheduler.machine.name
    has_news = any(replica.instances[it].saved < replica.instances[it].executed for it in names)
    if has_news and raft.snapshot is not None and raft.snapshot.index >= raft.last_index:
        scheduler.propose(encode_command(Noop()))  # a new snapshot needs a new index
    await _drain(scheduler)
    scheduler.is_sealed = True
    scheduler.hand_over()
    instances = {name: replica.instances[name] for name in names}
    progress = {name: catch_up.progress(name) for name in names}
    await scheduler.until(
        lambda: all(it.done() or health.overdue(name) for name, it in progress.items()),
        scheduler.client.timeout,
    )
    complete = {name for name, it in progress.items() if it.done() and it.result().is_complete}
    for name, instance in instances.items():
        if instance.submitted != instance.completed and not progress[name].done():
            instance.is_abandoned = True
            title = run.title if (run := instance.running) else "a method"
            text = "%s: stopping without the latest state of %r, because %s is still running"
            LOGGER.error(text, server, name, title)
    executed = {name: instance.executed for name, instance in instances.items()}
    if any(instances[name].saved < index for name, index in executed.items()):
        answers: list[Answer] = []

        def reply(answer: Answer) -> None:
            answers.append(answer)
            scheduler.notify()

        scheduler.take_snapshot(reply)
        await scheduler.until(lambda: answers or not scheduler.machine.takes_part)
        health.report()
        if not answers or type(answers[0]) is not Done:
            LOGGER.error("%s: stopping without a snapshot of the objects", server)
            return set()
    return {name for name in complete if instances[name].saved >= executed[name]}


async def _drain(scheduler: Scheduler) -> None:
    """Wait until the entries in the log are applied, if that can be expected."""
    raft, node, machine = scheduler.raft, scheduler.machine, scheduler.store.machine
    last, deadline = raft.last_index, scheduler.loop.time() + scheduler.client.timeout

    def is_starting() -> bool:  # such a server may have calls to replay
        return not node.takes_part or raft.configuration.all_voters == (raft.id,)

    def is_over() -> bool:
        is_done = node.takes_part and machine.applied_index >= last
        is_hopeless = machine.problem or node.is_removed or node.copy_of
        return bool(is_done or is_hopeless or not (is_starting() or raft.leader))

    await scheduler.until(is_over, raft.config.election_timeout)
    await scheduler.until(lambda: is_over() or not is_starting(), deadline - scheduler.loop.time())
