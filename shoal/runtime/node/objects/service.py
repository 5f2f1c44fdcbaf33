"""Serves the requests for the replicated objects of one server, on the I/O thread."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from random import Random, SystemRandom
from typing import Final

from msgspec.msgpack import encode

from raft import Role
from raft.sessions import Command, encode_request
from shoal.metrics import Family
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.objects import messages, stopping
from shoal.runtime.node.objects.admission import Admission
from shoal.runtime.node.objects.catch_up import CatchUp
from shoal.runtime.node.objects.clean_stop import CleanStopFile
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.health import Health
from shoal.runtime.node.objects.housekeeping import Housekeeping
from shoal.runtime.node.objects.instance import CommandId, Instance
from shoal.runtime.node.objects.interfaces import Client, Server
from shoal.runtime.node.objects.messages import Body
from shoal.runtime.node.objects.replica import LOGGED, Task, control_name
from shoal.runtime.node.objects.scheduler import Scheduler
from shoal.runtime.node.objects.workers import Workers
from shoal.runtime.node.server.watches import Reply
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Done, Retry

LOGGER = logging.getLogger("shoal.node")

_READS: Final = (messages.QUERY, messages.ACCEPT, messages.PROGRESS, messages.FETCH)
_STOPPING: Final = Retry("the server is stopping")
_DELETED: Final = Done(messages.TOO_LARGE + b"the command ran, but the object was then deleted")


class ObjectService:
    """The replicated objects of one server, whose replica must be an `ObjectReplica`.

    Args:
        directory: The directory of the Raft log.

    Raises:
        OSError: The record of the last clean stop cannot be deleted.
    """

    clean_stop_file: Callable[[Path], CleanStopFile] = CleanStopFile

    def __init__(
        self,
        machine: NodeMachine,
        definitions: Mapping[str, ServerDefinition],
        server: Server,
        client: Client,
        directory: Path,
    ) -> None:
        self._scheduler = scheduler = Scheduler(machine, server, client, self._submit)
        self._replica = replica = scheduler.replica
        self._machine, self._raft, self._loop = machine, scheduler.raft, scheduler.loop
        self._definitions, self._workers = definitions, Workers()
        self._clean_stop = type(self).clean_stop_file(directory)
        self._health = health = Health(scheduler, definitions, self.on_defect)
        self._admission = admission = Admission(scheduler, definitions)
        self._catch_up = catch_up = CatchUp(scheduler, health, admission, self._clean_stop.take())
        self._housekeeping = Housekeeping(scheduler, definitions, health, admission, catch_up)
        self._seeds: Random | None = None
        scheduler.on_blocked, catch_up.on_change = catch_up.start, self._housekeeping.hurry
        replica.tasks, replica.on_digest = {}, self._on_digest
        for name, definition in definitions.items():
            replica.define(name, definition)
        if definitions:
            scheduler.store.machine.update(replica.status(), self._loop.time())
        self.flush()

    def flush(self) -> None:
        """React to the node's latest outputs."""
        if self._replica.instances and not self._scheduler.is_closed:
            self._housekeeping.notice(has_work=self._scheduler.flush())

    async def stop(self) -> None:
        """Prepare a clean stop."""
        scheduler = self._scheduler

        async def prepare() -> None:
            saved = await stopping.stop(scheduler, self._definitions, self._health, self._catch_up)
            self._clean_stop.write(saved)

        if self._definitions and not scheduler.is_closed:
            scheduler.is_stopping = True
            # A failed disk closes the service, which cancels the task.
            await asyncio.wait([task := scheduler.spawn(prepare())])
            if not task.cancelled():
                task.result()

    def close(self) -> None:
        """Stop all work. A replicated method that is already running finishes in the background."""
        self._scheduler.close()
        self._housekeeping.close()
        self._workers.close()

    # --- for simulations to override

    def _submit(self, instance: Instance, task: Task) -> None:
        # The context holds, for example, the precision of `decimal`.
        work = partial(instance.context.run, task)
        self._workers.submit(instance, f"shoal-object-{instance.name}", work)

    def on_defect(self, message: str) -> None:
        LOGGER.error("%s", message)

    # --- health

    @property
    def problem(self) -> str:
        """Why the next server of a deploy must wait for this one, or ""."""
        return self._health.problem or self._transition()

    @property
    def status(self) -> str:
        """Any problem with an object, for `shoal store status`; or ""."""
        return self._health.summary or self._transition()

    def _transition(self) -> str:
        if self._scheduler.is_stopping:
            return "stopping"
        if self._definitions and not self._housekeeping.is_published:
            return "publishing its replicated classes"
        return ""

    def metrics(self) -> Iterator[Family]:
        return self._health.metrics()

    async def wait_applied(self) -> None:
        """Wait until each object has executed the entries that are queued for it, or is stuck."""
        scheduler, instances = self._scheduler, self._replica.instances
        waiting = [(it, scheduler.on_thread(instances[it], bool)) for it in self._definitions]

        def is_done() -> bool:
            while waiting and (waiting[-1][1].done() or self._health.overdue(waiting[-1][0])):
                waiting.pop()
            return not waiting

        await scheduler.until(is_done)

    def _on_digest(self, name: str, index: int, label: str, digest: bytes) -> None:
        scheduler = self._scheduler

        def report() -> None:
            if not scheduler.is_closed:
                machine, now = scheduler.store.machine, self._loop.time()
                machine.report_digest(control_name(name), index, digest, now, label=label)
                scheduler.server.schedule_flush()

        scheduler.post(report)

    # --- commands

    def intercept(self, kind: int, data: bytes, reply: Reply) -> tuple[bytes, Reply]:
        """Return the request to submit to the store, and the callback for the store's response.

        For a request that does not concern an object, these are `data` and `reply`.
        """
        if kind == RequestKind.WRITE:
            request = messages.object_request(data)
            return (data, reply) if request is None else self._write(request, data, reply)
        if not data.startswith(_READS) or kind not in {RequestKind.READ, RequestKind.STALE}:
            return data, reply
        if (body := messages.decode(data)) is not None:
            reply = partial(self._read, data[: messages.KIND_SIZE], body, reply)
        return messages.QUERY, reply

    def _write(self, request: Command, data: bytes, reply: Reply) -> tuple[bytes, Reply]:
        # The session table rejects an empty request, and leaves the serial number unused.
        body, kind = messages.decode(request.payload), request.payload[: messages.KIND_SIZE]
        if body is None or kind not in (messages.CALL, messages.DELETE):
            return b"", reply
        if self._raft.role is not Role.LEADER:
            return data, reply
        if self._scheduler.is_stopping:
            return b"", lambda _: reply(_STOPPING)
        if kind == messages.DELETE:
            self._admission.forget(body.name, is_deleted=self._replica.rules.deletes_objects)
            return data, reply
        if overdue := self._health.overdue(body.name):
            return b"", lambda _: reply(Retry(f"on server {self._machine.name}, {overdue}"))
        # A rejected call is logged too, because only the session table can detect a retry.
        verdict, obstacle = self._admit(body), ""
        if isinstance(verdict, str):
            obstacle = verdict
        else:
            self._seeds = self._seeds or Random(SystemRandom().getrandbits(128))
            payload = messages.stamp(verdict, time.time(), self._seeds.getrandbits(64))
            data = encode_request(
                Command(request.session, request.serial, request.acknowledged, payload)
            )
        command = request.session, request.serial
        return data, partial(self._committed, body.name, command, obstacle, reply)

    def _admit(self, call: Body) -> Body | str:
        if call.name in self._definitions and (problem := self._health.blockage(call.name)):
            return f"server {self._machine.name} cannot run the object: {problem}"
        return self._admission.admit(call)

    def _committed(
        self, name: str, command: CommandId, obstacle: str, reply: Reply, answer: Answer
    ) -> None:
        if type(answer) is not Done:
            reply(answer)
            return
        otherwise = _DELETED if answer.result == LOGGED else _not_deployed(obstacle)
        if self._scheduler.is_sealed:
            reply(_STOPPING)
        elif (instance := self._replica.instances.get(name)) is None:
            reply(otherwise)
        elif divergence := self._health.divergence(name):  # another leader has the result
            reply(Retry(f"server {self._machine.name} does not serve the object: {divergence}"))
            self._loop.call_soon(self._scheduler.hand_over)
        else:
            outcome = partial(_outcome, instance, command, otherwise)
            self._scheduler.respond(instance, command, outcome, reply)

    # --- reads

    def _read(self, kind: bytes, call: Body, reply: Reply, answer: Answer) -> None:
        """Serve a request once the store's `answer` shows that the replica is recent enough."""
        name, scheduler, health = call.name, self._scheduler, self._health
        if type(answer) is not Done:
            reply(answer)
        elif overdue := health.overdue(name):
            reply(Retry(f"on server {self._machine.name}, {overdue}", self._other_server(call)))
        elif kind in (messages.PROGRESS, messages.FETCH):
            scheduler.spawn(self._answer_peer(kind, call, reply))
        elif scheduler.is_sealed:
            reply(_STOPPING)
        elif kind == messages.ACCEPT:
            scheduler.spawn(self._accept_replay(name, reply))
        elif problem := health.blockage(name) or health.divergence(name):
            self._redirect(call, reply, messages.not_deployed(problem))
        else:
            instance, version = self._replica.instances[name], self._replica.version_of(name)
            finish, now = partial(self._redirect, call, reply), self._loop.time()
            task = partial(self._run_read, instance, call, version, finish, now)
            scheduler.schedule(instance, task)

    def _run_read(
        self,
        instance: Instance,
        call: Body,
        version: int,
        finish: Callable[[bytes], None],
        now: float,
    ) -> None:
        response = instance.read(call, version)
        if call.seen and call.seen == messages.response_hash(response):
            instance.watches.add(call, finish, now)
        else:
            self._scheduler.post(partial(finish, response))

    def _redirect(self, call: Body, reply: Reply, response: bytes) -> None:
        """Send a read's response, or redirect the client if only another server can serve it."""
        answer: Answer = Done(response)
        if self._scheduler.is_sealed:
            answer = _STOPPING
        elif response.startswith(messages.NOT_DEPLOYED):
            health, reason = (
                self._health,
                f"on server {self._machine.name}, {response[1:].decode()}",
            )
            is_unfit = (
                health.blockage(call.name)
                or health.divergence(call.name)
                or self._admission.obstacle(self._raft.id, call)
            )
            other = self._other_server(call) if is_unfit else None
            answer = _not_deployed(reason) if other is None else Retry(reason, other)
        reply(answer)

    def _other_server(self, call: Body) -> str | None:
        """Return a server that can run a read, if there is one."""
        unfit = {self._raft.id, *self._health.diverged(call.name)}
        for id_, known in self._machine.servers.items():
            if known.is_alive and id_ not in unfit and not self._admission.obstacle(id_, call):
                return id_
        return None

    # --- deploys

    async def _answer_peer(self, kind: bytes, request: Body, reply: Reply) -> None:
        if kind == messages.FETCH:
            reply(Done(await self._catch_up.serve(request)))
        else:
            reply(Done(messages.RETURNED + encode(await self._catch_up.progress(request.name))))

    async def _accept_replay(self, name: str, reply: Reply) -> None:
        problem: str | None = None
        if self._raft.role is Role.LEADER and name not in self._definitions:
            problem = self._health.blockage(name)
        elif self._raft.role is Role.LEADER:
            problem = await self._catch_up.accept_replay(name)
            self._scheduler.take_snapshot()
        if problem is None:
            reply(Retry("only the leader can accept a replay", self._raft.leader))
        else:
            reply(_not_deployed(problem) if problem else Done(messages.RETURNED))


def _not_deployed(reason: str) -> Done:
    return Done(messages.not_deployed(reason or "a server lacked the method at the first attempt"))


def _outcome(instance: Instance, command: CommandId, otherwise: Answer) -> Answer:
    response = instance.response(command)
    if response is None:
        return Retry(f"the leader cannot execute the command: {instance.problem}")
    return Done(response) if response else otherwise
