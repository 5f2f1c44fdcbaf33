"""Why a server does not serve, save or agree on a replicated object."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from shoal.metrics import Family, gauge
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.replica import control_name
from shoal.runtime.node.objects.scheduler import Scheduler

LOGGER = logging.getLogger("shoal.node")

_UNSAVED: Final = (
    "Snapshots contain its commands instead. Remove the value with a command, or deploy a fix and"
    " call `accept_replay()`"
)
_DIVERGED: Final = (
    "a command is not deterministic, a read changes the object, or a deploy changed a helper"
    " without raising `version`"
)


class Health:
    """The methods that take an object's name return a reason, or "" if there is none.

    Args:
        on_defect: Reports a defect in a class.

    Attributes:
        stuck: The blocked objects that no peer has been able to help.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        definitions: Mapping[str, ServerDefinition],
        on_defect: Callable[[str], None],
    ) -> None:
        self._scheduler, self._replica, self._raft = scheduler, scheduler.replica, scheduler.raft
        self._definitions, self._on_defect = definitions, on_defect
        self.stuck: set[str] = set()
        self._reported: dict[tuple[str, str], object] = {}

    def _names(self) -> list[str]:
        return [*self._definitions, *sorted(self._replica.in_use.difference(self._definitions))]

    def blockage(self, name: str) -> str:
        if (definition := self._definitions.get(name)) is None:
            return f"{name!r} is not in `replicated=`: add it, or call its `delete()`"
        version, (lowest, highest) = self._replica.version_of(name), definition.versions
        if not lowest <= version <= highest:
            return (
                f"version {version} is active, but the class supports {lowest} to {highest}: "
                + ("finish the deploy" if version < lowest else "deploy the newer class")
            )
        return self._replica.instances[name].problem

    def lasting_blockage(self, name: str) -> str:
        """Like `blockage`, unless that is expected to end at once."""
        definition, version = self._definitions.get(name), self._replica.version_of(name)
        is_lasting = (
            definition is None
            or name in self.stuck
            or not definition.versions[0] <= version <= definition.versions[1]
        )
        return self._fault(name) if is_lasting else ""

    def _fault(self, name: str) -> str:
        """Like `blockage`, but ignore a new object's wait for its first version."""
        definition, replica = self._definitions.get(name), self._replica
        is_early = definition is not None and replica.version_of(name) < definition.versions[0]
        if is_early and name not in replica.in_use:
            return replica.instances[name].problem
        return self.blockage(name)

    def overdue(self, name: str) -> str:
        instance, timeout = self._replica.instances.get(name), self._scheduler.client.timeout
        run = None if instance is None else instance.running
        if run is None or run.seconds < timeout:
            return ""
        return f"{run.title} has not returned within {timeout:g} s"

    def diverged(self, name: str) -> Mapping[str, int]:
        """Return the servers whose copy differs from the majority's."""
        return self._replica.control.diverged.get(control_name(name), {})

    def divergence(self, name: str) -> str:
        index = self.diverged(name).get(self._raft.id)
        return f"its copy differs from the majority's at log index {index}" if index else ""

    def _differs_at(self, name: str) -> int:
        disputed = self._replica.control.disputed.get(control_name(name), 0)
        return self.diverged(name).get(self._raft.id, disputed)

    def _unserved(self, name: str) -> str:
        why = self._fault(name) or self.divergence(name)
        return why and f"cannot serve the object {name!r}: {why}"

    def _trouble(self, name: str) -> str:
        if why := self.overdue(name):
            return f"the object {name!r} is stuck: {why}"
        if unserved := self._unserved(name):
            return unserved
        if index := self._differs_at(name):
            return f"the copies of the object {name!r} differ at log index {index}"
        why = self._replica.instances[name].snapshot_problem
        return why and f"cannot save the object {name!r}: {why}"

    @property
    def problem(self) -> str:
        """Why this server does not serve one of the objects in its `replicated=`, or ""."""
        return next(filter(None, map(self._unserved, self._definitions)), "")

    @property
    def summary(self) -> str:
        """The first problem with any object, or ""."""
        first, *more = list(filter(None, map(self._trouble, self._names()))) or [""]
        return f"{first} (and {len(more)} more objects; see the log)" if more else first

    def metrics(self) -> Iterator[Family]:
        if not (names := self._names()):
            return
        replica = self._replica
        yield gauge("shoal_objects", "Replicated objects that hold data.", len(replica.in_use))
        yield gauge(
            "shoal_objects_bytes", "Encoded size of the replicated objects.", replica.objects_size
        )
        yield gauge(
            "shoal_objects_diverged",
            "Replicated objects that differ from the majority's copy, or have no majority.",
            sum(bool(self._differs_at(name)) for name in names),
        )
        yield gauge(
            "shoal_objects_blocked",
            "Replicated objects that this server cannot execute or save, or that are stuck.",
            sum(
                bool(self._fault(it) or self.overdue(it) or replica.instances[it].snapshot_problem)
                for it in names
            ),
        )

    def report(self) -> None:
        """Log each new problem once."""
        before, self._reported = self._reported, {}

        def is_new(topic: str, value: object) -> bool:
            if value:
                self._reported[name, topic] = value
            return bool(value) and value != before.get((name, topic))

        for name in self._names():
            instance = self._replica.instances[name]
            subject = f"{self._scheduler.machine.name}: the replicated object {name!r}"
            if is_new("blocked", why := self.lasting_blockage(name)):
                LOGGER.error("%s cannot run on this server: %s", subject, why)
            if is_new("overdue", why := self.overdue(name)):
                LOGGER.error("%s is stuck: %s", subject, why)
            if is_new("python", instance.other_pythons):
                text = "%s executes calls that were logged under Python %s; their effect may differ"
                LOGGER.warning(text, subject, " and ".join(sorted(instance.other_pythons)))
            if is_new("snapshot", why := instance.snapshot_problem):
                self._on_defect(f"{subject} cannot be saved: {why}. {_UNSAVED}")
            if is_new("diverged", index := self._differs_at(name)):
                self._on_defect(f"{subject} has diverged at log index {index}: {_DIVERGED}")
