"""Calls for mypy to check. It reports the `type: ignore` of a wrong call that it accepts."""

from random import Random
from typing import assert_type

import kvstore
from memberlist import SendMessage
from raft.statemachine import InlineStateMachine
from serfevents import UserEventReceived
from shoal.disk import LogDirectory, SerfSnapshot
from shoal.serf.agent import Output, SerfAgent


def of_an_agent(rng: Random) -> None:
    SerfAgent("a", None, rng=rng, now="noon")  # type: ignore[arg-type]
    SerfAgent("a", None, rng=rng, now=0.0, snapshot="file")  # type: ignore[arg-type]
    agent = SerfAgent("a", None, rng=rng, now=0.0, snapshot=SerfSnapshot("file"))
    agent.query("load", b"", 0.0, timeuot=1.0)  # type: ignore[call-arg]
    match assert_type(agent.poll(), Output | None):
        case SendMessage(_, data):
            assert_type(data, bytes)
        case UserEventReceived() as event:
            assert_type(event.name, str)


def of_a_store(rng: Random) -> None:
    LogDirectory(3)  # type: ignore[arg-type]
    kvstore.Put("a", b"", ttl=1.5)  # type: ignore[arg-type]
    InlineStateMachine(kvstore.Replica(), "a", rng=rng, now=0.0, storage=LogDirectory("data"))
