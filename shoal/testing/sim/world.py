"""One simulation: the hosts, the network between them, and their event loop."""

from __future__ import annotations

import os
from asyncio import TimerHandle
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import copy_context
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from raft import Message
from shoal.engine.backend import CHOSEN
from shoal.member.core import MemberCore
from shoal.node.core import NodeCore
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.responses import Answer, Done
from shoal.remote.etcd.dialer import Dialer
from shoal.remote.shoal import ShoalServers
from shoal.testing.sim.dialer import SimulatedDialer
from shoal.testing.sim.disk import Disk
from shoal.testing.sim.file_times import FileTimes
from shoal.testing.sim.host import Host
from shoal.testing.sim.loop import Loop
from shoal.testing.sim.network import Network
from shoal.testing.sim.nodes import Member, SimulatedMember, SimulatedNode
from shoal.testing.sim.process import HERE, Part, detached, outside
from shoal.testing.sim.remote import ExternalStore, SimulatedServers
from shoal.testing.sim.sockets import Sockets
from shoal.testing.sim.trace import Event, Kind, Trace

#: A host's number is the last byte of its IP address.
HOSTS_MAX = 250


def directory_prefix(process: int) -> str:
    """Return the name prefix of the simulator's temporary directories for the PID `process`."""
    return f"shoal-hosts-{process}-"


class Request:
    """A request in flight to one of the store's servers.

    Attributes:
        timer: The client's timer for its next check of the connection.
    """

    def __init__(self, world: World, source: str, to: str) -> None:
        self._world = world
        self.source, self.to = source, to
        # A client that has left the gossip pool still closes its session.
        self._ends = world.members.get(source), world.members[to]
        self.number: int | None = None
        self.timer: TimerHandle | None = None
        self.is_over = self.is_broken = False

    def is_open(self) -> bool:
        """Return whether a response to the request could be delivered now.

        The client and the server must be running and able to reach each other, the server must not
        be paused, and the response must not have been lost.
        """
        network = self._world.network
        return (
            self.is_alive()
            and not self.is_broken
            and network.reaches(self.source, self.to)
            and network.reaches(self.to, self.source)
            and not network.is_paused(self.to)
        )

    def is_alive(self) -> bool:
        """Return False if the client or the server has stopped since the request was sent.

        The client is checked only if it is a cluster member.
        """
        members = self._world.members
        return self._ends == (members.get(self.source), members.get(self.to))

    def forget(self) -> None:
        """Abandon the request, so that any later response is ignored.

        If the request is still pending on the server, the server stops tracking the request.
        """
        self.is_over = True
        if self.timer is not None:
            self.timer.cancel()
        if self.number is not None and self.is_alive():
            server = self._ends[1]
            number, self.number = self.number, None
            if (service := server.core.served) is not None:
                self._world.inside(server.host, lambda: service.forget(number))


class World:
    """The complete state of one simulation: its hosts, network, event loop and trace.

    Args:
        seed: The seed for all random choices.
        names: The names of the hosts.

    Attributes:
        network: The simulated network. `network.now` is the current virtual time in seconds.
        loop: Runs the code of all hosts, and of the test.
        hosts: The hosts by their names.
        members: The running Shoal members and nodes, by name.
        stores: The simulated clusters that were started for `shoal.connect`, by URL scheme ("shoal"
            or "etcd").
        sockets: The sockets that the programs under test open directly, not through Shoal.
        trace: The recorded events.
        ambushes: The faults that are injected when a program reaches a trigger point, such as
            "before a call". The dict maps each trigger point to a function that injects the fault.
            The function's arguments are the program's host and a description of the event.
        calm: The virtual time after which no more faults are injected.
        injected: The number of faults of each kind that have taken effect.
        healed: The virtual time at which the last injected fault ends.
        duration: The virtual time at which the test returned.
        dead_tasks: The number of tasks whose unretrieved exception may be due to an injected fault.
            Such an exception does not fail the test.
        conditions: Maps the name of each `sometimes` assertion to whether its condition has been
            true at least once.
        shared_files: The files outside the hosts' directories that programs have written.
        on_write: Called with a server's name before the server responds to a write. The response is
            lost if the callback returns True.
        on_applied: Called with a client's name after the client's write has been applied, and
            before the response is sent. Not called if `on_write` returns True.
    """

    cores = {  # noqa: RUF012 - never changed
        MemberCore: SimulatedMember,
        NodeCore: SimulatedNode,
        ShoalServers: SimulatedServers,
        Dialer: SimulatedDialer,
    }

    def __init__(self, seed: int, names: tuple[str, ...]) -> None:
        rng = self._rng = Random(seed)
        self._mounts = ExitStack()
        self.network = Network(rng.getrandbits(32), self._hear, self._receive)
        self.sockets = Sockets(self, self.network)
        self.loop = Loop(self.network, self.sockets, Random(rng.getrandbits(32)))
        self.hosts = {
            name: Host(self, name, number, Random(rng.getrandbits(32)))
            for number, name in enumerate(names, 1)
        }
        self.members: dict[str, Member] = {}
        self.stores: dict[str, ExternalStore] = {}
        for name in names:
            self.network.add_host(name)
        self.trace = Trace()
        self.ambushes: dict[str, Callable[[Host, str], None]] = {}
        self.calm = inf
        self.injected: Counter[str] = Counter()
        self.healed = self.duration = 0.0
        self.dead_tasks = 0
        self.conditions: dict[str, bool] = {}
        self.shared_files: dict[str, None] = {}
        self.on_write: Callable[[str], bool] = lambda _: False
        self.on_applied: Callable[[str], None] = lambda _: None

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Give each host a temporary directory for the duration of the `with` block."""
        with self._mounts as stack:
            root = stack.enter_context(TemporaryDirectory(prefix=directory_prefix(os.getpid())))
            self._root, self._project = Path(root).resolve(), Path.cwd()
            for host in self.hosts.values():
                self._mount(host)
            yield

    def _mount(self, host: Host) -> None:
        times = FileTimes(self._root, host.time_ns, self.loop.idle_callbacks)
        host.disk = Disk(self._root / host.name, self._project, times)
        self._mounts.callback(host.disk.close)

    def add_host(self) -> Host:
        """Add a host under the first unused name of "n1", "n2" and so on."""
        if len(self.hosts) >= HOSTS_MAX:
            raise ValueError(f"a simulation can have at most {HOSTS_MAX} hosts")
        name = next(name for number in count(1) if (name := f"n{number}") not in self.hosts)
        host = Host(self, name, len(self.hosts) + 1, Random(self._rng.getrandbits(32)))
        with outside():
            self._mount(host)
        self.hosts[name] = host
        self.network.add_host(name)
        return host

    def has_retired_voter(self) -> bool:
        """Return whether a running server still counts a server of a retired host as a voter."""
        hosts = [host for host in self.hosts.values() if host.is_retired]
        retired = {each.memory.id for host in hosts for each in host.directories.values()}
        stores = [self.network.machines[name].store for name in self.members]
        return any(retired.intersection(it.raft.configuration.all_voters) for it in stores if it)

    def record(self, host: str, kind: Kind, detail: object = "") -> Event:
        """Add an event to the trace, unless the test has ended."""
        event = Event(self.network.now, host, kind, detail)
        return event if self.loop.is_ending else self.trace.add(event)

    def inside(self, host: Host, function: Callable[[], object], part: Part | None = None) -> None:
        """Call `function` as if it ran in the process on `host`.

        A simulated process has two parts: Shoal's I/O thread and the application. `part` selects
        the one in which `function` runs; the default is the I/O thread.
        """
        part = part or host.process.engine
        if HERE.get() is part and CHOSEN.get() is host:
            function()
            return
        here, chosen = HERE.set(part), CHOSEN.set(host)
        try:
            function()
        finally:
            HERE.reset(here)
            CHOSEN.reset(chosen)

    def _hear(self, name: str, output: object) -> None:
        member = self.members.get(name)
        if member is not None:
            self.inside(member.host, partial(member.core.hear, output))

    def _receive(self, name: str, what: tuple[str, str, Message]) -> None:
        member = self.members.get(name)
        if member is not None and (service := member.core.served) is not None:
            member.host.thread.run(service.hear, *what)

    def release(self, host: Host) -> None:
        """Stop the cluster members that run on a host, and close the host's files and sockets."""
        self.loop.keep()
        for name in host.members:
            self.members.pop(name, None)
        host.release()

    def kill(self, host: Host) -> None:
        """End a host's process immediately."""
        host.process.is_dead = True
        self.release(host)
        for part in (host.process.engine, host.process.application):
            self.loop.wake(part)  # callbacks held back by a pause are discarded too

    def end(self) -> None:
        """Kill the program's processes, cancel all tasks, and close the event loop."""
        self.loop.is_ending = True
        for host in self.hosts.values():
            if host.runs and not host.process.is_test:
                self.kill(host)
        self.loop.end()
        for endpoint in list(self.sockets.open.values()):  # the test's own
            endpoint.watchers.clear()
            endpoint.is_closed = True

    def programs(self) -> list[Host]:
        """Return the hosts that run the program under test, and have not been retired."""
        return [it for it in self.hosts.values() if not (it.process.is_test or it.is_retired)]

    def copies(self) -> dict[str, tuple[int, int]]:
        """Return the applied index and the digest of each server's replica, by server name.

        If the simulation has an etcd cluster and no Shoal servers, return the placeholder `{"etcd":
        (0, 0)}`. The simulated etcd members share one state, so there are no replicas to compare.
        """
        stores = {name: self.network.machines[name].store for name in self.members}
        if "etcd" in self.stores and not any(stores.values()):  # its members share one state
            return {"etcd": (0, 0)}
        return {
            name: (store.replica.index, store.replica.digest)
            for name, store in stores.items()
            if store is not None
        }

    def keys(self) -> list[str]:
        """Return the store's keys, or [] if there is no etcd cluster and no running Shoal server.

        The keys come from a simulated etcd cluster if there is one, and otherwise from the replica
        of the first running Shoal server.
        """
        for external in self.stores.values():
            if (keys := external.keys()) is not None:
                return keys
        for name in self.members:
            store = self.network.machines[name].store
            if store is not None:
                return list(store.replica.store.range("").keys)
        return []

    def isolate(self, host: Host) -> None:
        """Partition a host from all other hosts."""
        members = [name for name in host.members if name in self.network.machines]
        self.network.partition([host.name, *members])

    def later(self, seconds: float, function: Callable[..., object], *args: object) -> None:
        """Call `function(*args)` after `seconds` of virtual time, outside any simulated process."""
        self.loop.call_at(self.network.now + seconds, function, *args, context=detached())

    # --- requests for the store, over connections

    def request(
        self,
        source: str,
        to: str,
        kind: RequestKind,
        data: bytes,
        answer: Callable[[Answer], object],
    ) -> Request:
        """Send a request from the client `source` to the store server `to`.

        `answer` is called with the response, in the caller's `contextvars` context.
        """
        request = Request(self, source, to)
        context = copy_context()

        def arrive() -> None:
            # A write that was sent is executed even if its caller has since been cancelled.
            if request.is_alive() and (kind is RequestKind.WRITE or not request.is_over):
                server = self.members[to]
                server.host.thread.run(serve, server)

        def serve(server: Member) -> None:
            service = server.core.served
            if service is None:
                return
            refusal = service.refuse(kind, data)
            if refusal is not None:
                reply(refusal)
            else:
                request.number = service.submit(kind, data, reply)

        def reply(found: Answer) -> None:
            request.number = None
            if kind is RequestKind.WRITE and self._loses_response(request, found):
                request.is_broken = True  # a surviving connection would deliver the response later
                return
            self.network.carry(to, source, partial(heard, found))

        def heard(found: Answer) -> None:
            if not request.is_over and request.is_alive():
                context.run(answer, found)

        self.network.carry(source, to, arrive)
        return request

    def _loses_response(self, write: Request, response: Answer) -> bool:
        """Inject any pending fault that the write request `write` triggers.

        Return True if the caller must drop the response.
        """
        if self.on_write(write.to):
            return True
        if type(response) is Done:
            self.on_applied(write.source)
        return False
