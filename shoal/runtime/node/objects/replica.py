"""A replica that contains the key-value store and also the replicated objects.

Other threads execute the objects' log entries. Like a key-value
command, an object's command also goes to the Raft session table and to the key-value store. The
store rejects the command as unknown. Stored logs depend on that rejection, because it is part of
the store's and the session table's state.

A snapshot without objects is a plain `Replica` snapshot. Otherwise it has this format:

    version (1 byte with the value 1), number of objects (8 bytes)
    for each object: its name, its header and its state, each preceded by its size (8 bytes)
    a plain snapshot
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, TypeAlias

import msgspec
from attrs import evolve

from kvstore.codec.codec import encode_command, encode_result, read_command
from kvstore.commands import Delete
from kvstore.config import TIME_MAX
from kvstore.store import Store
from raft.sessions import Execute, Outcome
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.instance import (
    CHECK,
    EMPTY,
    CommandId,
    Entry,
    Header,
    Instance,
    Saved,
)
from shoal.runtime.node.objects.journal import Journal
from shoal.runtime.node.objects.manifests import (
    IN_USE,
    MANIFESTS,
    Published,
    keys_under,
    read_manifest,
)
from shoal.runtime.node.state.replica import CannotRestore, CannotSnapshot, Replica

_VERSION: Final = b"\x01"
_WORD: Final = 8
_PIECE_BYTES: Final = 1 << 20
_UNKNOWN: Final = read_command(messages.COMMAND)[0]
_REJECTION: Final = encode_result(Store().apply(_UNKNOWN).result)
_INTERNAL_KINDS: Final = (messages.CHECK, messages.CONTRACT, messages.RESOLVE)

#: From store version 3 on, the session's response to a call that was logged as a command. It
#: outlives the object, so that a retry after a deletion is not executed again.
LOGGED: Final = messages.RETURNED

#: A snapshot is due when the total size of the objects' log entries since the last snapshot exceeds
#: both this many bytes and the size of the objects' state in that snapshot.
GROWTH_BYTES: Final = 64 << 20

#: When the cost of a snapshot is estimated, this many bytes of object state cost as much as one
#: key.
_BYTES_PER_KEY: Final = 200

Task: TypeAlias = Callable[[], object]

_CONTROL_PREFIX: Final = "object:"


def control_name(name: str) -> str:
    """Return the name of an object's version and digest in `raft.statemachine`."""
    return _CONTROL_PREFIX + name


class ObjectReplica(Replica):
    """One server's replica of the key-value store and of all replicated objects.

    Attributes:
        instances: This server's copy of each object. Once `tasks` is set, only scheduled tasks may
            call a copy's methods.
        tasks: The tasks that wait to be passed to each copy's thread. It is None during startup
            and recovery, when `schedule` runs them at once.
        wants_snapshot: Whether a snapshot is due regardless of the log's size.
        in_use: The names of the objects that have received at least one command.
        on_digest: Called on an object's thread with its name, the index of a check, and the label
            and digest.
        on_replaced: Called with the copy of a deleted object.
    """

    def __init__(self) -> None:
        super().__init__()
        self.instances: dict[str, Instance] = {}
        self.journals: dict[str, Journal] = {}
        self.tasks: dict[Instance, list[Task]] | None = None
        self.in_use: set[str] = set()
        self.on_digest: Callable[[str, int, str, bytes], None] = lambda *_: None
        self.on_replaced: Callable[[Instance], None] = lambda _: None
        self.wants_snapshot = False
        self._growth = self._size = 0

    def instance(self, name: str) -> Instance:
        """Return the copy of an object; create an empty one if there is none."""
        if name not in self.instances:
            self.instances[name], self.journals[name] = Instance(name), Journal(EMPTY, 0)
        return self.instances[name]

    def define(self, name: str, definition: ServerDefinition) -> None:
        """Give an object its class, before anything else is scheduled for it."""
        instance = self.instance(name)
        instance.define(definition)
        self.schedule(instance, instance.load)
        if definition.versions != (1, 1):
            self.supported[control_name(name)] = definition.versions

    def schedule(self, instance: Instance, task: Task) -> None:
        if self.tasks is None:
            task()
        else:
            self.tasks.setdefault(instance, []).append(task)

    @property
    def objects_size(self) -> int:
        """The estimated size of all objects in bytes: their last encoding, and the calls since."""
        return sum(journal.size for journal in self.journals.values())

    def version_of(self, name: str) -> int:
        """Return the version of the object `name` that is in force."""
        return self.control.version(control_name(name))

    def begin(self, index: int, entry: bytes) -> Outcome | bytes:
        """Also queue an object's entry for its thread, unless the entry is a retry."""
        outcome = Replica.begin(self, index, entry)
        if type(outcome) is Execute:
            if outcome.payload.startswith(messages.COMMAND):
                self._dispatch(Entry(index, (outcome.session, outcome.serial), outcome.payload))
        elif type(outcome) is bytes and outcome.startswith(_INTERNAL_KINDS):
            self._dispatch(Entry(index, (0, 0), outcome))
        return outcome

    def _dispatch(self, entry: Entry) -> None:
        body = messages.decode(entry.payload)
        if body is None:
            return
        name = body.name
        if name not in self.in_use:
            if entry.payload.startswith(messages.RESOLVE):  # the object has been deleted
                return
            self.wants_snapshot |= not self.in_use  # which prevents a downgrade to version 0.1
            self.in_use.add(name)
            self.digested.add(control_name(name))
            self._has_news = True
        self._growth += len(entry.payload)
        instance, version = self.instance(name), self.version_of(name)
        self.journals[name].append(entry, version)
        self.schedule(instance, partial(instance.apply, entry, body, version))

    def _drop(self, name: str) -> None:
        """Replace a copy with an empty one, without waiting for its thread."""
        self.in_use.discard(name)
        self.digested.discard(control_name(name))
        self._has_news = True
        self.journals.pop(name, None)
        old = self.instances.pop(name, None)
        if old is not None and old.definition is not None:
            self.define(name, old.definition)
            self.on_replaced(old)

    def _delete(self, name: str) -> None:
        self._drop(name)
        self.wants_snapshot, control = True, self.control
        records = {
            field: {
                key: it for key, it in getattr(control, field).items() if key != control_name(name)
            }
            for field in ("active", "diverged", "disputed", "checks")
        }
        self.adopt(evolve(control, **records))  # type: ignore[arg-type]

    def start_digest(self, name: str, index: int) -> bytes | None:
        if not name.startswith(_CONTROL_PREFIX):
            return super().start_digest(name, index)
        name = name.removeprefix(_CONTROL_PREFIX)
        instance = self.instance(name)
        self.journals[name].append(Entry(index, (0, 0), CHECK), 1)
        self.schedule(instance, partial(self._digest, name, instance, index))
        return None

    def _digest(self, name: str, instance: Instance, index: int) -> None:
        if (digest := instance.digest(index)) is not None:
            self.on_digest(name, index, *digest)

    def _apply_write(self, index: int, data: bytes, milliseconds: int | None) -> bytes:
        """Also delete objects. For the store, an object's command is an unknown one."""
        if milliseconds is None or not data.startswith(messages.PREFIX):
            return super()._apply_write(index, data, milliseconds)
        if data.startswith(messages.COMMAND):
            store, now = self.store, milliseconds if milliseconds <= TIME_MAX else None
            store.apply(_UNKNOWN, index=max(index, store.applied_index + 1), now=now)
            return LOGGED if self.rules.deletes_objects else _REJECTION
        is_deletion = data.startswith(messages.DELETE) and self.rules.deletes_objects
        if not is_deletion or (body := messages.decode(data)) is None:
            return super()._apply_write(index, data, milliseconds)
        self._delete(body.name)
        super()._apply_write(index, encode_command(Delete(IN_USE + body.name)), milliseconds)
        return messages.RETURNED

    def may_vote(self, server: str, *, replaces: bool) -> bool:  # noqa: ARG002
        """Return whether `server` can run every object in use that any other server can.

        A voter that cannot run an object would pause its commands.
        """
        store = self.store
        names = keys_under(store, IN_USE)
        if names and read_manifest(store, server) is None:
            return False
        servers = keys_under(store, MANIFESTS)
        return all(
            self._can_run(server, name) or not any(self._can_run(other, name) for other in servers)
            for name in names
        )

    def _can_run(self, server: str, name: str) -> bool:
        """Compare the versions here, because a learner reports an outdated class only later."""
        published = (read_manifest(self.store, server) or {}).get(name)
        if not isinstance(published, Published):
            return False
        stored = self.instances[name].stored_version if name in self.instances else 0
        is_outdated = 0 < published.contract.snapshot_version < stored  # Shoal 0.4 publishes 0
        return not is_outdated and self.control.supports(server, control_name(name))

    # --- snapshots

    @property
    def has_grown(self) -> bool:
        """Whether a snapshot is due, even if few entries have been applied since the last one."""
        return self.wants_snapshot or self._growth > max(GROWTH_BYTES, self._size)

    @property
    def snapshot_cost(self) -> int:
        """The estimated cost of writing a snapshot, as an equivalent number of store keys.

        Every `_BYTES_PER_KEY` bytes of replicated objects in the last snapshot count as one key.
        """
        return super().snapshot_cost + self._size // _BYTES_PER_KEY

    def snapshot_pieces(self) -> Iterator[bytes]:
        """Return the current state in chunks.

        Each replicated object is encoded on its worker thread. Until the objects are encoded, the
        iterator yields empty chunks instead of blocking.
        """
        store_pieces = super().snapshot_pieces()
        self._growth, self.wants_snapshot = 0, False
        names = sorted(self.in_use.union(keys_under(self.store, IN_USE)))
        if not names:
            return store_pieces
        retained = frozenset(self.sessions.retained())
        parts = [_Part(self.instance(name), self.journals[name], self.index) for name in names]
        for part in parts:
            self.schedule(part.instance, partial(part.save, retained))
        return self._pieces(parts, store_pieces)

    def _pieces(self, parts: list[_Part], store_pieces: Iterator[bytes]) -> Iterator[bytes]:
        yield _VERSION + _word(len(parts))
        total = 0
        for group in _regrouped(_encoded(parts)):
            total += len(group)
            yield group
        self._size = total
        yield from store_pieces
        for part in parts:
            if part.executed is not None:
                part.instance.saved = part.executed

    def store_part(self, data: bytes) -> bytes:
        return without_objects(data)

    def restore(self, data: bytes) -> None:
        """Replace the store and all objects with a snapshot.

        Raises:
            CannotRestore: `data` is not a snapshot, or only a later release of Shoal can read it.
        """
        objects: dict[str, Saved] = {}
        if data[:1] == _VERSION:
            objects, data = _split(data)
        super().restore(data)
        for name in keys_under(self.store, IN_USE):
            objects.setdefault(name, Saved(Header(is_lost=True), EMPTY.state))
        for name in sorted(self.in_use.difference(objects)):
            self._drop(name)
        self.in_use = set(objects)
        self.digested.update(map(control_name, objects))
        self._has_news = True
        self._growth, self._size = 0, sum(len(state) for _, state in objects.values())
        for name, saved in objects.items():
            instance = self.instance(name)
            self.journals[name] = Journal(saved, self.index)
            self.schedule(instance, partial(instance.restore, *saved, self.index))


class _Part:
    """One object in a snapshot that is being taken at the log index `index`.

    Attributes:
        executed: See `Instance.executed`; None unless the snapshot has the copy's state.
    """

    def __init__(self, instance: Instance, journal: Journal, index: int) -> None:
        self.instance, self._journal, self._index = instance, journal, index
        self._fallback = journal.freeze()
        self._outcome: tuple[Saved | None, int] | None = None
        self.executed: int | None = None

    def save(self, retained: frozenset[CommandId]) -> None:
        self._outcome = self.instance.save(retained), self.instance.executed

    def result(self) -> Saved | None:
        """Return what to store, or None if the copy's thread is worth waiting for."""
        instance, outcome, run = self.instance, self._outcome, self.instance.running
        if outcome is not None and (saved := outcome[0]) is not None:
            self._journal.rebase(saved, self._index)
            self.executed = outcome[1]
            return saved
        if outcome is None and not instance.is_abandoned and not (run and run.is_slow):
            return None
        if instance.is_overruled:  # keep the log, from which a restart can rebuild the copy
            raise CannotSnapshot
        return self._fallback(is_unsaveable=outcome is not None)


def _encoded(parts: list[_Part]) -> Iterator[Any]:
    """Yield the objects' bytes, and None while they must be waited for."""
    for part in parts:
        while (saved := part.result()) is None:
            yield None
        header = msgspec.msgpack.encode(saved.header)
        yield _sized(part.instance.name.encode()) + _sized(header) + _word(len(saved.state))
        yield saved.state


def _word(number: int) -> bytes:
    return number.to_bytes(_WORD, "big")


def _sized(data: bytes) -> bytes:
    return _word(len(data)) + data


def _regrouped(pieces: Iterator[Any]) -> Iterator[bytes]:
    """Yield the bytes of `pieces` in chunks of about `_PIECE_BYTES`, and b"" for each None."""
    group = bytearray()
    for piece in pieces:
        if piece is None:
            yield b""
            continue
        for start in range(0, len(piece), _PIECE_BYTES):
            group += piece[start : start + _PIECE_BYTES]
            if len(group) >= _PIECE_BYTES:
                yield bytes(group)
                group.clear()
    yield bytes(group)


def without_objects(data: bytes) -> bytes:
    """Return the part of a snapshot that follows the replicated objects, if there are any.

    Raises:
        CannotRestore: The replicated objects in the snapshot cannot be read.
    """
    return _split(data)[1] if data[:1] == _VERSION else data


def _split(data: bytes) -> tuple[dict[str, Saved], bytes]:
    """Split a snapshot into the replicated objects and the key-value store's snapshot."""
    view, offset = memoryview(data), 1 + _WORD

    def take() -> memoryview:
        nonlocal offset
        start = offset + _WORD
        offset = start + int.from_bytes(view[offset:start], "big")
        if offset > len(view):
            raise ValueError("the data is truncated")
        return view[start:offset]

    objects = {}
    try:
        for _ in range(int.from_bytes(view[1:offset], "big")):
            name = str(take(), "utf-8")
            header = msgspec.msgpack.decode(take(), type=Header)
            objects[name] = Saved(
                header, memoryview(bytes(take()))
            )  # a view would keep all of `data`
    except (ValueError, msgspec.DecodeError) as error:
        raise CannotRestore(f"the snapshot of the objects cannot be read: {error}") from error
    return objects, data[offset:]
