"""Decides on the leader whether a call is logged, and logs the voters' contract before it."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from itertools import combinations
from typing import Final, NamedTuple, TypeAlias

import msgspec

from kvstore.codec.codec import encode_command
from kvstore.commands import Put
from raft.discovery.peers import server_name
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.contracts import Contract, Narrowing, checksum, merge
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.manifests import (
    IN_USE,
    Published,
    class_in,
    find_obstacle,
    read_manifest,
)
from shoal.runtime.node.objects.messages import Body
from shoal.runtime.node.objects.scheduler import Scheduler
from shoal.runtime.node.objects.schemas import Mismatch, has_variable_default

_BUSY: Final = "the leader is temporarily rejecting proposals"

#: The voters' IDs and classes.
_Classes: TypeAlias = tuple[tuple[str, Published], ...]


class _Agreement(NamedTuple):
    classes: _Classes
    contract: Contract
    data: bytes
    checksum: int


class _Verdict(NamedTuple):
    narrowing: Narrowing
    fingerprints: dict[int, str]
    has_variable_default: bool


class Admission:
    """Checks calls against the voters' manifests."""

    def __init__(self, scheduler: Scheduler, definitions: Mapping[str, ServerDefinition]) -> None:
        self._machine, self._raft = scheduler.machine, scheduler.raft
        self._replica, self._propose = scheduler.replica, scheduler.propose
        self._definitions = definitions
        # By object, the term and the classes of the last contract that this server has proposed.
        self._proposed: dict[str, tuple[int, _Classes]] = {}
        self._deleted: set[str] = set()

    def admit(self, call: Body) -> Body | str:  # noqa: PLR0911
        """Return the call as it must be logged, or the reason to reject it."""
        name = call.name
        if isinstance(agreement := self._agreement(name), str):
            return agreement
        active = self._replica.version_of(name)
        verdict = _judge(agreement.classes, call.method, call.parameters, active)
        if isinstance(verdict, str):
            return verdict
        if self._awaits_activation(call):
            return "the class's version is not active yet"
        method = self._definitions[name].methods[call.method]
        try:
            calls = list(map(verdict.narrowing.apply, (call.data, *call.more)))
            decoded = list(map(method.decode_arguments, calls))
            if verdict.has_variable_default:  # each server would generate another value
                calls = [
                    verdict.narrowing.apply(method.encode_arguments((), it)[1]) for it in decoded
                ]
        except Mismatch as error:
            return f"a voter lacks a field of the arguments, and {error}"
        except Exception as error:  # noqa: BLE001 - `__post_init__` may raise anything
            return f"server {self._machine.name} does not accept the arguments: {error}"
        if not self._log_contract(name, agreement):
            return _BUSY
        return msgspec.structs.replace(
            call,
            data=calls[0],
            more=tuple(calls[1:]),
            fingerprints=verdict.fingerprints,
            contract=agreement.checksum,
        )

    def update_format(self, name: str) -> None:
        """Log the contract of an object without calls, if the voters' stored format is new."""
        agreement, old = self._agreement(name), self._replica.instances[name].contract
        if isinstance(agreement, str) or not all(it.contract.state for _, it in agreement.classes):
            return
        if name not in self._deleted and (old is None or old.format != agreement.contract.format):
            self._log_contract(name, agreement)

    def forget(self, name: str, *, is_deleted: bool = False) -> None:
        """Drop the cached contract, which a proposed entry may remove."""
        self._proposed.pop(name, None)
        if is_deleted and name in self._definitions:
            self._deleted.add(name)

    def obstacle(self, server: str, call: Body) -> str:
        """Return why a server cannot execute a read; "" if it can."""
        return find_obstacle(self._class(server, call.name), server, call, writes=False)

    def _class(self, server: str, name: str) -> Published | str:
        known = self._machine.servers.get(server)
        # The manifest is outdated if the server has restarted without objects.
        is_withdrawn = known is not None and not known.server.has_objects
        manifest = None if is_withdrawn else read_manifest(self._replica.store, server)
        return class_in(manifest, server, name)

    def _agreement(self, name: str) -> _Agreement | str:
        own, classes = self._raft.id, {}
        for voter in self._raft.configuration.all_voters:
            if isinstance(published := self._class(voter, name), str):
                return published
            classes[voter] = published
        if (definition := self._definitions.get(name)) is None:
            return f"server {self._machine.name} lacks {name!r} in `replicated=`"
        classes[own] = definition.published  # the manifest may be outdated
        agreement = _agree(tuple(sorted(classes.items())))
        if isinstance(agreement, str) or agreement.contract.migration is not None:
            return agreement
        if 0 < self._replica.instances[name].stored_version < definition.state.version:
            return (
                "the object needs a migration, but the voters differ in `migrate_snapshot`,"
                " `version` or their release of Shoal: finish or revert the deploy"
            )
        return agreement

    def _log_contract(self, name: str, agreement: _Agreement) -> bool:
        proposal = self._raft.term, agreement.classes
        if self._proposed.get(name) != proposal:
            is_marked = name not in self._deleted and name in self._replica.in_use
            if not (is_marked or self._propose(encode_command(Put(IN_USE + name, b"")))):
                return False
            self._deleted.discard(name)
            body = Body(name, data=agreement.data)
            if not self._propose(messages.encode(messages.CONTRACT, body)):
                return False
            self._proposed[name] = proposal
        return True

    def _awaits_activation(self, call: Body) -> bool:
        """Return whether a new object, or a single server's, is about to get a higher version."""
        replica, members = self._replica, self._raft.configuration.members
        own = self._definitions[call.name].versions[1]
        if own <= replica.version_of(call.name) or replica.control.is_held:
            return False
        if call.name in replica.in_use and len(members) > 1:
            return False
        classes = (self._class(each, call.name) for each in members if each != self._raft.id)
        signatures = (
            None if isinstance(it, str) else it.methods.get(call.method) for it in classes
        )
        common = min([own, *(1 if each is None else each.version for each in signatures)])
        return common > replica.version_of(call.name)


@lru_cache(maxsize=1024)
def _agree(classes: _Classes) -> _Agreement | str:
    for (first, one), (second, other) in combinations(classes, 2):
        if why := other.contract.format_difference(one.contract):
            return (
                f"server {server_name(second)} has another stored format than server"
                f" {server_name(first)} ({why}): finish or revert the deploy"
            )
    contract = merge([each.contract for _, each in classes])
    data = msgspec.msgpack.encode(contract)
    return _Agreement(classes, contract, data, checksum(data))


@lru_cache(maxsize=1024)
def _judge(
    classes: _Classes, method: str, parameters: tuple[str, ...], active: int
) -> _Verdict | str:
    for server, each in classes:
        if obstacle := find_obstacle(each, server, Body("", method, parameters), writes=True):
            return obstacle
    for (first, one), (second, other) in combinations(classes, 2):
        if why := other.contract.call_difference(one.contract, method, parameters, active):
            return (
                f"server {server_name(second)} has other code for the method than server"
                f" {server_name(first)} ({why}): finish or revert the deploy"
            )
    agreement = _agree(classes)
    assert not isinstance(agreement, str)
    contract = agreement.contract
    narrowing = Narrowing((it.contract for _, it in classes), contract, method, parameters)
    schemas = (contract.commands[method].parameters or {}).values()
    is_variable = any(map(has_variable_default, schemas))
    return _Verdict(narrowing, contract.fingerprints[method], is_variable)
