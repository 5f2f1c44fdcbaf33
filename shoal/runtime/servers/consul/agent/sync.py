"""Keeps an agent's services and checks in the catalog up to date."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from random import Random
from typing import Final

from shoal.base import timeouts
from shoal.runtime.servers.consul.agent.local import Key, LocalCheck, LocalService, LocalState
from shoal.runtime.servers.consul.agent.state_client import NO_LEADER, StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.definitions import Definition
from shoal.runtime.servers.consul.state import catalog
from shoal.runtime.servers.consul.state.registering import shape_service
from shoal.runtime.servers.consul.web.request import Reading

LOGGER = logging.getLogger("shoal.consul.sync")

#: The key in `Sync._registered` of the agent's node record, as opposed to a service or a check.
_NODE: Final[Key] = ("Node", "")

#: Pairs of a node field's name in a catalog record and its name in a registration request.
_NODE_FIELDS: Final = (
    ("ID", "ID"),
    ("Address", "Address"),
    ("TaggedAddresses", "TaggedAddresses"),
    ("Meta", "NodeMeta"),
)
_CHECK_FIELDS: Final = (
    *("CheckID", "Name", "Status", "Notes", "Output"),
    *("ServiceID", "ServiceName", "Type"),
)

#: The minimum interval between comparisons with the catalog, in seconds. Random jitter may double
#: the interval.
COMPARE: Final = 60.0

#: The maximum time in seconds that a registration request waits for the catalog write. The wait is
#: bounded because the write cannot complete while the cluster has no leader.
_MOMENT: Final = 0.5
#: Seconds between a failed catalog synchronisation and the next attempt.
RETRY: Final = 1.0


class Sync:
    """Writes an agent's node, services and checks to the catalog whenever they change.

    Args:
        node: The catalog registration request for the agent's node. Its `SkipNodeUpdate` field must
            be false, so that the request updates the node's record.
        datacenter: The agent's datacenter.
        link: The client that reads and writes the replicated state.
        token: A function that returns the secret of the agent's own ACL token.
        default: A function that returns the secret of the default ACL token, or "" if none is set.
            The default token applies to requests that carry no token.
        output_delay: The average delay in seconds before a check's new output is written to the
            catalog. The delay applies only if the check's status is unchanged.
        rng: The source of the jitter that keeps agents from synchronising at the same time.

    Attributes:
        local: The agent's services and checks.
        first: An event that is set when the first synchronisation with the catalog is complete.
    """

    def __init__(
        self,
        node: Definition,
        datacenter: str,
        link: StateClient,
        token: Callable[[], str],
        default: Callable[[], str],
        output_delay: float,
        rng: Random,
    ) -> None:
        self._node = node
        self._datacenter = datacenter
        self._link = link
        self._token = token
        self._default = default
        self._output_delay = output_delay
        self._rng = rng
        self._changed = asyncio.Event()
        self._caught_up = asyncio.Event()
        self.first = asyncio.Event()
        self._waiting: set[asyncio.Future[None]] = set()
        self.local = LocalState(node["Node"], self._note)
        # The records that this agent has written to the catalog, by kind and ID.
        self._registered: dict[Key, Definition] = {}
        # The token that registered each record, in case the agent's token cannot deregister the
        # record.
        self._tokens: dict[Key, str] = {}
        # Whether the catalog has rejected a record in this round.
        self._is_refused = False
        # The deadline for writing each check's new output, by check ID.
        self._late: dict[str, float] = {}
        self._compare_at = 0.0

    async def run(self) -> None:
        """Write local changes to the catalog, and run periodic anti-entropy, until cancelled."""
        loop = asyncio.get_running_loop()
        pause = RETRY
        while True:
            self._changed.clear()
            try:
                if self._compare_at <= loop.time():
                    self._compare_at = loop.time() + COMPARE * self._rng.uniform(1, 2)
                    await self.compare()
                self._is_refused = False
                await self.update()
                if self._is_refused:  # a catalog record may be the cause, so compare soon
                    self._compare_at = min(self._compare_at, loop.time() + pause)
                    pause = min(2 * pause, COMPARE)
            except ConsulError as error:
                LOGGER.warning(
                    "%s: cannot sync with the catalog: %s", self._node["Node"], error.text
                )
                self._compare_at = 0.0  # this node's catalog records may have changed
                await asyncio.sleep(RETRY)
            else:
                self.first.set()
                if not self._changed.is_set():
                    self._caught_up.set()
                due = min([self._compare_at, *self._late.values()])
                with suppress(TimeoutError):
                    async with timeouts.timeout_at(due):
                        await self._changed.wait()

    def rename(self, node: Definition) -> None:
        """Replace the definition of this agent's node, and schedule an update of the catalog."""
        self._node = node
        self._note()

    def try_again(self) -> None:
        """Schedule a retry of the catalog writes that were rejected.

        The agent calls this method after one of its ACL tokens is set over HTTP, and after a
        configuration reload, because a new token may have the missing permissions.
        """
        self._compare_at = 0.0
        self._note()

    async def catch_up(self) -> None:
        """Wait up to `_MOMENT` seconds for the pending catalog writes to finish.

        If the writes finish in time, an HTTP client that has just registered a service finds the
        service in the catalog with its next request.
        """
        with suppress(TimeoutError):
            async with timeouts.timeout(_MOMENT):
                await self._caught_up.wait()

    async def news(self, within: float) -> None:
        """Wait up to `within` seconds for one of this agent's services or checks to change."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.add(future)
        try:
            await asyncio.wait([future], timeout=within)
        finally:
            self._waiting.discard(future)

    async def compare(self) -> None:
        """Reread this node's services and checks from the catalog.

        Other clients may have changed those records. The next `update` then makes the catalog match
        the agent's local state.

        Raises:
            ConsulError: The read failed, for example because there is no leader.
        """
        name = self._node["Node"]
        reply = await self._link.read(self._token(), Reading(), catalog.holdings, name)
        self._registered = {} if reply.value is None else dict(self._held(*reply.value))
        local = self.local
        every = [
            *(("Service", id_) for id_ in local.services),
            *(("Check", id_) for id_ in local.checks),
        ]
        local.changed = dict.fromkeys((*every, *self._registered))

    def _held(
        self, node: Definition, services: list[Definition], checks: list[Definition]
    ) -> Iterator[tuple[Key, Definition]]:
        """Yield the key and record of each catalog entry that need not be registered again.

        An entry is yielded if it matches the agent's local record. An entry is also yielded if the
        agent has no local record for it, so that `update` deregisters the entry. An entry that
        differs from its local record is omitted, so that the entry is registered again.
        """
        if all(node[field] == self._node[request] for field, request in _NODE_FIELDS):
            yield _NODE, self._node
        for theirs in services:
            ours = self.local.services.get(theirs["ID"])
            if ours is None:
                yield ("Service", theirs["ID"]), theirs  # `update` will deregister it
                continue
            if ours.record["EnableTagOverride"]:
                ours.record = ours.record | {"Tags": theirs["Tags"]}
            kind = {"Kind": ours.record.get("Kind", "")}  # records lack the field if it is ""
            if _is_part(shape_service(ours.record) | kind, {"Kind": ""} | theirs):
                yield ("Service", theirs["ID"]), ours.record
        for theirs in checks:
            check = self.local.checks.get(theirs["CheckID"])
            if check is None:
                yield ("Check", theirs["CheckID"]), theirs
            elif _is_part({name: check.record[name] for name in _CHECK_FIELDS}, theirs):
                yield ("Check", theirs["CheckID"]), check.record

    async def update(self) -> None:
        """Write the local changes of the node, its services and its checks to the catalog.

        If an error interrupts the writes, the next call of `compare` finds the unwritten changes.

        Raises:
            ConsulError: There is no leader, the node could not be registered, or a service or check
                could not be deregistered. A missing permission is only logged, as is the rejected
                registration of a service or check.
        """
        if self._registered.get(_NODE) != self._node:
            node = self._node  # the node, like a check, may change during the write
            await self._register(self._token(), node)
            self._registered[_NODE] = node
        changed, self.local.changed = self.local.changed, {}
        services = [id_ for kind, id_ in changed if kind == "Service"]
        checks = dict.fromkeys([*(id_ for kind, id_ in changed if kind == "Check"), *self._late])
        await self._deregister_old(services, checks)
        for id_ in services:
            service = self.local.services.get(id_)
            if service is not None and not self._knows("Service", id_, service.record):
                await self._register_service(id_, service)
        for id_ in checks:
            await self._update_check(id_)

    # --- internals

    async def _update_check(self, id_: str) -> None:
        """Write a health check to the catalog, unless the catalog already has its current state.

        If the check's status is unchanged, the write may be deferred for a limited time.
        """
        check = self.local.checks.get(id_)
        if check is None or self._knows("Check", id_, check.record):
            self._late.pop(id_, None)  # the check was removed, or its output reverted
            return
        service = check.record["ServiceID"]
        if service and ("Service", service) not in self._registered:
            self.local.changed["Check", id_] = None
            return  # the service was just registered; the next round writes both
        if not self._may_wait(check):
            self._late.pop(id_, None)
            record = check.record
            await self._register(check.token, {"Check": record})
            self._registered["Check", id_] = record
            self._tokens["Check", id_] = check.token

    def _knows(self, kind: str, id_: str, record: Definition) -> bool:
        """Return whether the catalog already holds `record`, as far as this agent knows.

        `kind` and `id_` identify the record, for example "Service" and a service ID.
        """
        known = self._registered.get((kind, id_))
        return known is record or known == record  # the cheaper comparison first

    def _may_wait(self, check: LocalCheck) -> bool:
        """Return whether updating a health check in the catalog can still be deferred.

        The update is deferred for a limited time, and only if the check's status is unchanged.
        """
        known = self._registered.get(("Check", check.id))
        if known is None or known["Status"] != check.record["Status"] or not self._output_delay:
            return False
        now = asyncio.get_running_loop().time()
        due = now + self._output_delay * self._rng.uniform(0.5, 1.5)
        return now < self._late.setdefault(check.id, due)

    def _note(self) -> None:
        self._caught_up.clear()
        self._changed.set()
        for future in self._waiting:
            if not future.done():
                future.set_result(None)

    async def _deregister_old(self, services: Iterable[str], checks: Iterable[str]) -> None:
        """Remove the given services and checks from the catalog if the agent no longer has them.

        Deregistering a service also removes the service's checks from the catalog. A check that has
        moved to another service is deregistered too, and `update` then registers that check again.
        """
        held: dict[str, list[str]] = {}
        for id_ in checks:
            if (known := self._registered.get(("Check", id_))) is not None:
                held.setdefault(known["ServiceID"], []).append(id_)
        for id_ in services:
            if id_ not in self.local.services and ("Service", id_) in self._registered:
                await self._deregister("Service", id_)
                for check_id in held.get(id_, ()):
                    del self._registered["Check", check_id]
                    self._tokens.pop(("Check", check_id), None)
        for id_ in checks:
            record, ours = self._registered.get(("Check", id_)), self.local.checks.get(id_)
            # A check that has moved to another service is registered again, with its token.
            if record is not None and (
                ours is None or ours.record["ServiceID"] != record["ServiceID"]
            ):
                self._late.pop(id_, None)
                await self._deregister("Check", id_)

    async def _deregister(self, kind: str, id_: str) -> None:
        """Remove a service or a check from the catalog."""
        node, names = self._node["Node"], (id_, "") if kind == "Service" else ("", id_)
        tokens = self._token(), self._tokens.pop((kind, id_), "") or self._default()
        try:
            await _by_any(
                tokens, lambda token: self._link.write(token, catalog.deregister, node, *names)
            )
        except ConsulError as error:
            if error.status != 403:
                raise
            # The next comparison retries; continue with the other records.
            LOGGER.warning("%s: cannot deregister %s: permission denied", node, id_)
        del self._registered[kind, id_]

    async def _register_service(self, id_: str, service: LocalService) -> None:
        """Register a service in the catalog, together with its new or changed checks.

        Only checks that use the same token as the service are included.
        """
        checks = {
            check.id: check.record
            for check in self.local.checks_of(id_)
            if check.token == service.token and not self._knows("Check", check.id, check.record)
        }
        record = service.record
        await self._register(service.token, {"Service": record, "Checks": [*checks.values()]})
        self._registered["Service", id_] = record
        self._tokens["Service", id_] = service.token
        for check_id, check in checks.items():
            self._registered["Check", check_id] = check
            self._tokens["Check", check_id] = service.token

    async def _register(self, token: str, what: Definition) -> None:
        """Register the node, a service or a check in the catalog.

        A registration of a service or a check does not change the node's record.

        If `token` is empty, the agent's own token is tried first, and then the default token. The
        second attempt is needed because the agent's own token may lack permissions for services.
        This fallback grants the HTTP client no additional permissions, because the agent has
        already checked the client's tokenless request against the default token.
        """
        request = {"Node": self._node["Node"], "SkipNodeUpdate": True} | what
        tokens = (token,) if token else (self._token(), self._default())
        try:
            await _by_any(
                tokens,
                lambda each: self._link.write(each, catalog.register, request, self._datacenter),
            )
        except ConsulError as error:
            if error.text == NO_LEADER or (what is self._node and error.status != 403):
                raise
            # The next comparison retries; continue with the other records.
            LOGGER.warning(
                "%s: the servers rejected a catalog registration: %s",
                self._node["Node"],
                error.text,
            )
            self._is_refused |= error.status != 403


async def _by_any(tokens: Iterable[str], write: Callable[[str], Awaitable[bool]]) -> None:
    """Call `write` with the first ACL token; after each 403 response, retry with the next token.

    Raises:
        ConsulError: No token has permission, or the write failed for another reason.
    """
    *others, last = dict.fromkeys(tokens)
    for token in others:
        try:
            await write(token)
        except ConsulError as error:
            if error.status != 403:
                raise
        else:
            return
    await write(last)


def _is_part(record: Definition, whole: Definition) -> bool:
    """Return whether every field of `record` has the same value in `whole`."""
    return all(whole.get(name) == value for name, value in record.items())
