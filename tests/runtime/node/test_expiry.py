"""The leader proposes the entries that align the store's clock and expire keys."""

from __future__ import annotations

from random import Random

import pytest

from kvstore.codec.codec import encode_command
from kvstore.commands import Put, Txn
from kvstore.durations import Milliseconds
from raft import Config, Configuration, Persist, Role, SendMessage
from raft.sessions import Register, encode_request
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.responses import Answered, Retry

#: The number of seconds by which the clock of n2 is ahead of the clock of n1.
SKEW = 1000.0


class Pair:
    """Two servers. The new leader n2 has a full backlog, and the store has a key with a TTL."""

    def __init__(self) -> None:
        self.old = ReplicatedStore("n1", Config(), rng=Random(1), now=0.0)
        self.new = ReplicatedStore("n2", Config(uncommitted_entries_max=1), rng=Random(2), now=SKEW)
        self.now = 0.0
        self.responses: list[Answered] = []
        for server, now in ((self.old, 0.0), (self.new, SKEW)):
            server.bootstrap(Configuration(voters=("n1", "n2")), now)
        self.deliver()
        self.old.campaign(0.0)
        self.run(1.0)
        self.old.machine.propose_internal(
            encode_command(Put("key", b"", ttl=Milliseconds(60_000))), self.now
        )
        self.run(1.0)
        self.old.transfer("n2", self.now)
        while self.new.raft.role is not Role.LEADER:
            assert self.step()

    def step(self) -> bool:
        """Handle one output of each server; return whether there was any output."""
        clocks = {self.old: self.now, self.new: self.now + SKEW}
        is_busy = False
        for server, peer in ((self.new, self.old), (self.old, self.new)):
            output = server.poll()
            is_busy |= output is not None
            if isinstance(output, Persist):
                server.persisted(output.seq, clocks[server])
            elif isinstance(output, SendMessage):
                peer.receive(output.message, clocks[peer])
            elif isinstance(output, Answered):
                self.responses.append(output)
        return is_busy

    def deliver(self) -> None:
        while self.step():
            pass

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds * 10)):
            self.deliver()
            self.now += 0.1
            self.old.handle_timeout(self.now)
            self.new.handle_timeout(self.now + SKEW)
        self.deliver()


def test_a_dropped_rebase_is_retried() -> None:
    pair = Pair()

    pair.run(50.0)
    assert pair.new.replica.store.get("key") is not None
    pair.run(15.0)
    assert pair.new.replica.store.get("key") is None


@pytest.mark.parametrize("is_request", [False, True])
def test_no_timestamped_entry_precedes_the_rebase(is_request: bool) -> None:
    pair = Pair()

    for _ in range(50):
        if is_request:
            pair.new.execute(encode_request(Register()), pair.now + SKEW)
        else:
            pair.new.confirm_change(pair.now + SKEW)
        pair.step()
    pair.run(5.0)

    assert pair.new.replica.store.clock < 10_000
    assert pair.new.replica.store.get("key") is not None
    assert not is_request or isinstance(pair.responses[0].answer, Retry)


def test_a_tick_that_leaves_expired_keys_is_followed_at_once() -> None:
    store = ReplicatedStore("n1", Config(), rng=Random(1), now=0.0)
    store.bootstrap(Configuration(voters=("n1",)), 0.0)

    def run_until(end: float) -> None:
        now = store.machine.now
        while now < end:
            store.handle_timeout(now)
            while (output := store.poll()) is not None:
                if isinstance(output, Persist):
                    store.persisted(output.seq, now)
            now += 0.01

    run_until(3.0)
    for start in range(0, 4000, 100):
        puts = tuple(
            Put(f"key/{number}", b"", ttl=Milliseconds(1000))
            for number in range(start, start + 100)
        )
        store.propose(Txn(then=puts), 3.0)
    run_until(3.9)
    assert store.replica.store.count("") == 4000
    run_until(4.3)
    assert store.replica.store.count("") == 0
