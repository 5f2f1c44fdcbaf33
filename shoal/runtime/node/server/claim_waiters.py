"""The clients that wait at a server for a key that `ClaimFirst` can claim.

Such a client sends a `WAIT` request with the command, and with its number of idle workers as the
index. The response is a `CountOk` with the number of workers that should try the command. Each
free key is offered to one client, and to all of them if it is still free after `OFFER_TIME`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial
from itertools import count
from math import inf
from typing import Final, NamedTuple, TypeAlias

from kvstore.applying.claims import claim_fault, free_keys
from kvstore.codec.codec import encode_result, read_command
from kvstore.commands import ClaimFirst
from kvstore.entry import MOD_REVISION
from kvstore.keys import prefix_end
from kvstore.lanes import UNTIL_MAX, common_prefix, lanes
from kvstore.results import CountOk
from shoal.runtime.node.server.watches import PendingWatches, Reply
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.responses import Answer, Done
from shoal.runtime.node.wire.watch_messages import WAIT_MAX, Cursor, decode_wait, encode_watch

#: Seconds for which a key is left to the client that was woken for it, which may be paused.
OFFER_TIME: Final = 1.0

#: Maximum number of keys that one response offers.
OFFERS_MAX: Final = 256

_Prefixes: TypeAlias = tuple[str, str, str | None]


class _Waiter(NamedTuple):
    reply: Reply
    limit: int
    epoch: float  # the event loop's time at which the client's clock showed 0
    timeout: asyncio.TimerHandle


class _Group:
    def __init__(self, command: ClaimFirst) -> None:
        self.command = command
        self.prefixes: _Prefixes = command.prefix, command.claims, command.scheduled
        self.waiters: dict[int, _Waiter] = {}
        self.offers: dict[tuple[str, int], float] = {}  # when each version of a key was offered
        self.watch = 0
        self.timer: asyncio.TimerHandle | None = None


class ClaimWaiters:
    """The waiting clients of one server. Those that wait for the same keys share one watch."""

    def __init__(self, watches: PendingWatches, replica: Replica) -> None:
        self._watches, self._replica = watches, replica
        self._loop = asyncio.get_running_loop()
        self._numbers = count(1 << 60)  # above those of `PendingWatches`
        self._groups: dict[_Prefixes, _Group] = {}
        self._group_of: dict[int, _Group] = {}

    def wait(self, data: bytes, reply: Reply) -> int:
        """Start a `WAIT` request, and return its number. Other commands go to the watches."""
        limit, timeout, encoded = decode_wait(data)
        command = read_command(encoded)[0]
        if type(command) is not ClaimFirst:
            return self._watches.wait(data, reply)
        if (refusal := claim_fault(command)) is not None:
            self._loop.call_soon(reply, Done(encode_result(refusal)))
            return 0
        number, group = next(self._numbers), _Group(command)
        group = self._group_of[number] = self._groups.setdefault(group.prefixes, group)
        group.waiters[number] = _Waiter(
            reply,
            min(max(limit, 1), OFFERS_MAX),
            self._loop.time() - command.until / 1000,
            self._loop.call_later(timeout, self._wake, number, 0),
        )
        self._offer(group)
        return number

    def forget(self, number: int) -> None:
        """Drop a request of `wait`, or a watch, without responding."""
        if (group := self._group_of.pop(number, None)) is None:
            self._watches.forget(number)
            return
        group.waiters.pop(number).timeout.cancel()
        if not group.waiters:
            del self._groups[group.prefixes]
            self._watches.forget(group.watch)
            self._replica.read_gate.cancel(group)
            if group.timer is not None:
                group.timer.cancel()

    def close(self) -> None:
        for number in tuple(self._group_of):
            self.forget(number)

    def _answer(self, number: int, answer: Answer) -> None:
        self._loop.call_soon(self._group_of[number].waiters[number].reply, answer)
        self.forget(number)

    def _wake(self, number: int, workers: int) -> None:
        revision = self._replica.store.revision
        self._answer(number, Done(encode_result(CountOk(workers, revision, revision))))

    def _changed(self, group: _Group, answer: Answer) -> None:
        group.watch = 0
        if isinstance(answer, Done):
            self._offer(group)
        else:  # for example, the server has no leader
            for number in tuple(group.waiters):
                self._answer(number, answer)

    def _offer(self, group: _Group) -> None:
        self._replica.read_gate.run(partial(self._offer_now, group), group)

    def _offer_now(self, group: _Group) -> None:
        """Wake clients for the free keys; the others wait for a change or for a key's time."""
        woken, due = self._assign(group)
        for number, workers in woken.items():
            self._wake(number, workers)
        if not group.waiters:
            return
        if group.timer is not None:
            group.timer.cancel()
        group.timer = None if due == inf else self._loop.call_at(due + 0.001, self._offer, group)
        if not group.watch:
            prefix, cursor = common_prefix(group.command), Cursor(self._replica.store.revision + 1)
            request = encode_watch(prefix, prefix_end(prefix), cursor, WAIT_MAX)
            group.watch = self._watches.watch(request, lambda it: self._changed(group, it))

    def _assign(self, group: _Group) -> tuple[dict[int, int], float]:
        """Return how many workers each client should wake, and when to check again."""
        state, now, waiters = self._replica.store._settled_state, self._loop.time(), group.waiters  # noqa: SLF001
        earlier, group.offers = group.offers, {}
        woken: Counter[int] = Counter()
        due, overdue = inf, 0
        for lane in lanes(group.command, UNTIL_MAX):
            for key in free_keys(state, lane, group.command.claims):
                version = key, state.tree.records[key][MOD_REVISION]
                if version not in earlier:
                    time = lane.time(key) / 1000
                    able = (
                        number
                        for number, it in waiters.items()
                        if woken[number] < it.limit and it.epoch + time <= now
                    )
                    if (number := next(able, None)) is None:
                        rest = (it.epoch + time for n, it in waiters.items() if n not in woken)
                        due = min(due, min(rest, default=inf))
                        break
                    woken[number] += 1
                since = group.offers[version] = earlier.get(version, now)
                overdue += since + OFFER_TIME <= now
                due = min(due, since + OFFER_TIME)
        if overdue:
            return {n: min(woken[n] + overdue, it.limit) for n, it in waiters.items()}, due
        return woken, due
