"""Correct and incorrect calls to `shoal` for mypy to check. This code never runs.

Each incorrect line has a `type: ignore` comment with the expected error. If mypy does not find that
error, it reports the unused comment and CI fails.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, assert_type

import shoal
from kvstore.change import Event
from kvstore.entry import Entry
from kvstore.replica import Replica
from shoal.drivers import RaftDriver
from shoal.sync.blocking import Items

if TYPE_CHECKING:

    async def of_a_member() -> None:
        """Every argument has a type, and so has every result."""
        shoal.Memebr("a")  # type: ignore[attr-defined]
        shoal.Member("a", bind=7946)  # type: ignore[arg-type]
        shoal.Member("a", tags={"port": 80})  # type: ignore[dict-item]
        shoal.Member("a", profile="fast")  # type: ignore[arg-type]
        shoal.Member("a", seeds=["b"])  # type: ignore[call-arg]
        async with shoal.Member("a", key=b"0" * 16) as member:
            assert_type(member.members, tuple[shoal.Peer, ...])
            assert_type(member.nearest(3), tuple[shoal.Peer, ...])
            await member.fire("deploy", "v1.2")  # type: ignore[arg-type]
            await member.join([("db", "7946")])  # type: ignore[list-item]
            member.fire("deploy")  # type: ignore[unused-coroutine]
            async for event in member.events():
                assert_type(event, shoal.Event)
                match event:
                    case shoal.UserEventReceived():
                        assert_type(event.payload, bytes)
                    case shoal.QueryReceived():
                        await member.respond(event, "yes")  # type: ignore[arg-type]
            async for answer in member.query("uptime", timeout="1s"):  # type: ignore[arg-type]
                assert_type(answer.payload, bytes)

    def of_its_twin() -> None:
        """The blocking wrapper has the same types as the asyncio class."""
        shoal.sync.Member("a", bind=7946)  # type: ignore[arg-type]
        with shoal.sync.Member("a", join=["b"]) as member:
            assert_type(member.members, tuple[shoal.Peer, ...])
            assert_type(member.nearest(3), tuple[shoal.Peer, ...])
            assert_type(member.events(), Items[shoal.Event])
            member.fire("deploy", "v1.2")  # type: ignore[arg-type]
            for answer in member.query("uptime"):
                assert_type(answer, shoal.QueryAnswered)

    async def of_a_node() -> None:
        """The store's methods are also fully typed."""
        shoal.Node("a", directory="data", expect="3")  # type: ignore[arg-type]
        async with shoal.Node("a") as node:
            await node.put("config", "v2")  # type: ignore[arg-type]
            assert_type(await node.get("config"), Entry | None)
            assert_type(await node.keys("config/"), Sequence[str])
            async for event in node.watch_all("config/"):
                assert_type(event, Event)
            async with node.lock("cron", ttl="5s") as lock:  # type: ignore[arg-type]
                assert_type(lock.fencing, int)

    def of_its_twin_too() -> None:
        """The blocking node has blocking locks and watches."""
        with shoal.sync.Node("a") as node:
            node.put("config", "v2")  # type: ignore[arg-type]
            assert_type(node.get("config"), Entry | None)
            for event in node.watch("config"):
                assert_type(event, Event)
            with node.lock("cron") as lock:
                assert_type(lock, shoal.sync.Hold)

    def of_a_driver(store: shoal.sync.DriverCoordinator, server: RaftDriver[Replica]) -> None:
        """`call` checks the arguments, and infers the result."""
        assert_type(store.call(server.submit, b""), bytes)
        assert_type(store.call(server.why_not_ready), str)
        assert_type(store.call(server.read, repr), str)
        assert_type(store.call(lambda: server.read(lambda it: it.store.get("k"))), Entry | None)
        assert_type(store.call(lambda: server.leader), str | None)
        store.call(server.submit, "text")  # type: ignore[call-overload]
