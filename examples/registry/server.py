"""A server replicates the catalogue, and answers requests."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from random import Random
from typing import Any
from zlib import crc32

import kvstore as kv
import raft
import serfevents
from memberlist import Address
from raft.discovery import Announce, Discovery, server_id, server_name
from raft.statemachine import InlineStateMachine, RequestCompleted, RequestFailed, Settings
from raft.wal import WalStorage

from . import catalogue, messages
from .member import RAFT, Member
from .messages import Deploy, Done, Error, Instance, Listing, Lookup, Register, Reply, Request

# Raft sends entries and snapshots in pieces that fit in a datagram.
CONFIG = raft.Config(
    append_size_max=messages.DATAGRAM_SIZE, payload_size_max=messages.DATAGRAM_SIZE - 1024
)
SETTINGS = Settings(requests_max=1000, request_timeout=3.0)
WAITERS_MAX = 1000
JOIN_PAUSE = 5.0  # seconds between two exchanges of the member list with unknown agents
STARTUP = 3.0  # seconds in which a server should find the others

# A step of a request takes the request, its source and the time. It returns the reply, or None.
# To wait for the store, it passes the next step in the `context` of a query or a command.
Step = Callable[[Any, str, float], Reply | None]


class Server(Member):
    """A member that is also one of three Raft servers."""

    def __init__(
        self,
        name: str,
        storage: WalStorage,
        *,
        rng: Random,
        now: float,
        registry: str | None = None,
    ) -> None:
        super().__init__(name, rng=rng, now=now, registry=registry)
        self.replica = kv.Replica()
        raft_id = server_id(name, storage, rng)
        self.machine = InlineStateMachine(
            self.replica, raft_id, CONFIG, settings=SETTINGS, storage=storage, rng=rng, now=now
        )
        self._discovery = Discovery(self.machine, expect=3)
        self._reaper = catalogue.Reaper()
        self._waiters: dict[int, tuple[Lookup, str]] = {}
        self._rankings: dict[tuple[str, str | None], tuple[Listing, float]] = {}  # see `_list`
        self._term_led, self._servers_found = 0, 3
        self._report_at, self._join_at = now + STARTUP, now

    @property
    def is_leader(self) -> bool:
        return self.machine.raft.role is raft.Role.LEADER

    def join(self, seeds: Sequence[str | Address], now: float) -> int:
        return super().join([self.gossip.name, *seeds], now)

    def next_timeout(self) -> float:
        parts = self._discovery, self.machine, self.replica.watches
        deadlines = [super().next_timeout(), *(part.next_timeout() for part in parts)]
        return min(due for due in deadlines if due is not None)

    def handle_timeout(self, now: float) -> None:
        for output in self._discovery.update(self.announcements.values(), now):
            if isinstance(output, Announce):
                self.gossip.set_tags(self.tags | {"raft": output.text}, now)
            else:
                self.outputs.append(output.reason)
        super().handle_timeout(now)
        while outcomes := self.machine.pump(now, self._send_raft):  # An outcome may cause a write.
            for outcome in outcomes:
                if outcome.context:
                    self._continue(outcome, now)
        for done in self.replica.watches.drain(now):
            if isinstance(done, kv.WaitDone):
                self._run(self._list, *self._waiters.pop(done.wait), now)

    def tick(self, now: float) -> None:
        if now >= self._report_at and len(self.announcements) != self._servers_found:
            found = self._servers_found = len(self.announcements)
            line = f"found {found} of 3 servers: {', '.join(sorted(self.announcements))}"
            self.outputs.append(f"{line}; the others {messages.CAUSES}" if found < 3 else line)
        if not self.is_leader:
            return
        if (term := self.machine.raft.term) != self._term_led:
            self._term_led, self._reaper = term, catalogue.Reaper()
            self.outputs.append(f"leader of term {term}")
        # Rule 1: compare states, because a `MemberFailed` event may occur while nobody leads.
        for session in self._reaper.ended(self.replica.store, self.gossip.events.members, now):
            with suppress(raft.ProposalDropped):  # The next tick tries again.
                self.machine.submit(kv.encode_command(kv.SessionClose(session)), now)

    def handle_message(self, data: bytes, source: str, now: float) -> None:
        if data.startswith(RAFT):
            self.machine.receive(data[9:], now)
            return
        header = messages.decode_header(data)
        if self.servers and not set(header.servers) <= set(self.servers):
            return  # The message is for another registry.
        try:
            message = messages.decode(data)
        except ValueError as error:
            self._reply(header, source, Error(f"bad request: {error}"))
        else:
            if isinstance(message, Request):  # Replying to a reply could go on forever.
                self._run(self._begin, message, source, now)

    def _run(self, step: Step, request: Request, source: str, now: float) -> None:
        try:
            reply = step(request, source, now)
        except (ValueError, raft.ProposalDropped, raft.ReadRefused, serfevents.QueueFull) as error:
            reply = Error(str(error))
        if reply is not None:
            self._reply(request, source, reply)

    def _continue(self, outcome: RequestCompleted | RequestFailed, now: float) -> None:
        step, request, source = outcome.context
        if isinstance(outcome, RequestFailed):
            self._reply(request, source, Error(outcome.reason))
            return
        result = kv.decode_result(outcome.result)
        if isinstance(result, kv.Refusal) and not isinstance(result, kv.SessionExists):
            self._reply(request, source, Error(str(result)))
        else:
            self._run(step, request, source, now)

    def _begin(self, request: Request, source: str, now: float) -> Reply | None:
        catch_up = kv.encode_command(kv.Get(catalogue.ROOT))  # Any query updates this replica.
        match request:
            case Register():
                if self._sender(request, source, now):
                    self.machine.query(catch_up, now, context=(self._register, request, source))
            case messages.Forward(agent, registration) if source in self.announcements:
                self._run(self._register, registration, agent, now)
            case Lookup():
                self.machine.query(catch_up, now, context=(self._look_up, request, source))
            case Deploy() if len(self.gossip.members) == 1:
                return Error("this server knows no other member")
            case Deploy(version):
                self.gossip.fire("deploy", f"{version} {request.id}".encode(), now)
                return Done()
            case _:
                return Error(f"this server does not handle {type(request).__name__}")
        return None

    def _sender(self, request: Register, source: str, now: float) -> serfevents.Member | None:
        """Return the agent, if gossip shows that this start of it is alive."""
        agent = self.gossip.events.member(source)
        is_alive = agent and agent.status is serfevents.Status.ALIVE
        if agent and is_alive and agent.tags.get("start") == request.start_id:
            return agent
        if now >= self._join_at:  # Rule 3: one agent's member list brings all the others.
            self._join_at = now + JOIN_PAUSE
            self.gossip.join([source], now, remember=False)
        return None

    def _register(self, request: Register, source: str, now: float) -> Reply | None:
        if not (agent := self._sender(request, source, now)):
            return None
        if not (command := catalogue.next_command(self.replica.store, agent, request)):
            return Done()
        # Rule 1: the leader's member list decides which start owns a key. After a pause, a
        # follower's list is as old as the requests in its socket's buffer.
        entry = self.replica.store.get(catalogue.prefix(request.service) + source)
        is_owner = entry and entry.owner == catalogue.session_of(agent)
        if not (is_owner or self.is_leader) and (leader := self.machine.raft.leader):
            forward = messages.Forward(source, request, servers=self.servers)
            self.send(server_name(leader), messages.encode(forward))
            return None
        step = (lambda *_: Done()) if isinstance(command, kv.Txn) else self._register
        self.machine.submit(kv.encode_command(command), now, context=(step, request, source))
        return None

    def _look_up(self, request: Lookup, source: str, now: float) -> Reply | None:
        if request.near and not self.gossip.events.member(request.near):
            return Error(f"{request.near!r} is not a known member")
        prefix = catalogue.prefix(request.service)
        if request.index != self._index(prefix):
            return self._list(request, source, now)
        if len(self._waiters) >= WAITERS_MAX:
            return Error("too many look-ups are waiting")
        revision = self.replica.store.index_below(prefix)
        wait = self.replica.watches.wait(
            kv.Count(prefix), revision, now, timeout=messages.WAIT, actor=kv.UNRESTRICTED
        )
        self._waiters[wait] = request, source
        return None

    def _index(self, prefix: str) -> int:
        # Rebuilt servers count their revisions from 1 again, but have another cluster ID.
        offset = crc32(self.machine.raft.cluster_id.encode()) << 20
        return offset + self.replica.store.index_below(prefix)

    def _list(self, request: Lookup, _source: str, now: float) -> Listing:
        """Reuse a current ranking for a second, or for as long as a watcher sees no change."""
        prefix, key = catalogue.prefix(request.service), (request.service, request.near)
        listing, ranked_at = self._rankings.pop(key, (None, now))
        index = self._index(prefix)
        is_too_old = request.index != index and now >= ranked_at + 1
        if listing is None or listing.index != index or is_too_old:
            listing, ranked_at = self._rank(prefix, request.near or self.gossip.name), now
        self._rankings[key] = listing, ranked_at
        if len(self._rankings) > 2 * WAITERS_MAX:
            del self._rankings[next(iter(self._rankings))]  # the least recently used
        return listing

    def _rank(self, prefix: str, near: str) -> Listing:
        instances = [
            Instance(entry.value.decode(), self._rtt(near, entry.key.removeprefix(prefix)))
            for entry in self.replica.store.range(prefix).entries
        ]
        instances.sort(key=lambda each: inf if each.rtt is None else each.rtt)
        return Listing(instances[: messages.LISTED_MAX], len(instances), self._index(prefix))

    def _rtt(self, first: str, second: str) -> float | None:
        if first == second:
            return 0.0
        here, there = self.gossip.coordinate(first), self.gossip.coordinate(second)
        return here.distance_to(there) if here and there else None

    def _reply(self, request: messages.Header, source: str, reply: Reply) -> None:
        reply.id = request.id
        self.send(source, messages.encode(reply))

    def _send_raft(self, to: str, data: bytes) -> None:
        self.send(server_name(to), RAFT + self.labels()[0] + data)
