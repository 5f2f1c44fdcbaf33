"""A small Consul-like service from all five packages, on its own transport.

    python toolkit.py                                  three servers, and a failover
    python toolkit.py DIRECTORY IP:PORT [SEED ...]     one server

`Agent` combines the packages into one sans-I/O state machine, which `test_toolkit.py` simulates.
`Driver` gives it a UDP socket and a clock, and `work` is the application. Messages are not
authenticated, so use a private network.

SIGTERM stops a server, which releases its lock, stays a voter and may restart. SIGUSR1 retires it:
it leaves the gossip pool, and exits once the leader has removed it.
"""

import multiprocessing
import os
import signal
import socket
import sys
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from math import inf
from multiprocessing.connection import Connection, wait
from random import Random
from tempfile import TemporaryDirectory
from threading import Event, Thread
from time import monotonic
from typing import Any

from attrs import evolve

import kvstore as kv
import memberlist
import raft
import serfevents
import vivaldi
from raft.discovery import Announce, Discovery, DiscoveryProblem, server_id, server_name
from raft.statemachine import InlineStateMachine, RequestCompleted, RequestFailed
from raft.wal import WalStorage
from serfevents import Status
from shoal import SerfAgent
from shoal.disk import LogDirectory

GOSSIP, RAFT = b"g", b"r"  # the first byte of a message
# Every message must fit in a datagram. A seed that is down is retried every `heal_interval`.
GOSSIP_CONFIG = SerfAgent.CONFIG.changed(message_size=8192, heal_interval=5.0)
RAFT_CONFIG = raft.Config(append_size_max=8192, payload_size_max=7168)
TTL = 3.0  # of the lock, in seconds

stopping = Event()


class Agent:
    """Membership, events, coordinates and a replicated store, without sockets or clocks."""

    def __init__(
        self, name: str, storage: WalStorage, *, rng: Random, now: float, **options: Any
    ) -> None:
        self.gossip = SerfAgent(
            name, None, GOSSIP_CONFIG, rng=rng, now=now, coordinates=vivaldi.Config()
        )
        self.replica = kv.Replica()
        raft_id = server_id(name, storage, rng)
        self.server = InlineStateMachine(
            self.replica, raft_id, RAFT_CONFIG, storage=storage, rng=rng, now=now, **options
        )
        self.discovery = Discovery(self.server, expect=3)
        self._members: Sequence[serfevents.Member] = ()
        self._servers: Sequence[serfevents.Member] = ()
        self._outputs: deque[object] = deque()

    def join(self, seeds: Sequence[str], now: float) -> int:
        request = self.gossip.join(seeds, now)
        self.handle_timeout(now)
        return request

    def leave(self, now: float) -> None:
        """Retire this server. Do not leave for a restart, which would shrink the cluster."""
        self.gossip.leave(now)
        self.handle_timeout(now)

    def write(self, command: kv.Command, now: float) -> int:
        request = self.server.submit(kv.encode_command(command), now)
        self.handle_timeout(now)
        return request

    def read(self, command: kv.Command, now: float) -> int:
        request = self.server.query(kv.encode_command(command), now)
        self.handle_timeout(now)
        return request

    def receive_message(self, data: bytes, now: float) -> None:
        receive = self.server.receive if data[:1] == RAFT else self.gossip.receive_message
        receive(data[1:], now)
        self.handle_timeout(now)

    def next_timeout(self) -> float:
        parts = self.gossip, self.discovery, self.server, self.replica.watches
        return min(due for part in parts if (due := part.next_timeout()) is not None)

    def handle_timeout(self, now: float) -> None:
        """Fire the timers that are due, and let each part act on its inputs."""
        self.gossip.handle_timeout(now)
        if (members := self.gossip.events.members) is not self._members:  # A member has changed.
            self._members, self._servers = members, [it for it in members if "raft" in it.tags]
        alive = [each.tags["raft"] for each in self._servers if each.status is Status.ALIVE]
        left = [each.tags["raft"] for each in self._servers if each.status is Status.LEFT]
        for output in self.discovery.update(alive, now, left=left):
            if not isinstance(output, Announce):
                self._outputs.append(output)
            elif not self.gossip.events.is_leaving:
                self.gossip.set_tags({"raft": output.text}, now)
        for end in self.server.pump(now, lambda to, data: self._send(server_name(to), RAFT + data)):
            match end:
                case RequestCompleted(request, bytes(result)):
                    self._outputs.append(RequestCompleted(request, kv.decode_result(result)))
                case _:
                    self._outputs.append(end)
        for event in iter(self.gossip.poll, None):
            if isinstance(event, memberlist.SendMessage):
                self._send(event.name, GOSSIP + event.data)
            else:
                self._outputs.append(event)
        self._outputs.extend(self.replica.watches.drain(now))

    def poll(self) -> object | None:
        """Return the next message to send, outcome of a request, or event."""
        return self._outputs.popleft() if self._outputs else None

    def _send(self, name: str, data: bytes) -> None:
        self._outputs.append(memberlist.SendMessage((name, 0), data))


class Driver:
    """Runs an agent on a UDP socket. A member's name is its address."""

    def __init__(self, agent: Agent, udp: socket.socket, log: Callable[[str], object]) -> None:
        self.agent, self.udp, self.log = agent, udp, log
        self.must_leave = False
        self.deadline = inf  # From this time on, every wait raises `TimeoutError`.
        self._member_at = monotonic()
        self._outcomes: dict[int, RequestCompleted | RequestFailed] = {}

    def run_until(self, condition: Callable[[], object]) -> None:
        while monotonic() < self.deadline:
            if stopping.is_set() and self.deadline == inf:  # A holder finishes its step first.
                sys.exit()
            if self.must_leave and not self.agent.gossip.events.is_leaving:
                self.agent.leave(monotonic())
            self.agent.handle_timeout(monotonic())
            while (output := self.agent.poll()) is not None:
                self._handle(output)
            self._exit_if_removed()
            if not self.must_leave and condition() and monotonic() < self.deadline:
                return
            due = min(self.agent.next_timeout(), self.deadline)
            self.udp.settimeout(max(due - monotonic(), 0.001))
            with suppress(TimeoutError, ConnectionResetError):  # Windows reports a dead peer here
                self.agent.receive_message(self.udp.recv(65536), monotonic())
        raise TimeoutError

    def sleep(self, seconds: float) -> None:
        end = monotonic() + seconds
        self.run_until(lambda: monotonic() >= end)

    def call(self, method: Callable[[kv.Command, float], int], command: kv.Command) -> Any:
        """Return the result of a command that is safe to repeat."""
        while True:
            self._outcomes.clear()  # of requests that passed the deadline
            try:
                request = method(command, monotonic())
            except (raft.ProposalDropped, raft.ReadRefused) as error:
                self.log(f"retrying: {error}")
            else:
                self.run_until(partial(self._outcomes.get, request))
                if isinstance(outcome := self._outcomes[request], RequestCompleted):
                    return outcome.result
                self.log(f"retrying: {outcome.reason}")
            self.sleep(0.5)

    def watch_lock(self) -> None:
        """Log the lock's state on this replica, and then its changes."""
        self._show_lock(self.agent.replica.store.get("lock"))
        self.agent.replica.watches.watch(kv.WatchSpec(key="lock", actor=None), monotonic())

    def _show_lock(self, entry: kv.Entry | None) -> None:
        self.log(f"watch: 'lock' is {'held' if entry and entry.lock_session else 'free'}")

    def _exit_if_removed(self) -> None:
        state = self.agent.server.raft
        if not self.agent.gossip.is_over or state.id in state.configuration.members:
            self._member_at = monotonic()
        elif monotonic() > self._member_at + 2:  # The election of its successor may need this vote.
            self.log("removed from the cluster")
            sys.exit()

    def _handle(self, output: object) -> None:
        match output:
            case memberlist.SendMessage(name, data):
                with suppress(OSError, ValueError):  # the protocols tolerate lost messages
                    self.udp.sendto(data, parse_address(name))
            case RequestCompleted() | RequestFailed():
                self._outcomes[output.request] = output
            case kv.WatchBatch(kind="lost"):
                self.log("watch: changes were lost")
                self.watch_lock()
            case kv.WatchBatch():
                for event in output.events:
                    self._show_lock(event.entry)
            case serfevents.UserEventReceived():
                self.log(f"event {output.name!r} from {output.payload.decode(errors='replace')}")
            case DiscoveryProblem():
                self.log(output.reason)
            case serfevents.Left():
                self.log("left the gossip pool")


def work(driver: Driver) -> None:
    """Whichever server leads takes a lock, reads its predecessor's note, and leaves its own."""
    agent, log = driver.agent, driver.log
    state = agent.server.raft
    driver.run_until(lambda: state.leader and agent.gossip.nearest())
    log(f"in cluster {state.cluster_id}; nearest peer: {agent.gossip.nearest()[0][0]}")

    driver.call(agent.read, kv.Get("lock"))  # brings this replica up to date
    config = evolve(agent.replica.store.config, history_bytes=16 << 20, soft_quotas=True)
    for command in kv.Configure(config), kv.SetQuota("", max_bytes=256 << 20):
        if not (result := driver.call(agent.write, command)):
            sys.exit(f"cannot limit the store: {result}")
    driver.watch_lock()

    while True:
        driver.run_until(lambda: state.role is raft.Role.LEADER)
        log(f"leader of term {state.term}")
        with suppress(TimeoutError):
            hold_lock(driver)


def hold_lock(driver: Driver) -> None:
    """Wait for the lock, and keep it until the stop, or until it may be lost."""
    agent, name = driver.agent, driver.agent.gossip.name
    read, write = partial(driver.call, agent.read), partial(driver.call, agent.write)
    session = write(kv.SessionOpen(ttl=kv.seconds(TTL), lock_delay=kv.seconds(TTL / 4))).session.id
    held = None
    try:
        while not stopping.is_set():
            sent = monotonic()
            if write(kv.SessionRenew((session,))).missing:
                return
            driver.deadline = sent + TTL  # A server that is cut off never hears of the expiry.
            taken = write(kv.Lock("lock", session))
            token = taken.fencing.revision if taken else None
            if held and token != held:  # The key was deleted.
                return
            if token and not held:
                note = read(kv.Get("note")).entry
                is_ours = kv.Check("lock", "lock", "=", session)  # The write may arrive late.
                if write(kv.Txn((is_ours,), (kv.Put("note", f"{name} was here".encode()),))):
                    held, text = token, note and note.value.decode()
                    driver.log(f"took the lock, and found the note {text!r}")
                    agent.gossip.fire("hello", name.encode(), monotonic())
            driver.sleep(0.5)
        if write(kv.Unlock("lock", session)):
            held = None
            driver.log("released the lock")
    finally:
        driver.deadline = inf
        if held:
            driver.log("lost the lock")


def serve(path: str, address: str, *seeds: str, log: Callable[[str], object]) -> None:
    own, *_ = map(parse_address, (address, *seeds))  # also checks the seeds
    with socket.socket(type=socket.SOCK_DGRAM) as udp, closing(LogDirectory(path)) as storage:
        udp.bind(own)
        name = "{}:{}".format(*udp.getsockname())
        agent = Agent(name, storage, rng=Random(), now=monotonic())
        driver = Driver(agent, udp, log)
        if sys.platform != "win32":
            signal.signal(signal.SIGUSR1, lambda *_: setattr(driver, "must_leave", True))
        log(f"listening on {name}")
        if seeds:
            agent.join(seeds, monotonic())
        work(driver)


def parse_address(name: str) -> tuple[str, int]:
    host, _, port = name.rpartition(":")
    if not (host and port.isdecimal() and int(port) < 65536):
        raise ValueError(f"an address must be IP:PORT, not {name!r}")
    return host, int(port)


def child(path: str, seeds: list[str], pipe: Connection) -> None:
    def exit_with_parent() -> None:
        with suppress(EOFError, OSError):
            pipe.recv()
        os._exit(1)

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    Thread(target=exit_with_parent, daemon=True).start()
    serve(path, "127.0.0.1:0", *seeds, log=pipe.send)


def demo(cleanup: ExitStack) -> None:
    """Start three servers, and kill the leader while it holds the lock."""
    context = multiprocessing.get_context("spawn")
    directory = cleanup.enter_context(TemporaryDirectory())
    names: dict[Any, str] = {}  # by pipe
    lines: list[tuple[Any, str]] = []
    processes = {}

    def print_until(text: str, count: int) -> Any:
        """Print the logs until `count` lines contain `text`; return the last one's pipe."""
        while len(found := [pipe for pipe, line in lines if text in line]) < count:
            if not (ready := wait(list(names), timeout=30)):
                sys.exit(f"timed out waiting for {text!r}")
            for pipe in names.keys() & ready:
                lines.append((pipe, pipe.recv()))
                print(f"{names[pipe]}  {lines[-1][1]}", flush=True)
        return found[-1]

    for number in range(3):
        pipe, theirs = context.Pipe()
        seeds = list(names.values())[:1]
        process = context.Process(target=child, args=(f"{directory}/{number}", seeds, theirs))
        process.start()
        for step in (pipe.close, process.join, process.kill):  # run in reverse order
            cleanup.callback(step)
        theirs.close()
        processes[pipe], names[pipe] = process, pipe.recv().removeprefix("listening on ")
        print(f"{names[pipe]}  started as process {process.pid}", flush=True)

    print_until("nearest peer", 3)
    print_until("event", 3)
    leader = print_until("took the lock", 1)
    print(f"\nKilling the leader, {names.pop(leader)}.\n", flush=True)
    processes[leader].kill()
    lines.clear()
    print_until("was here", 1)
    print("\nThe note survived, and the dead leader's lock was freed.")


if __name__ == "__main__":
    for stop in (signal.SIGINT, signal.SIGTERM):
        signal.signal(stop, lambda number, _: sys.exit(128 + number))
    with ExitStack() as stack:
        match sys.argv[1:]:
            case []:
                demo(stack)
            case words if {"-h", "--help"} & set(words):
                print(__doc__)
            case [path, address, *seeds]:
                for stop in (signal.SIGINT, signal.SIGTERM):
                    signal.signal(stop, lambda *_: stopping.set())
                serve(path, address, *seeds, log=partial(print, flush=True))
            case _:
                sys.exit(__doc__)
