"""Members on loopback sockets."""

from __future__ import annotations

from typing import Any

from shoal.runtime.member.member import Member
from shoal.runtime.member.streams import Events
from tests.support.nodes import LIMITS, QUICK


def member(name: str, **options: Any) -> Member:
    usual: dict[str, Any] = {"bind": "127.0.0.1:0", "profile": QUICK, "limits": LIMITS}
    return Member(name, **(usual | options))


def where(other: Member) -> str:
    return f"127.0.0.1:{other.address[1]}"


def names(of: Member) -> list[str]:
    return sorted(each.name for each in of.members)


async def next_of(events: Events, kind: type) -> Any:
    """Return the next event of a kind."""
    async for event in events:
        if isinstance(event, kind):
            return event
    raise AssertionError("the events ended")
