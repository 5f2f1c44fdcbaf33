"""Common mistakes raise an error that names the argument and the remedy, and change nothing."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from raft import (
    AddVoter,
    AlreadyBootstrapped,
    Change,
    Config,
    Configuration,
    Entries,
    EntriesCommitted,
    HardState,
    NotLeader,
    Persist,
    Raft,
    SendMessage,
    Stored,
)
from raft.codec import decode, encode
from raft.messages import TimeoutNow
from raft.sessions import ClientSession
from raft.testing import Cluster, make_raft
from raft.wal import Recovery, WalStorage
from tests.raft.vocabulary import THREE, Servers, persist_all, voters


def fresh(**changes: Any) -> Raft:
    """Return a new server."""
    options: dict[str, Any] = {"config": Config(), "rng": Random(1), "now": 0.0, **changes}
    return Raft("n1", **options)


def wrong(value: object) -> Any:
    """Return what no type checker would let pass."""
    return value


MISTAKES: dict[str, tuple[Callable[[], object], str]] = {
    "no config": (
        lambda: fresh(config=None),
        "config must be a Config, not NoneType",
    ),
    "a seed": (
        lambda: fresh(rng=1),
        "rng must be a Random, not int",
    ),
    "no stored": (
        lambda: fresh(stored=None),
        "stored must be a Stored, not NoneType",
    ),
    "an id of bytes": (
        lambda: Raft(wrong(b"n1"), Config(), rng=Random(), now=0.0),
        "a server ID must be a string",
    ),
    "bytes of a peer": (
        lambda: fresh().receive(wrong(b"x"), 0.0),
        "decode the bytes with `raft.codec.decode`",
    ),
    "no message": (
        lambda: fresh().receive(wrong(None), 0.0),
        "message must be .*, not NoneType",
    ),
    "one str for voters": (
        lambda: Configuration(voters=wrong("n1")),
        r"lists of server IDs, .*\['n1', 'n2'\]",
    ),
    "one str for learners": (
        lambda: Configuration(("a",), (), wrong("n1")),
        "lists of server IDs",
    ),
    "no voters": (
        lambda: Configuration(voters=wrong(None)),
        "lists of server IDs, .* not NoneType",
    ),
    "names for a configuration": (
        lambda: fresh().bootstrap(wrong(["n1"]), 0.0),
        r"configuration must be a Configuration, such as .*, not list",
    ),
    "text for a command": (
        lambda: fresh().propose(wrong("x"), 0.0),
        "must be bytes, not str",
    ),
    "one command for many": (
        lambda: fresh().propose_many(wrong(b"x"), 0.0),
        "payloads must be a list of",
    ),
    "text among commands": (
        lambda: fresh().propose_many(wrong([b"x", "y"]), 0.0),
        "payloads must be bytes, not str",
    ),
    "one single change": (
        lambda: fresh().change(wrong(AddVoter("n2")), 0.0),
        r"\[AddVoter\('n4'\)\]",
    ),
    "text for a change": (
        lambda: Change(wrong("n2")),
        "must be a single change, such as",
    ),
    "text for the time of a timer": (
        lambda: fresh().handle_timeout(wrong("soon")),
        "now must be a number of seconds, not str",
    ),
    "text for the time of a message": (
        lambda: fresh().receive(TimeoutNow("n1", "n2", 1), wrong("soon")),
        "now must be a number of seconds, not str",
    ),
    "a list for stored entries": (
        lambda: fresh(stored=Stored(entries=wrong([]))),
        "stored.entries must be an? Entries, not list",
    ),
    "a tuple for the hard state": (
        lambda: fresh(stored=Stored(hard_state=wrong((1, "n1", 0)))),
        "stored.hard_state must be a HardState, not tuple",
    ),
    "bytes for a stored snapshot": (
        lambda: fresh(stored=Stored(snapshot=wrong(b"x"))),
        "stored.snapshot must be a Snapshot, not bytes",
    ),
    "nothing for commands": (
        lambda: fresh().propose_many(wrong(None), 0.0),
        "payloads must be a list of bytes, not NoneType",
    ),
    "an output for a message": (
        lambda: fresh().receive(wrong(SendMessage(TimeoutNow("n1", "n2", 1))), 0.0),
        "not SendMessage: pass its `message`",
    ),
    "a buffer for a message": (
        lambda: fresh().receive(wrong(bytearray(b"x")), 0.0),
        "not bytearray: an encoded message must be `bytes`",
    ),
    "an output to encode": (
        lambda: encode(wrong(SendMessage(TimeoutNow("n1", "n2", 1)))),
        "must be an instance of a class in raft.messages, not SendMessage",
    ),
    "text to decode": (
        lambda: decode(wrong("x")),
        "data must be bytes, not str",
    ),
    "text for a change of a server": (
        lambda: fresh().change(wrong("n2"), 0.0),
        r"change must be a Change or a list such as \[AddVoter\('n4'\)\], not str",
    ),
    "text for a command of a session": (
        lambda: ClientSession(1).command(wrong("x")),
        "payload must be bytes, not str",
    ),
    "text for a session": (
        lambda: ClientSession(wrong("me")),
        "id must be the number that `Register` returned, not 'me'",
    ),
    "a path for a disk": (
        lambda: WalStorage(wrong("/var/lib/raft"), log_id=bytes(16)),
        "disk must implement `raft.wal.files.Files`, but str does not",
    ),
    "text for an index": (
        lambda: fresh().compact(wrong("5"), b"", 0.0),
        "index must be an integer",
    ),
    "text for a snapshot": (
        lambda: fresh().compact(5, wrong(""), 0.0),
        "data must be bytes or a",
    ),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_wrong_type_is_refused_by_the_name_of_the_argument(mistake: str) -> None:
    make, message = MISTAKES[mistake]

    with pytest.raises(TypeError, match=message):
        make()


def test_bootstrap_without_the_server_itself_is_rejected() -> None:
    server = fresh()

    with pytest.raises(ValueError, match="configuration must include this server, n1"):
        server.bootstrap(voters("n2", "n3"), 0.0)

    assert server.term == 0


def test_a_log_is_read_segment_by_segment() -> None:
    with pytest.raises(ValueError, match="call `begin` with the segment's number first"):
        Recovery().feed(b"x")


def test_times_may_be_integers() -> None:
    server = fresh(now=5)
    server.bootstrap(voters("n1"), 6)
    persist_all(server, 6)

    due = server.next_timeout()

    assert due is not None
    assert 7 <= due <= 8


def test_repr_shows_the_servers_role() -> None:
    servers = Servers(*THREE)
    servers.elect("a")

    assert repr(servers["b"]) == "<Raft b: follower of a in term 2>"


def test_a_second_bootstrap_raises_an_error_with_the_remedy() -> None:
    server = fresh()
    server.bootstrap(voters("n1"), 0.0)

    with pytest.raises(AlreadyBootstrapped, match="add a new server by calling `change`"):
        server.bootstrap(voters("n1"), 0.0)


def test_not_leader_names_the_leader() -> None:
    servers = Servers(*THREE)
    with pytest.raises(NotLeader, match="no leader is known: wait for LeaderChanged"):
        servers["b"].propose(b"x", servers.now)
    servers.elect("a")

    with pytest.raises(NotLeader, match="this server does not lead; try a"):
        servers["b"].propose(b"x", servers.now)


def test_outputs_support_positional_pattern_matching() -> None:
    message, entries = TimeoutNow("a", "b", 1), Entries(1, (), ())

    match SendMessage(message):
        case SendMessage(found):
            assert found is message
    match Persist(7, HardState(3, "a", 2), entries):
        case Persist(seq, HardState(term, vote, commit, regressed), written, None, 0):
            assert (seq, term, vote, commit, regressed) == (7, 3, "a", 2, False)
            assert written is entries
    match EntriesCommitted(entries):
        case EntriesCommitted(applied):
            assert applied is entries


def test_servers_with_equal_seeds_elect_a_leader(seed: int) -> None:
    """The mistake that a copied example makes: each server is given `Random(1)`."""
    cluster = Cluster(
        lambda birth: make_raft(
            type(birth)(
                name=birth.name,
                config=birth.config,
                rng=Random(1),
                now=birth.now,
                stored=birth.stored,
            )
        ),
        seed=seed,
        latency=(0.02, 0.021),
    )
    cluster.start(5)
    leader = cluster.elect()
    cluster.run(5.0)

    cluster.crash(leader)

    assert cluster.run_until(lambda: cluster.leader not in (None, leader), 10.0)


def test_the_callers_rng_is_used_once_and_not_on_an_error() -> None:
    rng, other = Random(1), Random(1)
    with pytest.raises(TypeError):
        fresh(rng=rng, stored=None)
    server = fresh(rng=rng)
    server.bootstrap(voters("n1"), 0.0)
    persist_all(server)
    server.campaign(0.0)

    other.getrandbits(64)
    assert rng.getstate() == other.getstate()
