"""Observes the application inside a `raft.statemachine` server, and compares it with the others."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Any, TypeVar
from warnings import warn

from raft.statemachine.applying.applier import Applier
from raft.statemachine.outputs import Apply, Query, Restore, Task
from raft.statemachine.replicated.control import UNDECLARED, Control
from raft.testing.answers import Answers, Release, ask_for_digest, digest_of
from raft.testing.invariants import InvariantBroken

T = TypeVar("T")


def find_part(machine: object, kind: type[T]) -> T | None:
    """Return the `kind` that a user's server is, or holds at most two attributes deep."""
    level = [machine]
    for _ in range(3):
        for part in level:
            if isinstance(part, kind):
                return part
        level = [value for part in level for value in _parts(part)]
    return None


def _parts(holder: object) -> Iterator[object]:
    if hasattr(holder, "poll"):  # excludes applications
        slots = [name for base in type(holder).__mro__ for name in vars(base).get("__slots__", ())]
        for name in (*getattr(holder, "__dict__", ()), *slots):
            yield getattr(holder, name, None)


class Observer:
    """Reports one process's results and digests, whichever driver runs its `Applier`.

    Args:
        name: The server's name.
        applier: The server's applier.
        answers: Returns the record that the replicas share; None if this one is not compared.
        upgraded: Whether the process runs the new release.
    """

    def __init__(
        self,
        name: str,
        applier: Applier,
        answers: Callable[[], Answers | None],
        *,
        upgraded: bool = False,
    ) -> None:
        self.name, self.applier, self._answers = name, applier, answers
        versions = getattr(applier.application, "supported_versions", None) or UNDECLARED
        self._release = Release(upgraded, versions[1])
        self._restore = f"restored a checkpoint at index {applier.index}" if applier.index else ""
        self._failure: InvariantBroken | None = None
        # The driver may hold references to the applier, so it cannot be replaced by a wrapper.
        applier.__class__ = _observed(type(applier), self)

    def answers(self) -> Answers | None:
        """Return the shared record, if this replica's state must equal the others' by now.

        Before the first command, a replica may still adopt the leader's initial data.
        """
        answers, applier = self._answers(), self.applier
        if answers is None or applier.halted is not None or applier.index < answers.first_command:
            return None
        answers.restores[self.name] = self._restore
        answers.releases[self.name] = self._release
        return answers

    def fail(self, difference: str) -> None:
        """Raise the first difference, again if the driver has caught it."""
        __tracebackhide__ = True
        if difference and self._failure is None:
            self._failure = InvariantBroken("state-machine-safety", difference)
        if self._failure is not None:
            raise self._failure

    def running(self, task: Task) -> AbstractContextManager[None]:  # noqa: ARG002
        """Return the context in which the applier runs a task."""
        return nullcontext()

    def executing(self, index: int) -> None:
        if answers := self._answers():
            answers.first_command = min(answers.first_command, index)

    def applied(self, index: int, result: object) -> None:
        if answers := self.answers():
            self.fail(answers.differ(self.name, index, result))
            self.compare()

    def ran(self, task: Task, result: object, before: int) -> None:
        """Check the state after a task, which began at the applied index `before`."""
        # Other exceptions, such as `KeyError`, are a usual way to refuse a query.
        is_mistake = isinstance(result, AttributeError | NameError | TypeError)
        if is_mistake and isinstance(task, Query) and self._answers():
            warn(f"the application's query raised {result!r}", stacklevel=1)
        if isinstance(task, Restore) and self.applier.index > before:
            self._restore = f"restored a snapshot at index {self.applier.index}"
        if isinstance(task, Apply | Restore):
            self.compare()
        else:
            self.compare("after a query, " if isinstance(task, Query) else "after a snapshot, ")

    def compare(self, when: str = "") -> None:
        if answers := self.answers():
            index = self.applier.index
            values = {"digest": self.digest(self.applier.control)} if self.has_digest else {}
            values["next deadline"] = self.applier._next_deadline()  # noqa: SLF001
            for what, value in values.items():
                found = answers.state_differs(self.name, index, value, what)
                self.fail(found and when + found)

    def digest(self, control: Control) -> object:
        if self.applier.digested:
            return self.applier._call("state_digest", control)  # noqa: SLF001
        return digest_of(self.applier.application)

    @property
    def has_digest(self) -> bool:
        return bool(self.applier.digested) or self.applier.digest is not None

    def snapshot(self, control: Control | None = None) -> bytes:
        """Return the application's own part of a snapshot, by default at the version in force."""
        applier = self.applier
        return b"".join(applier._application_chunks(control or applier.control))  # noqa: SLF001

    def replace_state(self, snapshot: bytes) -> None:
        """Restore a `snapshot` of the applied index, and save a checkpoint as after any restore."""
        applier = self.applier
        applier._restore_application(iter([snapshot]), applier.control)  # noqa: SLF001
        self._restore = f"restored a snapshot at index {applier.index}"
        if applier._checkpoints is not None:  # noqa: SLF001
            applier._checkpoints._room = 0  # noqa: SLF001
        applier._advance(applier.index)  # noqa: SLF001

    def chunks(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """Return what the application restores."""
        return chunks

    def committing(self) -> None:
        """Called when the application has changed its state, but has not saved the checkpoint."""

    def finish(self) -> None:
        self.fail("")
        self.compare()


def check_final_states(observers: Iterable[Observer]) -> None:
    """Compare the replicas' digests, or warn if they have none and their snapshots differ."""
    snapshots: dict[int, set[bytes]] = {}
    for observer in observers:
        observer.finish()
        if observer.answers() and not observer.has_digest:
            snapshots.setdefault(observer.applier.index, set()).add(observer.snapshot())
    if any(len(found) > 1 for found in snapshots.values()):
        ask_for_digest()


def _observed(base: Any, observer: Observer) -> Any:
    class Observed(base):  # type: ignore[misc]
        __slots__ = ()

        def apply(self, index: int, entry: bytes) -> Any:
            result = super().apply(index, entry)
            observer.applied(index, result)
            return result

        def run(self, task: Task) -> Any:
            before = self.index
            with observer.running(task):
                result = super().run(task)
            observer.ran(task, result, before)
            return result

        def _execute(self, index: int, command: bytes) -> Any:
            observer.executing(index)
            return super()._execute(index, command)

        def _restore_application(self, chunks: Iterator[bytes], *others: Any) -> None:
            super()._restore_application(observer.chunks(chunks), *others)

        def _advance(self, index: int) -> None:
            observer.committing()
            super()._advance(index)

    return Observed
