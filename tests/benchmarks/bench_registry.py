"""Measure `examples/registry` with thousands of agents, in virtual time.

    python -m tests.benchmarks.bench_registry 5000 --seeds 1 2 3
    python -m tests.benchmarks.bench_registry 300 --instances 300 --situations watch

The situations are the methods of `Situations`. Each begins with the same pool, a minute after all
agents have registered one instance each. A client makes four look-ups a second, one at a time. The
results describe the 20 s after the fault has ended, or the time until the catalogue is right.

The servers are the example's, and each has one core: a step takes as much virtual time as it took
CPU time, plus 1 ms for each sync of its disk. Datagrams wait meanwhile in a socket buffer of 4 MiB,
which drops the excess. A seed therefore does not repeat its run exactly.

The agents run the example's `Agent` with stand-in gossip, which answers probes, refutes accusations
and exchanges member lists with the servers, but detects no failure. System calls cost nothing, and
agents are infinitely fast, so a real pool does worse.
"""

import gc
import os
from argparse import ArgumentParser
from collections import deque
from functools import partial
from heapq import heappop, heappush
from itertools import count
from random import Random
from time import thread_time
from types import SimpleNamespace
from unittest.mock import patch

import serfevents
import vivaldi
from examples.registry import catalogue, member
from examples.registry.agent import Agent
from examples.registry.client import Client
from examples.registry.messages import Listing, Lookup
from examples.registry.server import Server
from memberlist import Node, SendMessage
from memberlist.exchange import push_pull_scale
from memberlist.wire import codec, envelope, packet, streams
from raft.testing import SimulatedDisk
from raft.wal import WalStorage
from shoal import SerfAgent

SERVERS = [f"10.0.0.{each}:7001" for each in (1, 2, 3)]
SITUATIONS = ["idle", "outage", "firewall", "change", "change_all", "rebuild", "watch"]
LATENCY, SYNC = 0.0003, 0.001  # seconds
BUFFER, OVERHEAD = 4 << 20, 700  # bytes of a socket buffer, and of each datagram's bookkeeping
OBSERVED, LOOK_UP_INTERVAL = 20, 0.25  # seconds
COORDINATE = vivaldi.Client(vivaldi.Config(), rng=Random(1)).coordinate.encode()
PING, INDIRECT_PING, SUSPECT, ALIVE, DEAD, COMPOUND, COMPRESSED, CHECKSUM = 0, 1, 3, 4, 5, 7, 9, 12


def parts(data):
    if data[0] == CHECKSUM:
        return parts(data[5:])
    if data[0] == COMPRESSED:
        return parts(codec.decode_compressed(data, 1 << 20))
    if data[0] == COMPOUND:
        return [part for each in packet.decode_compound(data[1:])[0] for part in parts(each)]
    return [data]


class StandInGossip:
    """Stands in for an agent's `SerfAgent`, as far as the servers can see it."""

    events, keys = SimpleNamespace(is_leaving=False), ()
    members = property(lambda self: self.pool.members)
    membership = property(lambda self: self.node)  # for its `incarnation`

    def __init__(self, pool, name, *_, tags, **__):
        self.pool, self.name, self.outputs = pool, name, deque()
        meta = serfevents.encode_tags(tags, 5)
        self.node = Node(name, (name, 0), meta, member.CONFIG.versions, 1)

    def poll(self):
        return self.outputs.popleft() if self.outputs else None

    def next_timeout(self):
        return None

    def handle_timeout(self, now):
        pass

    def join(self, seeds, now):
        pass

    def send(self, to, data):
        label = self.pool.hosts[self.name].machine.labels()[0]
        self.pool.send(self.name, to, member.GOSSIP + label + data)

    def send_packet(self, to, data):
        self.send(to, envelope.encode_header(envelope.PACKET, self.name) + data)

    def send_members(self, kind, to, exchange):
        header = envelope.encode_header(kind, self.name)
        data = self.pool.member_list()
        for each in envelope.encode_chunks(header, exchange, 0, data, member.CONFIG.message_size):
            self.send(to, each)

    def receive_message(self, data, now):
        kind, sender, body = envelope.decode_envelope(data)
        if kind == envelope.PACKET:
            for part in parts(body):
                self.receive_part(part, sender)
        elif kind == envelope.REQUEST:
            chunk = envelope.decode_chunk(body)
            if chunk.index + 1 == chunk.count:
                self.send_members(envelope.RESPONSE, sender, chunk.exchange)

    def receive_part(self, part, sender):
        hosts = self.pool.hosts
        if part[0] == PING:
            self.send_packet(sender, codec.encode_ack(codec.decode_ping(part).sequence, COORDINATE))
        elif part[0] == INDIRECT_PING:
            ping = codec.decode_indirect_ping(part)
            if hosts[ping.node].machine:
                self.send_packet(sender, codec.encode_ack(ping.sequence, b""))
        elif part[0] in (SUSPECT, ALIVE, DEAD):
            claim = codec.decode_gossip(part)
            about = claim.name if part[0] == ALIVE else claim.node
            if about in SERVERS and part not in self.pool.relayed:
                self.pool.relayed.add(part)
                for server in SERVERS:
                    self.send_packet(server, part)
            elif about not in SERVERS and part[0] != ALIVE:
                hosts[about].machine.gossip.refute(claim.incarnation, sender)

    def refute(self, incarnation, to):
        if incarnation >= self.node.incarnation:
            self.node = self.node.replaced(state=self.node.state, incarnation=incarnation + 1)
        self.send_packet(to, codec.encode_alive(self.node))


class Poller(Client):
    """Repeats a look-up at a fixed interval, or, if it `waits`, as `lookup --watch` does."""

    def __init__(self, pool, *, waits):
        super().__init__(SERVERS, rng=pool.rng)
        self.waits, self.index, self.completed = waits, None, []
        self.again = pool.now + pool.rng.random()

    def next_timeout(self):
        return super().next_timeout() if self.again is None else self.again

    def handle_timeout(self, now):
        super().handle_timeout(now)
        if isinstance(self.reply, Listing):
            self.index = self.reply.index if self.waits else None
            self.completed.append(now)
        if self.reply is not None:
            self.reply = None
            self.again = now if self.waits else (now // LOOK_UP_INTERVAL + 1) * LOOK_UP_INTERVAL
        if self.again is not None and now >= self.again:
            self.again = None
            self.ask(Lookup("s0", index=self.index), now)

    def receive(self, data, source, now):
        super().receive(data, source, now)
        self.handle_timeout(now)


class Disk(SimulatedDisk):
    syncs = 0

    def sync(self, name):
        self.syncs += 1
        super().sync(name)


class Host:
    def __init__(self, name):
        self.name, self.inbox = name, deque()
        self.machine = self.disk = self.wake = None
        self.busy_until = self.cpu = self.queued = 0


class Pool:
    """Three servers and `size` agents. The servers are infinitely fast until `is_timed` is set."""

    def __init__(self, size, *, seed, instances=10):
        self.rng, self.now, self.is_timed = Random(seed), 0.0, False
        self.heap, self.order = [], count()
        self.hosts = {name: Host(name) for name in SERVERS}
        self.blocks = lambda source, to: False
        self.members, self.serf_state, self.relayed, self.listed = (), b"", set(), (-99, b"")
        self.agents = [f"10.1.{each // 250}.{each % 250 + 1}:7011" for each in range(size)]
        self.services = {name: f"s{n // instances}" for n, name in enumerate(self.agents)}
        with patch.object(member, "SerfAgent", partial(StandInGossip, self)):
            for name in self.agents:
                rng = Random(self.rng.random())
                agent = Agent(name, rng=rng, now=rng.random())
                agent.join(SERVERS, self.now)
                self.start(name, agent)
        for name in SERVERS:  # The pool has formed long ago, so they start with its members.
            self.start_server(name, known=self.nodes())
        self.run(6)
        gossip = self.leader().machine.gossip
        self.members, self.serf_state = gossip.members, gossip.events.state()
        servers = tuple(each for each in self.members if each.name in SERVERS)
        for name in self.agents:
            joined = serfevents.MembersChanged(serfevents.Change.JOIN, servers)
            self.hosts[name].machine.gossip.outputs.append(joined)
            self.register(name, "old:80")
        self.gossip_to_servers()
        self.run(60)
        assert self.is_right()

    def nodes(self):
        return [self.hosts[name].machine.gossip.node for name in self.agents]

    def member_list(self):
        if self.now > self.listed[0] + 5:
            nodes = self.nodes() + [each.machine.gossip.membership.node for each in self.servers()]
            data = streams.encode_push_pull(False, nodes, self.serf_state)
            self.listed = self.now, codec.encode_compressed(data)
        return self.listed[1]

    def gossip_to_servers(self):
        """Each member receives one probe in each interval, and now and then a member list."""
        config = member.CONFIG
        period = push_pull_scale(config.push_pull_interval, len(self.agents))
        for server in SERVERS:
            gossip = self.hosts[self.rng.choice(self.agents)].machine.gossip
            gossip.send_packet(server, codec.encode_ping(1, server, None, gossip.name))
            if self.rng.random() < config.probe_interval / period:
                gossip.send_members(envelope.REQUEST, server, self.rng.getrandbits(64))
        self.after(config.probe_interval, self.gossip_to_servers)

    def start(self, name, machine):
        host = self.hosts.setdefault(name, Host(name))
        host.machine = machine
        self.flush(host)

    def start_server(self, name, known=()):
        host, rng = self.hosts[name], Random(self.rng.random())
        host.disk = host.disk or Disk(rng)
        storage = WalStorage(host.disk, log_id=rng.randbytes(16))
        with patch.object(member, "SerfAgent", partial(SerfAgent, known=known)):
            server = Server(name, storage, rng=rng, now=self.now)
        server.join(SERVERS, self.now)
        self.start(name, server)

    def register(self, name, address):
        self.hosts[name].machine.register(self.services[name], address, self.now)
        self.flush(self.hosts[name])

    def servers(self):
        return [self.hosts[name] for name in SERVERS if self.hosts[name].machine]

    def leader(self):
        return next(each for each in self.servers() if each.machine.is_leader)

    def is_right(self):
        """Return whether the newest replica lists exactly what the agents offer."""
        stores = [each.machine.replica.store for each in self.servers()]
        entries = max(stores, key=lambda each: each.applied_index).range(catalogue.ROOT).entries
        return {each.key: each.value.decode() for each in entries} == {
            catalogue.prefix(service) + name: request.address
            for name in self.agents
            for service, request in self.hosts[name].machine.registrations.items()
        }

    def at(self, time, function, *args):
        heappush(self.heap, (time, next(self.order), function, args))

    def after(self, seconds, function, *args):
        self.at(self.now + seconds, function, *args)

    def run(self, seconds):
        end = self.now + seconds
        while self.heap and self.heap[0][0] <= end:
            self.now, _, function, args = heappop(self.heap)
            function(*args)
        self.now = end

    def send(self, source, to, data, time=0):
        if not self.blocks(source, to):
            self.at(max(time, self.now) + LATENCY, self.arrive, self.hosts[to], data, source)

    def arrive(self, host, data, source):
        if host.machine and host.queued <= BUFFER:
            host.inbox.append((data, source))
            host.queued += len(data) + OVERHEAD
            self.arm(host, self.now)

    def arm(self, host, time):
        time = max(time, host.busy_until, self.now)
        if host.wake is None or time < host.wake:
            host.wake = time
            self.at(time, self.step, host, time)

    def step(self, host, time):
        """One iteration of the loop in `udp.py`."""
        if host.wake != time:
            return
        host.wake, machine = None, host.machine
        began = host.disk and (thread_time(), host.disk.syncs)
        if time >= machine.next_timeout():
            machine.handle_timeout(time)
        if host.inbox:
            data, source = host.inbox.popleft()
            host.queued -= len(data) + OVERHEAD
            machine.receive(data, source, time)
        due = machine.next_timeout()
        if began and self.is_timed:
            host.cpu += (cpu := thread_time() - began[0])
            host.busy_until = time + cpu + (host.disk.syncs - began[1]) * SYNC
        self.flush(host, due)

    def flush(self, host, due=None):
        for output in iter(host.machine.poll, None):
            if isinstance(output, SendMessage):
                self.send(host.name, output.name, output.data, host.busy_until)
        due = host.machine.next_timeout() if due is None else due
        self.arm(host, self.now if host.inbox else max(due, self.now + 0.001))


class Situations(Pool):
    """Each method runs until its fault has ended."""

    def idle(self):
        """Nothing fails."""

    def outage(self, seconds=8, *, empty=False):
        """All servers stop, and start again."""
        for host in self.servers():
            host.machine, host.wake, host.queued = None, None, 0
            host.inbox.clear()
            host.disk.crash()
            if empty:
                host.disk = None
        self.run(seconds)
        for name in SERVERS:
            self.start_server(name)

    def firewall(self):
        """For 20 s, the leader receives only from the other servers."""
        leader = self.leader().name
        self.blocks = lambda source, to: to == leader and source not in SERVERS
        self.run(20)
        self.blocks = lambda source, to: False

    def change(self, agents=100):
        """Instances change their address at the beginning of an outage of 100 s."""
        for name in self.agents[:agents]:
            self.after(1, self.register, name, "new:80")
        self.outage(100)

    def change_all(self):
        """The same for every instance."""
        self.change(len(self.agents))

    def rebuild(self):
        """All servers lose their disks."""
        self.outage(2, empty=True)

    def watch(self, watchers=1000):
        """Clients begin to watch one service, and one of its instances changes after 10 s."""
        for number in range(watchers):
            self.start(f"watcher{number}", Poller(self, waits=True))
        self.after(10, self.register, self.agents[0], "new:80")


def observe(pool, situation):
    """Return the figures of one situation. `load` is the busiest server's share of a core."""
    pool.start("client", client := Poller(pool, waits=False))
    pool.run(1)
    getattr(pool, situation)()
    began, cpu, right_after = pool.now, [each.cpu for each in pool.servers()], 0
    while (is_wrong := not pool.is_right()) or pool.now < began + OBSERVED:
        assert pool.now < began + 300, "the catalogue stays wrong"
        pool.run(0.5)
        right_after = pool.now - began if is_wrong else right_after
    seconds = pool.now - began
    return SimpleNamespace(
        load=max(each.cpu - was for each, was in zip(pool.servers(), cpu, strict=True)) / seconds,
        completed=sum(each > began for each in client.completed),
        due=round(seconds / LOOK_UP_INTERVAL),
        first=next((each - began for each in client.completed if each > began), seconds),
        right_after=right_after,
    )


def main():
    parser = ArgumentParser(usage=__doc__)
    parser.add_argument("agents", type=int)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1])
    parser.add_argument("--situations", nargs="+", choices=SITUATIONS, default=SITUATIONS)
    parser.add_argument("--instances", type=int, default=10, help="of each service")
    options = parser.parse_args()
    gc.disable()  # A collection would charge one server for the objects of all hosts.
    for seed in options.seeds:
        gc.collect()
        pool = Situations(options.agents, seed=seed, instances=options.instances)
        pool.is_timed = True
        for situation in options.situations:
            if not os.fork():
                found = observe(pool, situation)
                print(
                    f"{situation}, seed {seed}: {found.load:.2f} of a core;"
                    f" {found.completed} of {found.due} look-ups, the first after"
                    f" {found.first:.1f} s; the catalogue is right after {found.right_after:.1f} s",
                    flush=True,
                )
                os._exit(0)
            if os.wait()[1]:
                raise SystemExit(f"{situation} failed with seed {seed}")


if __name__ == "__main__":
    main()
