"""Programs that use membership without a store."""

from __future__ import annotations

import asyncio
from random import uniform

import shoal


async def backends(name: str) -> None:
    """Tracks each server's version, which changes while the server runs."""
    async with shoal.Member(name, join=["n1", "n2", "n3"], tags={"version": "1"}) as member:
        events = member.events()  # before the list, or what comes between would be missed
        versions = {peer.name: peer.tags["version"] for peer in member.members}

        async def upgrade() -> None:
            await asyncio.sleep(uniform(5.0, 15.0))
            await member.set_tags({"version": "2"})

        async def follow() -> None:
            async for event in events:
                if isinstance(event, shoal.MembersChanged):
                    for peer in event.members:
                        if event.change.name in {"JOIN", "UPDATE"}:
                            versions[peer.name] = peer.tags["version"]
                        else:
                            versions.pop(peer.name, None)
                    print(name, sorted(versions.items()))

        await asyncio.gather(upgrade(), follow())
