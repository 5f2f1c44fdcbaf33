"""What type checkers must report for calls of replicated objects; this code never runs.

`test_types.py` expects an error on exactly the lines that are marked as wrong.
"""

from typing import assert_type

import shoal
import shoal.sync


class Counter:
    @shoal.writes(raises=ValueError)
    def add(self, amount: int) -> int:
        return amount

    @shoal.reads
    def name(self) -> str:
        return ""


class Other:
    @shoal.reads
    def name(self) -> str:
        return ""


async def with_asyncio(node: shoal.Node) -> None:
    counter = node.replicated("counter", Counter)
    assert_type(await counter.call(Counter.add, amount=1), int)
    assert_type(await counter.stale.call(Counter.name), str)
    await counter.call(Counter.add, "1")  # wrong
    await counter.call(Counter.add)  # wrong
    await counter.call(Other.name)  # wrong
    await counter.stale.call(Counter.name, 1)  # wrong


def blocking(node: shoal.sync.Node) -> int:
    counter = node.replicated("counter", Counter)
    assert_type(counter.call(Counter.add, 1), int)
    counter.call(Counter.add, "1")  # wrong
    return counter.stale.call(Counter.name)  # wrong
