"""The services and checks that are registered at this agent.

The agent is the source of truth for these records, and the module `sync` writes the records to the
catalog. `LocalState.runners` runs the health checks, and passes each check's result to
`LocalState.update_check`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol, TypeAlias

from attrs import define, field

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.definitions import Definition, kind_of

#: The ID prefix of the check that maintenance mode adds to a service, and the ID of the check that
#: maintenance mode adds to the node.
SERVICE_MAINTENANCE: Final = "_service_maintenance:"
NODE_MAINTENANCE: Final = "_node_maintenance"

CRITICAL: Final = "critical"

#: Identifies a local service or check: ("Service", id) or ("Check", id).
Key: TypeAlias = tuple[str, str]


@define
class LocalService:
    """A service that is registered at this agent.

    Attributes:
        record: The record that the agent writes to the catalog.
        token: The secret of the ACL token with which the agent registers the service in the
            catalog. If "", the agent tries its `agent` token first, and then its `default` token.
        is_from_file: Whether a configuration file defines the service.
    """

    record: Definition
    token: str = ""
    is_from_file: bool = False


@define
class LocalCheck:
    """A check that is registered at this agent.

    Attributes:
        record: The record that the agent writes to the catalog.
        definition: How to run the check; empty for a maintenance check.
        token: The secret of the ACL token with which the agent registers the check in the catalog.
            If "", the agent tries its `agent` token first, and then its `default` token.
        is_from_file: Whether a configuration file defines the check.
    """

    record: Definition
    definition: Definition = field(factory=dict)
    token: str = ""
    is_from_file: bool = False

    @property
    def id(self) -> str:
        """The check's id."""
        return str(self.record["CheckID"])


def check_ids(service_id: str, checks: Sequence[Definition]) -> list[str]:
    """Return the ID of each of a service's checks, generating an ID if `CheckID` is not set.

    >>> check_ids("web", [{}]), check_ids("web", [{"CheckID": "own"}, {}])
    (['service:web'], ['own', 'service:web:2'])
    """
    ending = ":{}" if len(checks) > 1 else ""
    return [
        definition.get("CheckID") or f"service:{service_id}{ending.format(place)}"
        for place, definition in enumerate(checks, 1)
    ]


class Runners(Protocol):
    """The interface through which `LocalState` starts and stops health checks."""

    def start(self, check: LocalCheck) -> None:
        """Start a health check, replacing any running check with the same ID."""

    def stop(self, check_id: str) -> None:
        """Stop a check; an unknown ID is ignored."""


class PersistedState(Protocol):
    """The interface through which `LocalState` saves data that must survive a restart.

    The saved data consists of the services and checks that were registered over HTTP, and the
    results of TTL checks.
    """

    def save(self, service: LocalService | None, checks: Sequence[LocalCheck]) -> None:
        """Save a service and its checks to disk, or only the checks if `service` is None.

        Raises:
            ConsulError: The disk write failed; nothing has changed.
        """

    def save_result(self, check: LocalCheck) -> None:
        """Save a TTL check's status and output to disk; do not raise if the write fails."""

    def delete_service(self, id_: str) -> None:
        """Delete a saved service; an unknown ID is ignored."""

    def delete_check(self, check_id: str) -> None:
        """Delete a saved check; an unknown ID is ignored."""


class LocalState:
    """The services and checks of one agent.

    Args:
        node: The name of the agent's node.
        on_change: A function to call after each change that must be written to the catalog.

    Attributes:
        node: The name of the agent's node.
        services: The services by ID.
        checks: The checks by ID.
        runners: The object that runs the checks; None if the checks are not run.
        persisted: The object that saves registrations to disk (see `PersistedState`); None if
            nothing is saved.
        keeps_output: Whether the output of checks is stored; if false, the output is replaced by
            "".
        changed: The services and checks whose catalog entries may be out of date, for example after
            a change or a removal. The dictionary is used as an ordered set. `Sync` updates these
            entries.
    """

    def __init__(self, node: str, on_change: Callable[[], None]) -> None:
        self.node = node
        self._on_change = on_change
        self.services: dict[str, LocalService] = {}
        self.checks: dict[str, LocalCheck] = {}
        self.runners: Runners | None = None
        self.persisted: PersistedState | None = None
        self.keeps_output = True
        self.changed: dict[Key, None] = {}
        # Check IDs by service ID. Node-level checks are under "".
        self._ids: dict[str, dict[str, None]] = {}

    # --- services

    def add_service(
        self,
        record: Definition,
        checks: list[Definition],
        token: str = "",
        *,
        replaces_checks: bool = False,
        is_from_file: bool = False,
    ) -> set[str]:
        """Register a service and its checks.

        If `replaces_checks` is true, also remove the service's existing checks that are not in
        `checks`.

        Returns:
            The ids of `checks`.

        Raises:
            ConsulError: The service cannot be saved; nothing has changed.
        """
        id_ = record["ID"]
        service = LocalService(record, token, is_from_file)
        made = []
        for check_id, definition in zip(check_ids(id_, checks), checks, strict=True):
            name = definition.get("Name") or f"Service '{record['Service']}' check"
            check = self._make(check_id, name, definition, service)
            made.append(LocalCheck(check, definition, token, is_from_file))
        if self.persisted is not None:
            if is_from_file:
                self.persisted.delete_service(id_)
            else:
                self.persisted.save(service, made)
        self.services[id_] = service
        self.changed["Service", id_] = None
        for each in made:
            self._add(each)
        kept = {each.id for each in made}
        if replaces_checks:
            self._remove_checks(each.id for each in self.checks_of(id_) if each.id not in kept)
        self._on_change()
        return kept

    def remove_service(self, id_: str) -> None:
        """Deregister a service with its checks.

        Raises:
            ConsulError: The service is unknown.
        """
        if self.services.pop(id_, None) is None:
            raise ConsulError(404, f"Unknown service ID {id_!r}")
        if self.persisted is not None:
            self.persisted.delete_service(id_)
        self.changed["Service", id_] = None
        self._remove_checks(each.id for each in self.checks_of(id_))
        self._on_change()

    # --- checks

    def checks_of(self, service_id: str) -> list[LocalCheck]:
        """Return the checks of a service, or the node-level checks if the service ID is ""."""
        return [self.checks[id_] for id_ in self._ids.get(service_id, ())]

    def add_check(
        self, definition: Definition, token: str = "", *, is_from_file: bool = False
    ) -> None:
        """Register one health check, for the node or for an already registered service.

        Raises:
            ConsulError: The check's service is unknown, or the check cannot be saved. The
                registered checks are then unchanged.
        """
        service_id = definition.get("ServiceID", "")
        if service_id and service_id not in self.services:
            raise ConsulError(500, f'ServiceID "{service_id}" does not exist')
        check_id = definition.get("CheckID") or definition["Name"]
        service = self.services.get(service_id)
        record = self._make(check_id, definition["Name"], definition, service)
        self._register(LocalCheck(record, definition, token, is_from_file))

    def resume(self, check: LocalCheck) -> None:
        """Register a check that was loaded from disk, without resetting its status and output."""
        self._add(check)
        self._on_change()

    def remove_check(self, check_id: str) -> None:
        """Deregister a check; an unknown ID is ignored."""
        self._remove_checks([check_id] if check_id in self.checks else [])
        self._on_change()

    def update_check(self, check_id: str, status: str, output: str) -> None:
        """Set the result of a check; an unknown ID is ignored."""
        output = output if self.keeps_output else ""
        check = self.checks.get(check_id)
        if check is not None and (check.record["Status"], check.record["Output"]) != (
            status,
            output,
        ):
            check.record = check.record | {"Status": status, "Output": output}
            self.changed["Check", check_id] = None
            self._on_change()
        if check is not None and check.record["Type"] == "ttl" and self.persisted is not None:
            self.persisted.save_result(check)  # the expiry time has also changed

    def maintain(self, service_id: str, reason: str, token: str = "", *, enabled: bool) -> None:
        """Enable or disable maintenance mode for a service, or for the node if `service_id` is "".

        `token` is the secret of an ACL token. The agent uses that token to register the
        maintenance check in the catalog.
        """
        what = "service" if service_id else "node"
        check_id = SERVICE_MAINTENANCE + service_id if service_id else NODE_MAINTENANCE
        if not enabled:
            self.remove_check(check_id)
        elif check_id not in self.checks:
            default = f"Maintenance mode is enabled for this {what}, but no reason was provided."
            notes = reason or f"{default} This is a default message."
            name = f"{what.capitalize()} Maintenance Mode"
            service = self.services.get(service_id)
            record = self._make(check_id, name, {"Notes": notes}, service)
            self._register(LocalCheck(record | {"Type": "maintenance"}, token=token))

    # --- internals

    def _make(
        self, check_id: str, name: str, definition: Definition, service: LocalService | None
    ) -> Definition:
        """Build a health check's catalog record.

        If a check with this ID is already registered, the status and output are copied from the
        registered check.
        """
        known = self.checks.get(check_id)
        return {
            "Node": self.node,
            "CheckID": check_id,
            "Name": name,
            "Status": known.record["Status"] if known else definition.get("Status") or CRITICAL,
            "Notes": definition.get("Notes", ""),
            "Output": known.record["Output"] if known else "",
            "ServiceID": "" if service is None else service.record["ID"],
            "ServiceName": "" if service is None else service.record["Service"],
            "ServiceTags": [] if service is None else service.record["Tags"],
            "Type": kind_of(definition),
            "ExposedPort": 0,
            "Definition": {},
        }

    def _register(self, check: LocalCheck) -> None:
        """Add a check, first saving it to disk unless a configuration file defines the check."""
        if self.persisted is not None and not check.is_from_file:
            self.persisted.save(None, [check])
        self._add(check)
        self._on_change()

    def _add(self, check: LocalCheck) -> None:
        if (before := self.checks.get(check.id)) is not None:
            self._unlink(before)
        self.checks[check.id] = check
        self._ids.setdefault(check.record["ServiceID"], {})[check.id] = None
        self.changed["Check", check.id] = None
        if self.persisted is not None and check.is_from_file:
            if check.record["Type"] == "ttl":
                self.persisted.save_result(check)
            else:
                self.persisted.delete_check(check.id)
        if self.runners is not None and check.definition:
            self.runners.start(check)

    def _remove_checks(self, ids: Iterable[str]) -> None:
        for check_id in [*ids]:
            self._unlink(self.checks.pop(check_id))
            self.changed["Check", check_id] = None
            if self.runners is not None:
                self.runners.stop(check_id)
            if self.persisted is not None:
                self.persisted.delete_check(check_id)

    def _unlink(self, check: LocalCheck) -> None:
        """Remove a check's ID from `_ids`, which lists each service's checks."""
        service_id = check.record["ServiceID"]
        ids = self._ids[service_id]
        del ids[check.id]
        if not ids:
            del self._ids[service_id]
