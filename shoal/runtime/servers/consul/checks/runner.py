"""Runs an agent's health checks, and stores their results in the agent's `LocalState`."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from random import Random
from typing import Any, Final

from attrs import define

from shoal.base import timeouts
from shoal.runtime.servers.consul.agent.local import LocalCheck, LocalState
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.checks import docker, grpc, http, script, tcp
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.checks import (
    CRITICAL,
    INTERVAL_MIN,
    OUTPUT_MAX,
    REAP_MIN,
    Result,
    Streak,
    aliased,
    output_max,
    seconds,
)
from shoal.runtime.servers.consul.state import health
from shoal.runtime.servers.consul.web.request import Reading

LOGGER = logging.getLogger("shoal.consul.checks")

#: Seconds between two searches for services that have been critical for too long.
_REAP_INTERVAL: Final = 30.0
#: Seconds after which an alias check is updated even if no change was reported.
_ALIAS_INTERVAL: Final = 60.0
#: Seconds that an alias check waits before retrying a failed read.
_ALIAS_PAUSE: Final = 1.0
#: Seconds after which a check is restarted after an unexpected error.
PAUSE: Final = 5.0

_Way = Callable[[dict[str, Any]], Awaitable[Result]]
_WAYS: Final[Mapping[str, _Way]] = {
    "docker": docker.run,
    "grpc": grpc.run,
    "http": http.run,
    "script": script.run,
    "tcp": tcp.run,
}


@define
class _Run:
    """A running check.

    Attributes:
        task: The task that runs the check.
        reported: Used only by TTL checks. An event that is set whenever a client reports a status.
        last: Used only by TTL checks. The output text that a client last reported.
    """

    task: asyncio.Task[None]
    reported: asyncio.Event
    last: str = ""


class Checks:
    """Runs an agent's health checks.

    Args:
        local: The agent's registered services and checks. Each check's result is stored in this
            object.
        link: The client with which alias checks read the health of other nodes.
        token: A function that returns the ACL token with which an alias check reads the health of
            another node.
        news: An async function that waits for a change in `local`. The function's argument is a
            timeout in seconds.
        rng: Chooses the random delay, of up to one interval, before a periodic check's first run.

    Attributes:
        output_max: The maximum number of bytes that a periodic check keeps from a program's output
            or from an HTTP response body.
    """

    def __init__(
        self,
        local: LocalState,
        link: StateClient,
        token: Callable[[LocalCheck], str],
        news: Callable[[float], Awaitable[None]],
        rng: Random,
    ) -> None:
        self._local = local
        self._link = link
        self._token = token
        self._news = news
        self._rng = rng
        self.output_max = OUTPUT_MAX
        self._runs: dict[str, _Run] = {}
        self._critical_since: dict[str, float] = {}

    # --- start and stop

    def start(self, check: LocalCheck) -> None:
        """Start a check, replacing any running check with the same ID."""
        self.stop(check.id)
        self._note(check.id, check.record["Status"])
        reported = asyncio.Event()
        task = asyncio.get_running_loop().create_task(self._run(check, reported))
        self._runs[check.id] = _Run(task, reported)

    def stop(self, check_id: str) -> None:
        """Stop a check; an unknown ID is ignored."""
        self._critical_since.pop(check_id, None)
        if (run := self._runs.pop(check_id, None)) is not None:
            run.task.cancel()

    async def close(self) -> None:
        """Stop all checks."""
        tasks = [run.task for run in self._runs.values()]
        for check_id in [*self._runs]:
            self.stop(check_id)
        await asyncio.gather(*tasks, return_exceptions=True)

    def update_ttl(self, check: LocalCheck, status: str, output: str) -> None:
        """Set the status and output of a TTL check, and restart the check's TTL."""
        if (run := self._runs.get(check.id)) is not None:
            run.last = output
            run.reported.set()
        self._set(check.id, Result(status, output))

    # --- one check

    async def _run(self, check: LocalCheck, reported: asyncio.Event) -> None:
        """Run a check until it is stopped; log any unexpected error, and restart the check."""
        while True:
            try:
                return await self._run_by_kind(check, reported)
            except Exception:  # e.g. a full disk; restart, or the status would be stale
                LOGGER.exception("the check %r failed unexpectedly, restarting", check.id)
            await asyncio.sleep(PAUSE)

    async def _run_by_kind(self, check: LocalCheck, reported: asyncio.Event) -> None:
        """Run the loop for the check's type (TTL, alias or periodic), until cancelled."""
        kind = check.record["Type"]
        if kind == "ttl":
            await self._expire(check, reported)
        elif kind == "alias":
            await self._follow(check)
        elif (way := _WAYS.get(kind)) is not None:
            await self._repeat(check, way)
        else:
            self._set(check.id, Result(CRITICAL, f"unsupported check type: {kind}"))

    async def _repeat(self, check: LocalCheck, way: _Way) -> None:
        """Run a periodic check until cancelled, pausing for the check's `Interval` between runs.

        `way` is the function that runs the check once, such as `http.run`.
        """
        size = output_max(check.definition, self.output_max)
        definition = check.definition | {"OutputMaxSize": size}
        interval = max(INTERVAL_MIN, seconds(definition, "Interval", 0.0))
        streak = Streak(
            definition.get("SuccessBeforePassing", 0), definition.get("FailuresBeforeCritical", 0)
        )
        await asyncio.sleep(self._rng.uniform(0, interval))
        while True:
            try:
                result = await way(definition)
            except Exception as error:  # otherwise the check would keep its last status
                LOGGER.exception("running the check %r raised an unexpected exception", check.id)
                result = Result(
                    CRITICAL, f"the check raised {type(error).__name__}; see the agent's log"
                )
            if streak.counts(result.status):
                self._set(check.id, result)
            await asyncio.sleep(interval)

    async def _expire(self, check: LocalCheck, reported: asyncio.Event) -> None:
        """Make a TTL check critical when its TTL expires without an update."""
        ttl = seconds(check.definition, "TTL", 0.0)
        while True:
            reported.clear()
            try:
                async with timeouts.timeout(ttl):
                    await reported.wait()
            except TimeoutError:
                last = self._runs[check.id].last
                text = f" (last output before timeout follows): {last}" if last else ""
                self._set(check.id, Result(CRITICAL, f"TTL expired{text}"))
                await reported.wait()

    async def _follow(self, check: LocalCheck) -> None:
        """Run an alias check, which mirrors the combined health status of a service or a node."""
        node = check.definition.get("AliasNode", "")
        if node:
            await self._follow_elsewhere(check, node)
        while True:
            self._set(check.id, self._alias(check, self._local.checks.values()))
            await self._news(_ALIAS_INTERVAL)

    def _alias(self, check: LocalCheck, every: Any) -> Result:
        service = check.definition.get("AliasService", "")
        if service and service not in self._local.services:
            return Result(CRITICAL, f"Service {service} could not be found on node ")
        return aliased(
            other.record
            for other in every
            if other.id != check.id and other.record["ServiceID"] in {"", service}
        )

    async def _follow_elsewhere(self, check: LocalCheck, node: str) -> None:
        """Run an alias check that copies the status of `node`, or of a service on `node`."""
        service = check.definition.get("AliasService", "")
        index = 0
        while True:
            reading = Reading(consistency="stale", index=index, wait=_ALIAS_INTERVAL)
            try:
                reply = await self._link.read(self._token(check), reading, health.node, node)
            except ConsulError as error:
                self._set(check.id, Result(CRITICAL, f"Failure checking aliased: {error.text}"))
                await asyncio.sleep(_ALIAS_PAUSE)
                continue
            index = max(1, reply.found.index)  # 0 means "do not block"
            found = [other for other in reply.value if other["ServiceID"] in {"", service}]
            if not found or (service and all(other["ServiceID"] != service for other in found)):
                what = f"Service {service}" if service else "Node"
                self._set(check.id, Result(CRITICAL, f"{what} could not be found on node {node}"))
            else:
                self._set(check.id, aliased(found))

    # --- results

    def _set(self, check_id: str, result: Result) -> None:
        self._note(check_id, result.status)
        self._local.update_check(check_id, result.status, result.output)

    def _note(self, check_id: str, status: str) -> None:
        """Record when a check became critical, or clear that time if `status` is not critical."""
        if status == CRITICAL:
            self._critical_since.setdefault(check_id, time.monotonic())
        else:
            self._critical_since.pop(check_id, None)

    async def reap(self) -> None:
        """Periodically deregister each service with a check that has been critical for too long.

        This coroutine runs until it is cancelled.

        The time limit is the `DeregisterCriticalServiceAfter` of the critical check, but at least
        `REAP_MIN` seconds. A check without that setting never causes a deregistration.
        """
        while True:
            await asyncio.sleep(_REAP_INTERVAL)
            now = time.monotonic()
            for check_id, since in [*self._critical_since.items()]:
                check = self._local.checks.get(check_id)
                if check is None or not check.record["ServiceID"]:
                    continue
                limit = seconds(check.definition, "DeregisterCriticalServiceAfter", 0.0)
                if limit and now - since >= max(limit, REAP_MIN):
                    service = check.record["ServiceID"]
                    LOGGER.warning(
                        "deregistered the service %r: one of its checks was critical for longer "
                        "than DeregisterCriticalServiceAfter",
                        service,
                    )
                    with suppress(ConsulError):  # another check already deregistered the service
                        self._local.remove_service(service)
