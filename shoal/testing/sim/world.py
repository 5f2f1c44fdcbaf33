"""One simulation: the hosts, the network between them, and their event loop."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from shoal.base.engine.backend import CHOSEN
from shoal.remote.base import Options, RemoteStore
from shoal.remote.https_factory import HttpsFactory
from shoal.remote.url import Url
from shoal.runtime.member.platform import Platform
from shoal.runtime.node.platform import NodePlatform
from shoal.runtime.remote.etcd.dialer import Dialer
from shoal.runtime.remote.postgresql.factory import BackendFactory
from shoal.runtime.remote.shoal import ShoalServers
from shoal.testing.sim.dialer import SimulatedDialer
from shoal.testing.sim.disk import Disk
from shoal.testing.sim.file_times import FileTimes
from shoal.testing.sim.host import Host
from shoal.testing.sim.loop import Loop
from shoal.testing.sim.network import Network
from shoal.testing.sim.nodes import Member, SimulatedPlatform
from shoal.testing.sim.postgresql import SimulatedFactory
from shoal.testing.sim.process import HERE, Part, detached, outside
from shoal.testing.sim.remote import ExternalStore, SimulatedServers
from shoal.testing.sim.sockets import Sockets
from shoal.testing.sim.trace import Event, Kind, Trace

#: A host's number is the last byte of its IP address.
HOSTS_MAX = 250


def directory_prefix(process: int) -> str:
    """Return the name prefix of the simulator's temporary directories for the PID `process`."""
    return f"shoal-hosts-{process}-"


class _SimulatedHttps(HttpsFactory):
    def create(self, url: Url, options: Options) -> RemoteStore:
        from shoal.testing.sim.toolkit import SimulatedHttpBackend  # noqa: PLC0415 - needs aiohttp

        return SimulatedHttpBackend(url, options)


class World:
    """The complete state of one simulation: its hosts, network, event loop and trace.

    Attributes:
        network: The simulated network. `network.now` is the current virtual time in seconds.
        loop: Runs the code of all hosts, and of the test.
        hosts: The hosts by their names.
        members: The running Shoal members and nodes, by name.
        stores: The simulated clusters that were started for `shoal.connect`, by URL scheme.
        sockets: The sockets of the programs under test, and of the store's connections.
        trace: The recorded events.
        ambushes: The faults that are injected when a program reaches a trigger point, such as
            "before a call". The dict maps each trigger point to a function that injects the fault.
            The function's arguments are the program's host and a description of the event.
        calm: The virtual time after which no more faults are injected.
        fault_times: The virtual times at which the scheduled faults begin.
        injected: The number of faults of each kind that have taken effect.
        healed: The virtual time at which the last injected fault ends.
        duration: The virtual time at which the test returned.
        dead_tasks: The number of tasks whose unretrieved exception may be due to an injected fault.
            Such an exception does not fail the test.
        conditions: Maps the name of each `sometimes` assertion to whether its condition has been
            true at least once.
        shared_files: The files outside the hosts' directories that programs have written.
        on_write: Called with a server's name before the server responds to a write. Returns True if
            it has injected a fault.
        on_applied: Called with a client's host after the client's write has been applied, and
            before the response is sent. Not called if `on_write` returns True.
    """

    cores = {  # noqa: RUF012 - never changed
        Platform: SimulatedPlatform,
        NodePlatform: SimulatedPlatform,
        HttpsFactory: _SimulatedHttps,
        ShoalServers: SimulatedServers,
        Dialer: SimulatedDialer,
        BackendFactory: SimulatedFactory,
    }

    def __init__(self, seed: int, names: tuple[str, ...]) -> None:
        rng = self._rng = Random(seed)
        self._mounts = ExitStack()
        self.network = Network(rng.getrandbits(32), self._hear, self._host_of)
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
        self.fault_times: list[float] = []
        #: Whether servers take frequent snapshots, and keep no entries that those cover.
        self.short_logs = False
        #: The number of snapshots that servers have received from a leader.
        self.snapshots_installed = 0
        self.injected: Counter[str] = Counter()
        self.healed = self.duration = 0.0
        self.dead_tasks = 0
        self.conditions: dict[str, bool] = {}
        self.shared_files: dict[str, None] = {}
        self.on_write: Callable[[str], bool] = lambda _: False
        self.on_applied: Callable[[Host], None] = lambda _: None

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Give each host a temporary directory for the duration of the `with` block."""
        with self._mounts as stack:
            prefix = directory_prefix(os.getpid())
            root = stack.enter_context(
                TemporaryDirectory(prefix=prefix, ignore_cleanup_errors=True)
            )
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

    def _host_of(self, member: str) -> str:
        return self.members[member].host.name if member in self.members else member

    def has_retired_voter(self) -> bool:
        """Return whether a running server still counts a server of a retired host as a voter."""
        hosts = [host for host in self.hosts.values() if host.is_retired]
        retired = {each.memory.id for host in hosts for each in host.directories.values()}
        stores = [self.network.machines[name].store for name in self.members]
        return any(retired.intersection(it.raft.configuration.all_voters) for it in stores if it)

    def is_quiet_for(self, seconds: float) -> bool:
        """Return whether no fault is in effect, and none begins within `seconds`."""
        now = self.network.now
        return self.healed <= now and not any(now <= at <= now + seconds for at in self.fault_times)

    def record(self, host: str, kind: Kind, detail: object = "") -> Event:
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
            self.inside(member.host, partial(member.on_output, output))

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

        Without Shoal servers, return a placeholder for etcd or PostgreSQL, whose simulated servers
        share one state.
        """
        stores = {name: self.network.machines[name].store for name in self.members}
        if (shared := self.stores.keys() - {"shoal"}) and not any(stores.values()):
            return dict.fromkeys(sorted(shared), (0, 0))
        return {
            name: (store.replica.index, store.replica.digest)
            for name, store in stores.items()
            if store is not None
        }

    def keys(self) -> list[str]:
        """Return the store's keys, or [] if there is no external store and no running server.

        The keys come from a simulated etcd or PostgreSQL if there is one, and otherwise from the
        replica of the first running Shoal server.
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
        members = [name for name in host.members if name in self.network.machines]
        self.network.partition([host.name, *members])

    def later(self, seconds: float, function: Callable[..., object], *args: object) -> None:
        """Call `function(*args)` after `seconds` of virtual time, outside any simulated process."""
        self.loop.call_at(self.network.now + seconds, function, *args, context=detached())
