"""The gossip that servers and agents share: membership, coordinates and deploy events."""

from collections import deque
from collections.abc import Sequence
from hashlib import sha256
from math import inf
from random import Random

import memberlist
import vivaldi
from serfevents import MembersChanged, Status, UserEventReceived
from shoal import SerfAgent

from .messages import DATAGRAM_SIZE, named

DEFAULT_SERVERS = ("127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003")
GOSSIP, RAFT = b"\x01", b"\x02"  # A datagram that is not JSON has one of these, and the label.
INTERVAL = 1.0  # seconds between two calls of `tick`
CONFIG = SerfAgent.CONFIG.changed(
    message_size=DATAGRAM_SIZE,
    probe_interval=0.5,  # detects a crash in half the usual time
    probe_timeout=0.25,
    retransmit_mult=8,  # lets an event outlast a brief outage
    heal_interval=5.0,  # retries seeds and lost members
)


class Member:
    """A member of the gossip pool, without sockets or clocks. Its name is its address.

    All members and clients of a registry pass the same `registry`, which is its name.
    """

    def __init__(self, name: str, *, rng: Random, now: float, registry: str | None = None) -> None:
        self.servers = named(registry)  # identifies the registry; see `Header` and `join`
        self.start_id = rng.randbytes(8).hex()  # Rule 2: each start has its own identity.
        self.tags = {"start": self.start_id}
        self.gossip = SerfAgent(
            name, None, CONFIG, rng=rng, now=now, tags=self.tags, coordinates=vivaldi.Config()
        )
        self.announcements: dict[str, str] = {}  # of the live servers, by name
        self.outputs: deque[object] = deque()
        self._tick_at = now
        self._deploys: deque[bytes] = deque(maxlen=256)

    def poll(self) -> object | None:
        """Return the next `SendMessage`, line of text for the user, or gossip event."""
        return self.outputs.popleft() if self.outputs else None

    def next_timeout(self) -> float:
        due = self.gossip.next_timeout()
        return min(self._tick_at, inf if due is None else due)

    def join(self, seeds: Sequence[str | memberlist.Address], now: float) -> int:
        """Join the pool. A registry without a name is identified by the first three seeds."""
        names = list(dict.fromkeys(each if isinstance(each, str) else each[0] for each in seeds))
        if not self.servers and len(names) >= 3:
            self.servers = tuple(names[:3])
        if names == [self.gossip.name]:  # This member is the only seed, so the others join it.
            return 0
        request = self.gossip.join([each for each in names if each != self.gossip.name], now)
        self.handle_timeout(now)
        return request

    def labels(self) -> list[bytes]:
        """Return this registry's label for each key, if it has a keyring. Send with the first.

        Without a label, a reused address could merge two registries. `Config.label` would not
        cover Raft, and `memberlist` answers a join that has a wrong label or key with an error.
        """
        servers = ",".join(sorted(self.servers or DEFAULT_SERVERS)).encode()
        return [sha256(servers + key).digest()[:8] for key in self.gossip.keys or [b""]]

    def receive(self, data: bytes, source: str, now: float) -> None:
        if data.startswith((GOSSIP, RAFT)) and data[1:9] not in self.labels():
            return
        if data.startswith(GOSSIP):
            self.gossip.receive_message(data[9:], now)
        else:
            self.handle_message(data, source, now)
        self.handle_timeout(now)

    def handle_timeout(self, now: float) -> None:
        """Fire the timers that are due, and collect the outputs. Every input ends with this."""
        self.gossip.handle_timeout(now)
        if now >= self._tick_at:
            self._tick_at = now + INTERVAL
            self.tick(now)
        for output in iter(self.gossip.poll, None):
            match output:
                case memberlist.SendMessage(name, data):
                    self.send(name, GOSSIP + self.labels()[0] + data)
                case MembersChanged(members=members):  # Rule 5: no datagram walks all members.
                    for each in members:
                        self.announcements.pop(each.name, None)
                        if each.status is Status.ALIVE and "raft" in each.tags:
                            self.announcements[each.name] = each.tags["raft"]
                case UserEventReceived(name="deploy", payload=payload):
                    if payload not in self._deploys:  # A client's retry fires a second event.
                        self._deploys.append(payload)
                        self.on_deploy(payload.decode(errors="replace").partition(" ")[0])
                case _:
                    self.outputs.append(output)

    def send(self, name: str, data: bytes) -> None:
        self.outputs.append(memberlist.SendMessage((name, 0), data))

    def on_deploy(self, version: str) -> None:
        self.outputs.append(f"deploy {version}")

    def handle_message(self, data: bytes, source: str, now: float) -> None:
        """Handle a datagram that is not gossip."""
        raise NotImplementedError

    def tick(self, now: float) -> None:
        """Do the periodic work."""
        raise NotImplementedError
