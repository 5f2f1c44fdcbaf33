"""Checks `concurrent_snapshots`: commands must not change a snapshot that is being read."""

from __future__ import annotations

from typing import Any

from raft.statemachine.applying.chunks import SnapshotCancelled
from raft.statemachine.outputs import TakeSnapshot
from raft.testing.answers import ask_for_digest
from raft.testing.observer import Observer


class View:
    """An extra snapshot: its first chunk is read before a task, and the others after it."""

    def __init__(self, observer: Observer) -> None:
        applier = observer.applier
        self._observer, self._index, self._control = observer, applier.index, applier.control
        self._expected = observer.snapshot()
        snapshot = applier.open_snapshot(TakeSnapshot(applier.index))
        assert snapshot is not None
        snapshot.read()  # the header
        self._snapshot = snapshot

    def close(self) -> None:
        self._snapshot.close()

    def problem(self) -> str:
        """Read the remaining chunks, and describe how the task changed them; "" if it did not."""
        try:
            late = b"".join(iter(self._snapshot.read, None))
        except SnapshotCancelled:  # by a restore
            return ""
        except Exception as error:  # noqa: BLE001
            effect = f"raised {error!r} because of"
        else:
            if late == self._expected or not self._restores_another_state(late):
                return ""
            effect = "was changed by"
        return (
            f"{self._observer.name}'s snapshot at index {self._index} {effect} later commands. With"
            " `concurrent_snapshots`, `snapshot_chunks` must take an immutable view of the state,"
            " such as a deep copy, before it yields its first chunk"
        )

    def _restores_another_state(self, late: bytes) -> bool:
        """Equal states may have different snapshots, so compare what these restore."""
        observer = self._observer
        current = observer.snapshot()
        before = self._state_of(self._expected)
        try:
            found = self._state_of(late)
        except Exception:  # noqa: BLE001
            return True
        after = self._state_of(self._expected)
        observer.replace_state(current)
        if observer.has_digest:
            return bool(before == after != found)
        # Snapshots may differ in their order, or each may have a timestamp.
        is_changed = before == after and sorted(before) != sorted(found)
        if before != found and not is_changed:
            ask_for_digest()
        return is_changed

    def _state_of(self, snapshot: bytes) -> Any:
        observer, control = self._observer, self._control
        observer.applier._restore_application(iter([snapshot]), control)  # noqa: SLF001
        return observer.digest(control) if observer.has_digest else observer.snapshot(control)
