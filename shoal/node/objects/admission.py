"""Decides on the leader whether a call is logged: only if every voter has the same code for it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from shoal.node.cluster.machine import NodeMachine
from shoal.node.cluster.server_tag import name_in
from shoal.node.objects.definition import Method, ServerDefinition
from shoal.node.objects.manifests import Manifest, find_obstacle, read_manifest, signature_in
from shoal.node.objects.messages import Body
from shoal.node.objects.replica import ObjectReplica

_VERDICTS_MAX: Final = 1024


class Admission:
    """Checks calls against the servers' manifests."""

    def __init__(
        self,
        machine: NodeMachine,
        replica: ObjectReplica,
        definitions: Mapping[str, ServerDefinition],
    ) -> None:
        assert machine.store is not None
        self._machine, self._raft, self._replica = machine, machine.store.raft, replica
        self._definitions = definitions
        # Valid for one store revision and one set of servers.
        self._verdicts: dict[tuple[str, str, tuple[str, ...]], str | dict[int, str]] = {}
        self._verdicts_for: object = None

    def admit(self, call: Body) -> Body | str:
        """Return the call with the voters' fingerprints, or the reason to reject it."""
        epoch = self._replica.store.revision, self._raft.configuration, self._machine.servers
        if self._verdicts_for != epoch or len(self._verdicts) > _VERDICTS_MAX:
            self._verdicts_for, self._verdicts = epoch, {}
        key = call.name, call.method, call.parameters
        if key not in self._verdicts:
            self._verdicts[key] = self._compare_voters(call)
        if isinstance(verdict := self._verdicts[key], str):
            return verdict
        if self._awaits_activation(call):
            return "the class's version is not active yet"
        method = self._definitions[call.name].methods[call.method]
        try:
            for data in (call.data, *call.more):
                method.decode_arguments(data)
        except Exception as error:  # noqa: BLE001 - `__post_init__` may raise anything
            return f"server {self._machine.name} does not accept the arguments: {error}"
        return msgspec.structs.replace(call, fingerprints=verdict)

    def obstacle(self, server: str, call: Body, *, writes: bool) -> str:
        """Return why a server cannot execute a call; "" if it can."""
        return find_obstacle(self._manifest(server), server, call, writes=writes)

    def _manifest(self, server: str) -> Manifest | None:
        known = self._machine.servers.get(server)
        # The manifest is outdated if the server has restarted without objects, or as version 0.1.
        is_withdrawn = known is not None and not known.server.has_objects
        return None if is_withdrawn else read_manifest(self._replica.store, server)

    def _own(self, call: Body) -> Method | None:
        definition = self._definitions.get(call.name)
        return None if definition is None else definition.methods.get(call.method)

    def _compare_voters(self, call: Body) -> str | dict[int, str]:
        voters = self._raft.configuration.all_voters
        for voter in voters:
            if obstacle := self.obstacle(voter, call, writes=True):
                return obstacle
        if (method := self._own(call)) is None or not method.writes:  # the manifest is outdated
            return f"server {self._machine.name} lacks the method"
        signatures = [(self._raft.id, method.signature)]
        for voter in voters:
            signature = signature_in(self._manifest(voter), call)
            if signature is None or not signature.fingerprint:
                continue
            code = signature.fingerprints
            for owner, first in signatures:
                if first.conflicts(code) or signature.conflicts(first.fingerprints):
                    other = "it has published" if owner == voter else f"server {name_in(owner)}"
                    return f"server {name_in(voter)} has other code for the method than {other}"
            signatures.append((voter, signature))
        return {key: each for _, it in signatures[::-1] for key, each in it.fingerprints.items()}

    def _awaits_activation(self, call: Body) -> bool:
        """Return whether a new object, or a single server's, is about to get a higher version."""
        replica, members = self._replica, self._raft.configuration.members
        if (call.name in replica.in_use and len(members) > 1) or replica.control.is_held:
            return False
        signatures = (signature_in(self._manifest(member), call) for member in members)
        common = min(1 if each is None else each.version for each in signatures)
        return min(common, self._definitions[call.name].versions[1]) > replica.version_of(call.name)
