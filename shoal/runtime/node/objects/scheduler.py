"""Moves work between the I/O thread and the objects' threads."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, TypeVar

from raft import ProposalDropped
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.objects.instance import CommandId, Instance
from shoal.runtime.node.objects.interfaces import Client, Server
from shoal.runtime.node.objects.replica import ObjectReplica, Task
from shoal.runtime.node.server.watches import Reply
from shoal.runtime.node.wire.responses import Answer, Done

_T = TypeVar("_T")


class Scheduler:
    """What the parts of `ObjectService` share. Only `post` and `release` are thread-safe.

    Args:
        submit: Runs a task on a copy's thread, after the earlier ones.

    Attributes:
        is_stopping: Whether the server admits no more calls.
        is_sealed: Whether the server also sends no more responses.
        on_blocked: Called with the name of an object whose copy has become blocked.
    """

    def __init__(
        self,
        machine: NodeMachine,
        server: Server,
        client: Client,
        submit: Callable[[Instance, Task], None],
    ) -> None:
        assert machine.store is not None
        assert isinstance(machine.store.replica, ObjectReplica)
        self.machine, self.store, self.raft = machine, machine.store, machine.store.raft
        self.replica: ObjectReplica = machine.store.replica
        self.server, self.client, self._submit = server, client, submit
        self.loop = asyncio.get_running_loop()
        self.is_stopping = self.is_sealed = self.is_closed = False
        self.on_blocked: Callable[[str], None] = lambda _: None
        self.replica.on_replaced = self._end_watches
        self._callbacks: deque[Task] = deque()
        self._awaited: dict[object, tuple[Instance, CommandId, Reply]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._waiters: dict[asyncio.Future[None], Callable[[], object]] = {}

    def close(self) -> None:
        self.is_closed = True
        for task in self._tasks:
            task.cancel()
        for waiter in self._waiters:
            _resolve(waiter, None)

    def flush(self) -> bool:
        """Submit the replica's queued tasks, and return whether there were any."""
        self.notify()
        replica = self.replica
        if not (batches := replica.tasks):
            return False
        replica.tasks = {}
        for instance, tasks in batches.items():
            instance.submitted += 1
            version = replica.version_of(instance.name)
            self._submit(instance, partial(self._run, instance, version, tasks))
        return True

    # --- on an object's thread

    def _run(self, instance: Instance, version: int, tasks: list[Task]) -> None:
        executed, problem = instance.executed, instance.problem
        for task in tasks:
            if self.is_closed:
                return
            task()
        if instance.watches and (executed, problem) != (instance.executed, instance.problem):
            self.release(instance.watches.changed(partial(instance.read, version=version)))
        if instance.problem and not problem:
            self.post(partial(self.on_blocked, instance.name))
        instance.completed += 1
        if self._callbacks:
            with suppress(RuntimeError):  # the loop has closed
                self.loop.call_soon_threadsafe(self.deliver)

    def post(self, callback: Task) -> None:
        """Call `callback` on the I/O thread, at the latest after the current batch of tasks."""
        self._callbacks.append(callback)

    def release(self, ready: Iterable[tuple[Callable[[bytes], None], bytes]]) -> None:
        for reply, response in ready:
            self.post(partial(reply, response))

    # --- on the I/O thread

    def deliver(self) -> None:
        for _ in range(len(self._callbacks)):
            self._callbacks.popleft()()
        self.notify()

    def schedule(self, instance: Instance, task: Task) -> None:
        self.replica.schedule(instance, task)
        self.server.schedule_flush()

    def _end_watches(self, instance: Instance) -> None:
        self.schedule(instance, lambda: self.release(instance.watches.expired(inf)))

    def ask(
        self, instance: Instance, compute: Callable[[], _T], then: Callable[[_T], object]
    ) -> None:
        """Call `compute` on the copy's thread after the queued entries, then `then` here."""
        self.schedule(instance, lambda: self.post(partial(then, compute())))

    def respond(
        self, instance: Instance, command: CommandId, outcome: Callable[[], Answer], reply: Reply
    ) -> None:
        """Like `ask`, but `respond_early` may reply first."""

        def finish(answer: Answer) -> None:
            if self._awaited.pop(outcome, None):
                reply(answer)

        self._awaited[outcome] = instance, command, reply
        self.ask(instance, outcome, finish)

    def respond_early(self) -> None:
        """Send the responses that wait only for a later, slow method."""
        for key, (instance, command, reply) in list(self._awaited.items()):
            run = instance.running
            if run is not None and run.is_slow and (response := instance.result(command)):
                del self._awaited[key]
                reply(Done(response))
        self.deliver()

    def on_thread(self, instance: Instance, compute: Callable[[], _T]) -> asyncio.Future[_T]:
        future: asyncio.Future[_T] = self.loop.create_future()
        self.ask(instance, compute, partial(_resolve, future))
        return future

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def until(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Wait for a condition on the node's state; return False after `seconds`."""
        if not (condition() or self.is_closed):
            waiter: asyncio.Future[None] = self.loop.create_future()
            self._waiters[waiter] = condition
            try:
                await asyncio.wait([waiter], timeout=seconds)
            finally:
                del self._waiters[waiter]
        return bool(condition())

    def notify(self) -> None:
        for waiter, condition in self._waiters.items():
            if condition():
                _resolve(waiter, None)

    def propose(self, command: bytes) -> bool:
        """Propose an internal command, and return whether Raft accepted it."""
        try:
            self.store.machine.propose_internal(command, self.loop.time())
        except ProposalDropped:
            return False
        self.server.schedule_flush()
        return True

    def take_snapshot(self, reply: Reply = lambda _: None) -> None:
        self.server.track(self.store.take_snapshot(self.loop.time()), reply)

    def hand_over(self) -> None:
        if not self.is_closed:
            self.server.hand_over()


def _resolve(future: asyncio.Future[_T], result: _T) -> None:
    if not future.done():
        future.set_result(result)
