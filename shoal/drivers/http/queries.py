"""Repeats a query at one server after another, until one answers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Coroutine
from http import HTTPStatus
from random import Random
from typing import Final, TypeAlias

import aiohttp

from raft.sessions import CommandFailed
from shoal.drivers.http.bodies import TooLarge
from shoal.drivers.http.pool import Pool, Response

_Call: TypeAlias = asyncio.Task[Response | str]

#: The pauses after consecutive failures, in seconds.
_BACKOFF: Final = (0.0, 0.0, 0.05, 0.1, 0.2, 0.4, 0.8)
#: Every server would refuse the query in the same way.
_FINAL: Final = (HTTPStatus.REQUEST_ENTITY_TOO_LARGE, HTTPStatus.UNPROCESSABLE_ENTITY)


class Queries:
    """The queries of one client.

    A call continues after `retry_timeout`, beside the next one, because the query may just be slow.
    """

    def __init__(self, pool: Pool, request_timeout: float, retry_timeout: float) -> None:
        self._pool = pool
        self._request_timeout, self._retry_timeout = request_timeout, retry_timeout
        self._rng = Random()
        self._seed = self._rng.random()  # for this client's order of the servers
        self._calls: set[_Call] = set()
        self._is_closed = False

    async def run(self, query: bytes) -> bytes:
        loop = asyncio.get_running_loop()
        now = due = loop.time()
        deadline, cause = now + self._request_timeout, "no reply"
        tried: list[str] = []
        calls: dict[_Call, str] = {}
        try:
            while (now := loop.time()) < deadline and not self._is_closed:
                if now >= due and calls and time.monotonic() < self._pool.patient_until:
                    due = now + self._retry_timeout / 10
                elif now >= due:
                    due = now + self._retry_timeout
                    if (name := self._choose(tried)) is None:
                        due, cause = now + _BACKOFF[2], "`urls` is empty"
                    else:
                        calls[self._start(self._call(name, query, deadline - now))] = name
                for call in await self._wait(calls, min(due, deadline) - now):
                    name, outcome = calls.pop(call), "" if call.cancelled() else call.result()
                    if isinstance(outcome, Response):
                        return _answer(outcome)
                    cause = f"{name}: {outcome}"
                    pause = _BACKOFF[min(len(tried), len(_BACKOFF)) - 1]
                    due = min(due, loop.time() + pause * self._rng.uniform(0.5, 1))
        finally:
            for call in calls:
                call.cancel()
        if self._is_closed:
            raise CommandFailed("the client is closed", "cancelled", indeterminate=False)
        reason = f"no answer within {self._request_timeout:g} s ({cause})"
        raise CommandFailed(reason, "timeout", indeterminate=False)

    def close(self) -> list[_Call]:
        """Fail the queries, and return their cancelled calls."""
        self._is_closed = True
        for call in self._calls:
            call.cancel()
        return list(self._calls)

    def _choose(self, tried: list[str]) -> str | None:
        """Return the server that this query has tried least, and add it to `tried`."""
        name = self._pool.current
        if tried or name not in self._pool:
            names = sorted(self._pool)
            Random(self._seed).shuffle(names)
            name = min(names, key=tried.count, default=None)
        if name is not None:
            tried.append(name)
        return name

    def _start(self, coroutine: Coroutine[None, None, Response | str]) -> _Call:
        self._calls.add(call := asyncio.create_task(coroutine))
        call.add_done_callback(self._calls.remove)
        return call

    async def _wait(self, calls: Collection[_Call], seconds: float) -> set[_Call]:
        if not calls:
            await asyncio.sleep(seconds)
            return set()
        return (await asyncio.wait(calls, timeout=seconds, return_when=asyncio.FIRST_COMPLETED))[0]

    async def _call(self, name: str, query: bytes, seconds: float) -> Response | str:
        """Return a final response, or the cause of the failure."""
        try:
            response = await self._pool.post(name, "query", query, seconds)
        except (aiohttp.ClientError, OSError, TooLarge) as error:
            return f"{type(error).__name__}: {error}"
        return response if response.status in (HTTPStatus.OK, *_FINAL) else str(response)


def _answer(response: Response) -> bytes:
    if response.status != HTTPStatus.OK:
        raise CommandFailed(str(response), "rejected", indeterminate=False)
    return response.body
