"""`Node`: one process's state machine, which adds the replicated tree to its gossip."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

import kvstore as kv
import raft
import serfevents as se
from memberlist import SendMessage
from raft.discovery import Announce, Discovery, server_id, server_name
from raft.statemachine import InlineStateMachine, RequestCompleted, Settings
from raft.wal import WalStorage

from .gossip import MESSAGE_SIZE, Gossip

GOSSIP, RAFT = b"g", b"r"  # the first byte of a message
NONCE_SIZE = 8
# Raft sends entries and snapshots in pieces that fit in a message.
CONFIG = raft.Config(append_size_max=MESSAGE_SIZE, payload_size_max=MESSAGE_SIZE - 1024)
SETTINGS = Settings()


@dataclass(frozen=True)
class Answered:
    """The result of the `write` or `read` that returned `request`."""

    request: int
    result: kv.Result


@dataclass(frozen=True)
class Heard:
    """A member has called `fire`."""

    text: str


class Node:
    """A member of the pool, and a Raft server. It has no socket, file or clock of its own.

    Args:
        name: The name under which the transport reaches this node.
        storage: Raft's log.
        expect: The number of nodes that form a new cluster, or 0 to only join one.
    """

    def __init__(
        self, name: str, storage: WalStorage, *, expect: int, rng: Random, now: float
    ) -> None:
        self.gossip = Gossip(name, rng, now)
        # An empty storage gets a new ID, so a node that has lost its disk cannot vote twice.
        raft_id = server_id(name, storage, rng)
        self.server = InlineStateMachine(
            kv.Replica(), raft_id, CONFIG, settings=SETTINGS, storage=storage, rng=rng, now=now
        )
        self._discovery = Discovery(self.server, expect=expect)
        self._rng = rng
        self._outputs: deque[object] = deque()
        self._due: float | None = now  # the time of an input that `handle_timeout` has yet to see

    def join(self, seeds: Sequence[str], now: float) -> None:
        self.gossip.join(seeds, now)
        self._due = now

    def fire(self, text: str, now: float) -> None:
        """Send an event to all members. One that is down or cut off can miss it."""
        if len(self.gossip.serf.alive_members) == 1:  # After a join, the event would be too old.
            raise ValueError("this node knows no other member")
        # Without the nonce, equal events of two members could be taken for one.
        payload = self._rng.randbytes(NONCE_SIZE) + text.encode()
        self.gossip.serf.fire("text", payload, now, coalesce=False)
        self._due = now

    def write(self, command: kv.Command, now: float) -> int:
        """Begin a change of the tree. An `Answered` or a `RequestFailed` follows."""
        self._due = now
        return self.server.submit(kv.encode_command(command), now)

    def read(self, command: kv.Command, now: float) -> int:
        """Like `write`, for a read. It sees every write that has been answered."""
        self._due = now
        return self.server.query(kv.encode_command(command), now)

    def receive_message(self, data: bytes, now: float) -> None:
        if data.startswith(GOSSIP):
            self.gossip.layer.receive_message(data[1:], now)
        elif data.startswith(RAFT):
            self.server.receive(data[1:], now)
        self._due = now

    def next_timeout(self) -> float:
        parts = self.gossip, self._discovery, self.server
        times = [self._due, *(part.next_timeout() for part in parts)]
        return min(time for time in times if time is not None)

    def handle_timeout(self, now: float) -> None:
        """Act on the inputs and timers. Inputs since the last call share one write of the log."""
        self._due = None
        for output in self.gossip.pump(now):
            match output:
                case SendMessage(name, data):
                    self._send(name, GOSSIP + data)
                case se.UserEventReceived(name="text", payload=payload):
                    self._outputs.append(Heard(payload[NONCE_SIZE:].decode(errors="replace")))
                case _:
                    self._outputs.append(output)
        self._discover(now)
        for outcome in self.server.pump(now, self._send_raft):
            if isinstance(outcome, RequestCompleted):
                self._outputs.append(Answered(outcome.request, kv.decode_result(outcome.result)))
            else:
                self._outputs.append(outcome)

    def poll(self) -> object | None:
        """Return the next `SendMessage` or event."""
        return self._outputs.popleft() if self._outputs else None

    def _discover(self, now: float) -> None:
        """Form or join the Raft cluster. The nodes' announcements travel in the tag `raft`."""
        announcements = [member.tags.get("raft") for member in self.gossip.serf.alive_members]
        for output in self._discovery.update(announcements, now):
            if isinstance(output, Announce):
                self.gossip.serf.set_tags({"raft": output.text}, now)
                self._due = now
            else:
                self._outputs.append(output)

    def _send_raft(self, to: str, data: bytes) -> None:
        self._send(server_name(to), RAFT + data)

    def _send(self, name: str, data: bytes) -> None:
        self._outputs.append(SendMessage((name, 0), data))
