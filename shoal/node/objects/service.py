"""Serves the replicated objects of one server, on the I/O thread."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from random import Random, SystemRandom
from typing import Any, Final, TypeVar

from msgspec.msgpack import encode

from kvstore.codec.codec import encode_command
from kvstore.commands import Delete, Put
from raft import ProposalDropped, Role
from raft.sessions import Command, decode_request, encode_request
from shoal.errors import ShoalError
from shoal.metrics import Family, gauge
from shoal.node.cluster.machine import NodeMachine
from shoal.node.objects import messages
from shoal.node.objects.admission import Admission
from shoal.node.objects.catch_up import CatchUp
from shoal.node.objects.clean_stop import CleanStopFile
from shoal.node.objects.definition import ServerDefinition
from shoal.node.objects.instance import CommandId, Instance
from shoal.node.objects.interfaces import Client, Server
from shoal.node.objects.manifests import IN_USE, MANIFESTS, keys_under
from shoal.node.objects.messages import Body
from shoal.node.objects.replica import ObjectReplica, Task, control_name
from shoal.node.objects.watches import Watches
from shoal.node.server.log_writer import Worker
from shoal.node.server.watches import Reply
from shoal.node.state.limits import RESPONSE_BYTES
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.responses import Answer, Done, Retry

LOGGER = logging.getLogger("shoal.node")

_T = TypeVar("_T")

#: Seconds between two runs of the periodic tasks. `SHORT_INTERVAL` applies until the server has
#: published its manifest, and while it stops.
INTERVAL: Final = 0.5
SHORT_INTERVAL: Final = 0.05

_READS: Final = (messages.QUERY, messages.ACCEPT, messages.PROGRESS, messages.FETCH)
_STOPPING: Final = Retry("the server is stopping")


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
        assert machine.store is not None
        replica = machine.store.replica
        assert isinstance(replica, ObjectReplica)
        self._machine, self._store, self._raft = machine, machine.store, machine.store.raft
        self._replica, self._definitions = replica, definitions
        self._server, self._client = server, client
        self._loop = asyncio.get_running_loop()
        self._clean_stop = type(self).clean_stop_file(directory)
        self._admission = Admission(machine, replica, definitions)
        self._catch_up = CatchUp(
            machine, replica, client, self._on_thread, self._propose, self._clean_stop.take()
        )
        self._workers: dict[str, Worker] = {}
        # By object: the callbacks that the current batch has produced. Only its thread uses them.
        self._callbacks: dict[str, list[Callable[[], object]]] = defaultdict(list)
        self._watches = {name: Watches() for name in definitions}
        self._tasks: set[asyncio.Task[None]] = set()
        self._has_housekeeping = self._is_closed = False
        # A stopping server first admits no calls, and then, once sealed, answers none.
        self._is_stopping = self._is_sealed = False
        self._catching_up: set[str] = set()
        self._stuck: set[str] = set()  # the blocked objects that no peer has been able to help
        self._seeds: Random | None = None
        self._reported: dict[tuple[str, str], object] = {}
        replica.tasks, replica.on_digest = {}, self._on_digest
        for name, definition in definitions.items():
            replica.instance(name).define(definition)
            replica.schedule(name, replica.instance(name).load)
            if definition.versions != (1, 1):
                replica.supported[control_name(name)] = definition.versions
        if definitions:
            self._store.machine.update(replica.status(), self._loop.time())
        self.flush()

    def close(self) -> None:
        """Stop all work. A replicated method that is already running finishes in the background."""
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        for worker in self._workers.values():
            worker.end()

    # --- health

    @property
    def problem(self) -> str:
        """Why this server does not serve one of the objects in its `replicated=`, or ""."""
        reasons = (
            (name, self._problem(name) or self._divergence(name)) for name in self._definitions
        )
        return next(
            (f"cannot serve the object {name!r}: {why}" for name, why in reasons if why), ""
        )

    @property
    def snapshot_problem(self) -> str:
        """Why one of the objects has prevented the last snapshot, or ""."""
        reasons = ((name, each.snapshot_problem) for name, each in self._replica.instances.items())
        return next((f"cannot save the object {name!r}: {why}" for name, why in reasons if why), "")

    async def wait_applied(self) -> None:
        """Wait until each object's thread has executed the entries that are queued for it."""
        for name in self._definitions:
            await self._on_thread(name, lambda: None)

    def _problem(self, name: str) -> str:
        if (definition := self._definitions.get(name)) is None:
            return f"{name!r} is not in `replicated=`"
        version, (lowest, highest) = self._replica.version_of(name), definition.versions
        if not lowest <= version <= highest:
            return f"version {version} is active, but the class supports {lowest} to {highest}"
        return self._replica.instances[name].problem

    def _diverged(self, name: str) -> Mapping[str, int]:
        return self._replica.control.diverged.get(control_name(name), {})

    def _divergence(self, name: str) -> str:
        index = self._diverged(name).get(self._raft.id)
        return f"its copy differs from the majority's at log index {index}" if index else ""

    def _differs_at(self, name: str) -> int:
        disputed = self._replica.control.disputed.get(control_name(name), 0)
        return self._diverged(name).get(self._raft.id, disputed)

    def metrics(self) -> Iterator[Family]:
        if instances := self._replica.instances:
            yield gauge(
                "shoal_objects_diverged",
                "Replicated objects that differ from the majority's copy, or have no majority.",
                sum(bool(self._differs_at(name)) for name in instances),
            )
            yield gauge(
                "shoal_objects_blocked",
                "Replicated objects that this server cannot execute or save in a snapshot.",
                sum(
                    bool(self._problem(it) or each.snapshot_problem)
                    for it, each in instances.items()
                ),
            )

    # --- threads

    def flush(self) -> None:
        """Submit the work that `ObjectReplica.schedule` has queued to the objects' threads."""
        replica = self._replica
        if self._is_closed or not replica.instances:
            return
        if not self._has_housekeeping:
            self._has_housekeeping = True
            self._spawn(self._publish_forever())
            self._spawn(self._check_forever())
        if batches := replica.tasks:
            replica.tasks = {}
            for name, tasks in batches.items():
                run = partial(self._run, name, replica.version_of(name))
                self._submit(name, run, tasks)

    def _submit(self, name: str, run: Callable[[list[Task]], None], tasks: list[Task]) -> None:
        """Call `run(tasks)` on the object's thread. Simulations override this method."""
        if name not in self._workers:
            self._workers[name] = Worker(f"shoal-object-{name}")
        self._workers[name].submit(run, tasks)

    def _run(self, name: str, version: int, tasks: list[Task]) -> None:
        instance, watches = self._replica.instances[name], self._watches.get(name)
        executed, problem = instance.executed, instance.problem
        for task in tasks:
            if self._is_closed:
                return
            task()
        if watches and (executed, problem) != (instance.executed, instance.problem):
            self._release(name, watches.changed(partial(instance.read, version=version)))
        if instance.problem and not problem:
            self._callbacks[name].append(partial(self._unblock, name))
        if callbacks := self._callbacks.pop(name, None):
            with suppress(RuntimeError):  # the loop has closed
                self._loop.call_soon_threadsafe(_call_all, callbacks)

    def _ask(self, name: str, compute: Callable[[], _T], then: Callable[[_T], object]) -> None:
        """Call `compute` on the object's thread after the queued entries, then `then` here."""
        self._replica.schedule(name, lambda: self._callbacks[name].append(partial(then, compute())))
        self._server.schedule_flush()

    def _on_thread(self, name: str, compute: Callable[[], _T]) -> asyncio.Future[_T]:
        future: asyncio.Future[_T] = self._loop.create_future()
        self._ask(name, compute, partial(_resolve, future))
        return future

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _on_digest(self, name: str, index: int, label: str, digest: bytes) -> None:
        def report() -> None:
            if not self._is_closed:
                now = self._loop.time()
                self._store.machine.report_digest(
                    control_name(name), index, digest, now, label=label
                )
                self._server.schedule_flush()

        self._callbacks[name].append(report)

    # --- commands

    def intercept(self, kind: int, data: bytes, reply: Reply) -> tuple[bytes, Reply]:
        """Return the request to submit to the store, and the callback for the store's response.

        For a request that does not concern an object, these are `data` and `reply`.
        """
        if kind == RequestKind.WRITE:
            return self._intercept_write(data, reply)
        if kind not in {RequestKind.READ, RequestKind.STALE} or not data.startswith(_READS):
            return data, reply
        if (body := messages.decode(data)) is not None:
            reply = partial(self._read, data[: messages.KIND_SIZE], body, reply)
        return messages.QUERY, reply

    def _intercept_write(self, data: bytes, reply: Reply) -> tuple[bytes, Reply]:
        try:
            request = decode_request(data)
        except ValueError:
            return data, reply
        if type(request) is not Command or not request.payload.startswith(messages.PREFIX):
            return data, reply
        body = messages.decode(request.payload)
        if body is None or not request.payload.startswith(messages.CALL):
            return b"", reply  # the session table rejects an empty request
        if self._raft.role is not Role.LEADER:
            return data, reply
        if self._is_stopping:  # an empty request leaves the session's serial number unused
            return b"", lambda _: reply(_STOPPING)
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
        verdict = self._admission.admit(call)
        if isinstance(verdict, str):
            return verdict
        if problem := self._problem(call.name):
            return f"server {self._machine.name} cannot run the object: {problem}"
        is_marked = call.name in self._replica.in_use
        if not is_marked and not self._propose(encode_command(Put(IN_USE + call.name, b""))):
            return "the leader is temporarily rejecting proposals"
        return verdict

    def _committed(
        self, name: str, command: CommandId, obstacle: str, reply: Reply, answer: Answer
    ) -> None:
        if type(answer) is not Done:
            reply(answer)
        elif self._is_sealed:
            reply(_STOPPING)
        elif (instance := self._replica.instances.get(name)) is None:
            reply(_not_deployed(obstacle))
        elif divergence := self._divergence(name):  # the retry gets the result from another leader
            reply(Retry(f"server {self._machine.name} does not serve the object: {divergence}"))
            self._loop.call_soon(self._hand_over)
        else:
            self._ask(name, partial(_outcome, instance, command, obstacle), reply)

    def _hand_over(self) -> None:
        if not self._is_closed:
            self._server.hand_over()

    # --- reads

    def _read(self, kind: bytes, call: Body, reply: Reply, answer: Answer) -> None:
        """Serve a request once the store's `answer` shows that the replica is recent enough."""
        name = call.name
        if type(answer) is not Done:
            reply(answer)
        elif kind in (messages.PROGRESS, messages.FETCH):
            self._spawn(self._answer_peer(kind, call, reply))
        elif self._is_sealed:
            reply(_STOPPING)
        elif kind == messages.ACCEPT:
            self._spawn(self._accept_replay(name, reply))
        elif problem := self._problem(name) or self._divergence(name):
            self._redirect(call, reply, messages.not_deployed(problem))
        else:
            version, now = self._replica.version_of(name), self._loop.time()
            finish = partial(self._redirect, call, reply)
            self._replica.schedule(name, partial(self._run_read, call, version, finish, now))
            self._server.schedule_flush()

    def _run_read(
        self, call: Body, version: int, finish: Callable[[bytes], None], now: float
    ) -> None:
        response = self._replica.instances[call.name].read(call, version)
        if call.seen and call.seen == messages.response_hash(response):
            self._watches[call.name].add(call, finish, now)
        else:
            self._callbacks[call.name].append(partial(finish, response))

    def _release(self, name: str, ready: Iterable[tuple[Callable[[bytes], None], bytes]]) -> None:
        self._callbacks[name] += (partial(reply, response) for reply, response in ready)

    def _expire_watches(self, name: str, now: float) -> None:
        self._release(name, self._watches[name].expired(now))

    def _redirect(self, call: Body, reply: Reply, response: bytes) -> None:
        """Send a read's response, or redirect the client if only another server can serve it."""
        answer: Answer = Done(response)
        if self._is_sealed:
            answer = _STOPPING
        elif response.startswith(messages.NOT_DEPLOYED):
            name, obstacle = call.name, partial(self._admission.obstacle, call=call, writes=False)
            reason = f"on server {self._machine.name}, {response[1:].decode()}"
            answer = _not_deployed(reason)
            if self._problem(name) or self._divergence(name) or obstacle(self._raft.id):
                unfit = {self._raft.id, *self._diverged(name)}
                for id_, known in self._machine.servers.items():
                    if known.is_alive and id_ not in unfit and not obstacle(id_):
                        answer = Retry(reason, id_)
        reply(answer)

    # --- deploys

    async def _answer_peer(self, kind: bytes, request: Body, reply: Reply) -> None:
        if kind == messages.FETCH:
            reply(Done(await self._catch_up.serve(request)))
        else:
            reply(Done(messages.RETURNED + encode(await self._catch_up.progress(request.name))))

    async def _accept_replay(self, name: str, reply: Reply) -> None:
        problem: str | None = None
        if self._raft.role is Role.LEADER and name not in self._definitions:
            problem = self._problem(name)
        elif self._raft.role is Role.LEADER:
            problem = await self._catch_up.accept_replay(name)
            self._take_snapshot(lambda _: None)
        if problem is None:
            reply(Retry("only the leader can accept a replay", self._raft.leader))
        else:
            reply(_not_deployed(problem) if problem else Done(messages.RETURNED))

    def _unblock(self, name: str) -> None:
        if name in self._definitions and name not in self._catching_up and not self._is_closed:
            self._catching_up.add(name)
            self._spawn(self._catch_up_fully(name))

    async def _catch_up_fully(self, name: str) -> None:
        instance, failures = self._replica.instances[name], 0
        try:
            while instance.problem:
                if await self._catch_up.attempt(name):
                    failures = 0
                    self._stuck.discard(name)
                    self._take_snapshot(lambda _: None)
                    await asyncio.sleep(INTERVAL)  # more such calls may be on their way
                    continue
                # The first attempts may precede the peers' start, or their own replay.
                failures += 1
                if failures > 3 or len(self._raft.configuration.members) == 1:
                    self._stuck.add(name)
                await asyncio.sleep(min(INTERVAL, SHORT_INTERVAL * 2 ** min(failures, 8)))
        finally:
            self._catching_up.discard(name)
            self._stuck.discard(name)

    def _take_snapshot(self, reply: Reply) -> None:
        self._server.track(self._store.take_snapshot(self._loop.time()), reply)

    async def stop(self) -> None:
        """Prepare a clean stop, so that the next release of the classes has nothing to replay."""
        if self._definitions and not self._is_closed:
            self._is_stopping = True
            # A failed disk closes the service, which cancels the task.
            await asyncio.wait([task := self._spawn(self._stop())])
            if not task.cancelled():
                task.result()

    async def _stop(self) -> None:
        await self._drain()
        self._is_sealed = True
        self._hand_over()
        instances = {name: self._replica.instances[name] for name in self._definitions}
        try:
            async with asyncio.timeout(self._client.timeout):
                complete = [
                    it for it in instances if (await self._catch_up.progress(it)).is_complete
                ]
        except TimeoutError:
            text = "%s: stopping without a snapshot, because a replicated method is still running"
            LOGGER.error(text, self._machine.name)  # noqa: TRY400 - the traceback says nothing
            return
        executed = {name: instance.executed for name, instance in instances.items()}
        if any(instances[name].saved < index for name, index in executed.items()):
            answer: asyncio.Future[Answer] = self._loop.create_future()
            self._take_snapshot(partial(_resolve, answer))
            while not answer.done() and self._machine.takes_part:
                await asyncio.wait([answer], timeout=INTERVAL)
            if not answer.done() or type(answer.result()) is not Done:
                self._report_all()
                LOGGER.error("%s: stopping without a snapshot of the objects", self._machine.name)
                return
        self._clean_stop.write({it for it in complete if instances[it].saved >= executed[it]})

    async def _drain(self) -> None:
        """Wait until the entries in the log are applied, if that can be expected."""
        raft, node, machine = self._raft, self._machine, self._store.machine
        last, began = raft.last_index, self._loop.time()
        while not (machine.problem or node.is_removed or node.copy_of):
            # A server that has only just started may have calls to replay.
            is_starting = not node.takes_part or raft.configuration.all_voters == (raft.id,)
            limit = self._client.timeout if is_starting else raft.config.election_timeout
            is_done = node.takes_part and machine.applied_index >= last
            if is_done or self._loop.time() > began + limit or not (is_starting or raft.leader):
                return
            await asyncio.sleep(SHORT_INTERVAL / 5)

    # --- housekeeping

    def _propose(self, command: bytes) -> bool:
        try:
            self._store.machine.propose_internal(command, self._loop.time())
        except ProposalDropped:
            return False
        self._server.schedule_flush()
        return True

    def _lasting_problem(self, name: str) -> str:
        """Return the object's problem, unless it is expected to end at once."""
        definition, version = self._definitions.get(name), self._replica.version_of(name)
        is_lasting = (
            definition is None
            or name in self._stuck
            or version > definition.versions[1]
            or (version < definition.versions[0] and name in self._replica.in_use)
        )
        return self._problem(name) if is_lasting else ""

    def _manifest(self) -> bytes:
        manifest: dict[str, object] = {}
        for name, definition in sorted(self._definitions.items()):
            methods = {key: method.signature for key, method in definition.methods.items()}
            manifest[name] = self._lasting_problem(name)[:500] or methods
        return encode(manifest)

    async def _publish_forever(self) -> None:
        raft, pause = self._raft, SHORT_INTERVAL
        while True:
            await asyncio.sleep(pause)
            if (
                raft.leader is None
                or raft.id not in raft.configuration.members
                or self._is_stopping
            ):
                continue
            manifest, entry = self._manifest(), self._replica.store.get(MANIFESTS + raft.id)
            with suppress(ShoalError):
                if entry is None or entry.value != manifest:
                    await self._client.write(encode_command(Put(MANIFESTS + raft.id, manifest)))
            pause = SHORT_INTERVAL if self._catching_up - self._stuck else INTERVAL

    async def _check_forever(self) -> None:
        raft, replica = self._raft, self._replica
        while True:
            await asyncio.sleep(INTERVAL)
            for name, watches in self._watches.items():
                if watches:  # a server that may be missing commands keeps no caller waiting
                    is_cut_off = raft.leader is None or self._store.machine.problem
                    now = inf if is_cut_off or self._divergence(name) else self._loop.time()
                    replica.schedule(name, partial(self._expire_watches, name, now))
                if replica.instances[name].problem:
                    self._unblock(name)
            if replica.has_grown:  # possibly during a snapshot, with no entry since then
                self._take_snapshot(lambda _: None)
            self._trim_results()
            self.flush()
            self._catch_up.expire()
            self._report_all()
            if raft.role is Role.LEADER and self._machine.takes_part:
                for server in keys_under(replica.store, MANIFESTS):
                    if server not in raft.configuration.members:
                        self._propose(encode_command(Delete(MANIFESTS + server)))
                self._hand_over_if_diverged()

    def _trim_results(self) -> None:
        """Share `RESPONSE_BYTES` among the objects. The first replies are already queued."""
        replica = self._replica
        sizes = {name: each.result_bytes for name, each in replica.instances.items()}
        if sum(sizes.values()) <= RESPONSE_BYTES:
            return
        retained, left = frozenset(replica.sessions.retained()), RESPONSE_BYTES
        for done, name in enumerate(sorted(sizes, key=sizes.__getitem__)):
            share = left // (len(sizes) - done)
            left -= min(share, sizes[name])
            replica.schedule(name, partial(replica.instances[name].trim_results, retained, share))

    def _hand_over_if_diverged(self) -> None:
        """A leader's snapshot would spread its copy, until the wrong one has the majority."""
        raft = self._raft
        diverged = set[str]().union(*self._replica.control.diverged.values())
        if raft.id in diverged and any(
            raft.configuration.is_electable(peer.id)
            and peer.id not in diverged
            and peer.silent_for < raft.config.election_timeout
            for peer in raft.status().peers
        ):
            self._hand_over()

    def _report_all(self) -> None:
        """Report each new problem once."""
        for name, instance in self._replica.instances.items():
            subject = f"{self._machine.name}: the replicated object {name!r}"
            if self._is_new(name, "blocked", problem := self._lasting_problem(name)):
                LOGGER.error("%s cannot run on this server: %s", subject, problem)
            if self._is_new(name, "snapshot", instance.snapshot_problem):
                self.on_defect(
                    f"{subject} cannot be saved, so the log is not compacted and backups fail:"
                    f" {instance.snapshot_problem}. Deploy the fix before you edit any command"
                )
            if self._is_new(name, "diverged", index := self._differs_at(name)):
                self.on_defect(
                    f"{subject} has diverged at log index {index}: a command is not deterministic,"
                    " a read changes the object, or a deploy changed code that a command uses"
                )

    def _is_new(self, name: str, topic: str, value: object) -> bool:
        previous, self._reported[name, topic] = self._reported.get((name, topic)), value
        return bool(value) and value != previous

    def on_defect(self, message: str) -> None:
        """Log a defect in an object's class. Simulations override this method to fail the test."""
        LOGGER.error("%s", message)


def _resolve(future: asyncio.Future[_T], result: _T) -> None:
    if not future.done():
        future.set_result(result)


def _call_all(callbacks: list[Callable[[], object]]) -> None:
    for callback in callbacks:
        callback()


def _not_deployed(reason: str) -> Done:
    return Done(messages.not_deployed(reason or "a server lacked the method at the first attempt"))


def _outcome(instance: Instance, command: CommandId, obstacle: str) -> Answer:
    response = instance.response(command)
    if response is None:
        return Retry(f"the leader cannot execute the command: {instance.problem}")
    return Done(response) if response else _not_deployed(obstacle)
