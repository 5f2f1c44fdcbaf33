"""A replica that contains the key-value store and also the replicated objects.

Each replicated object has a thread that executes the object's log entries. Like a key-value
command, an object's command also goes to the Raft session table and to the key-value store. The
store rejects the command as unknown. This rejection is intended: a server that runs Shoal 0.1 has
no objects, and its store rejects the command in the same way. The store and the session table
therefore stay identical on servers that run different releases.

A snapshot without objects is a plain `Replica` snapshot. Otherwise it has this format, which Shoal
0.1 rejects:

    version (1 byte with the value 1), number of objects (8 bytes)
    for each object: its name, its header and its state, each preceded by its size (8 bytes)
    a plain snapshot
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, TypeAlias

import msgspec

from kvstore.codec.codec import encode_result, read_command
from kvstore.config import TIME_MAX
from kvstore.store import Store
from raft.sessions import Execute, Outcome
from shoal.node.objects import messages
from shoal.node.objects.instance import CommandId, Entry, Header, Instance
from shoal.node.objects.manifests import IN_USE, MANIFESTS, has_object, keys_under, read_manifest
from shoal.node.state.replica import CannotRestore, CannotSnapshot, Replica

_VERSION: Final = b"\x01"
_WORD: Final = 8
_PIECE_BYTES: Final = 1 << 20
_UNKNOWN: Final = read_command(messages.COMMAND)[0]
_REJECTION: Final = encode_result(Store().apply(_UNKNOWN).result)
_INTERNAL_KINDS: Final = (messages.CHECK, messages.RESOLVE)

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
        instances: This server's copy of each object, by object name. Once an object's thread has
            started, only callbacks queued with `schedule` may call the methods of that object's
            copy.
        tasks: The queued callbacks, by object name. A callback stays queued until it is passed to
            the thread that runs the object's methods. `tasks` is None while no `ObjectService`
            exists, as during startup and recovery. While `tasks` is None, `schedule` runs each
            callback immediately.
        in_use: The names of the objects that have received at least one command.
        on_digest: Called on an object's thread with its name, the index of a check, and the label
            and digest.
    """

    def __init__(self) -> None:
        super().__init__()
        self.instances: dict[str, Instance] = {}
        self.tasks: dict[str, list[Task]] | None = None
        self.in_use: set[str] = set()
        self.on_digest: Callable[[str, int, str, bytes], None] = lambda *_: None
        self._growth = self._size = 0
        self._has_new_object = False

    def instance(self, name: str) -> Instance:
        """Return the `Instance` of the replicated object `name`; create one if there is none."""
        if name not in self.instances:
            self.instances[name] = Instance()
        return self.instances[name]

    def schedule(self, name: str, task: Task) -> None:
        """Queue the callback `task` for the thread of the replicated object `name`.

        If no `ObjectService` is running the objects' threads, as during startup, `task` runs
        immediately instead.
        """
        if self.tasks is None:
            task()
        else:
            self.tasks.setdefault(name, []).append(task)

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
            self.in_use.add(name)
            self.digested.add(control_name(name))
            self._has_news = True
            self._has_new_object = True  # an early snapshot prevents a downgrade to version 0.1
        self._growth += len(entry.payload)
        self.schedule(name, partial(self.instance(name).apply, entry, body, self.version_of(name)))

    def start_digest(self, name: str, index: int) -> bytes | None:
        if not name.startswith(_CONTROL_PREFIX):
            return super().start_digest(name, index)
        name = name.removeprefix(_CONTROL_PREFIX)
        self.schedule(name, partial(self._digest, name, self.instance(name), index))
        return None

    def _digest(self, name: str, instance: Instance, index: int) -> None:
        if (digest := instance.digest(index)) is not None:
            self.on_digest(name, index, *digest)

    def _apply_write(self, index: int, data: bytes, milliseconds: int | None) -> bytes:
        """Apply a command to the key-value store, and return the encoded response.

        This method also receives the commands for replicated objects. The key-value store would
        reject such a command as unknown. As a fast path, this method returns that rejection without
        decoding the command.
        """
        if milliseconds is None or milliseconds > TIME_MAX or not data.startswith(messages.COMMAND):
            return super()._apply_write(index, data, milliseconds)
        store = self.store
        store.apply(_UNKNOWN, index=max(index, store.applied_index + 1), now=milliseconds)
        return _REJECTION

    def may_vote(self, server: str, *, replaces: bool) -> bool:  # noqa: ARG002
        """Return whether `server` may become a voter.

        A replicated object is in use once the object has received a command. If no object is in
        use, the result is True. Otherwise, `server` must have published a manifest, the list of the
        objects that `server` can run. The manifest must include every object in use. An object that
        is in no server's manifest is exempt.
        """
        store = self.store
        names = keys_under(store, IN_USE)
        if names and read_manifest(store, server) is None:
            return False
        servers = keys_under(store, MANIFESTS)
        return all(
            has_object(store, server, name)
            or not any(has_object(store, other, name) for other in servers)
            for name in names
        )

    # --- snapshots

    @property
    def has_grown(self) -> bool:
        """Whether a snapshot is due, even if few log entries have been applied since the last one.

        A snapshot is due if a new replicated object was created since the last snapshot. A snapshot
        is also due if the objects' log entries since then are large in total.
        """
        return self._has_new_object or self._growth > max(GROWTH_BYTES, self._size)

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
        self._growth, self._has_new_object = 0, False
        names = sorted(self.in_use.union(keys_under(self.store, IN_USE)))
        if not names:
            return store_pieces
        saved: dict[str, Any] = {}
        retained = frozenset(self.sessions.retained())
        for name in names:
            self.schedule(name, partial(_save, self.instance(name), retained, saved, name))
        return self._pieces(names, saved, store_pieces)

    def _pieces(
        self, names: list[str], saved: dict[str, Any], store_pieces: Iterator[bytes]
    ) -> Iterator[bytes]:
        while len(saved) < len(names):
            yield b""
        if None in saved.values():
            raise CannotSnapshot
        yield _VERSION + _word(len(names))
        total, executed = 0, {}
        for name in names:
            executed[name], header, pieces = saved.pop(name)
            size = sum(map(len, pieces))
            total += size
            yield _sized(name.encode()) + _sized(header) + _word(size)
            yield from _regrouped(pieces)
        self._size = total
        yield from store_pieces
        for name, index in executed.items():
            self.instances[name].saved = index

    def restore(self, data: bytes) -> None:
        """Replace the store and all objects with a snapshot.

        Raises:
            CannotRestore: `data` is not a snapshot, or only a later release of Shoal can read it.
        """
        objects: dict[str, tuple[Header, memoryview]] = {}
        if data[:1] == _VERSION:
            objects, data = _split(data)
        super().restore(data)
        for name in keys_under(self.store, IN_USE):
            objects.setdefault(name, (Header(is_lost=True), memoryview(b"")))
        self.in_use = set(objects)
        self.digested.update(map(control_name, objects))
        self._has_news = True
        self._growth, self._size = 0, sum(len(state) for _, state in objects.values())
        for name, (header, state) in objects.items():
            self.schedule(name, partial(self.instance(name).restore, header, state, self.index))


def _save(
    instance: Instance, retained: frozenset[CommandId], saved: dict[str, Any], name: str
) -> None:
    snapshot = instance.save(retained)
    saved[name] = snapshot and (instance.executed, msgspec.msgpack.encode(snapshot[0]), snapshot[1])


def _word(number: int) -> bytes:
    return number.to_bytes(_WORD, "big")


def _sized(data: bytes) -> bytes:
    return _word(len(data)) + data


def _regrouped(pieces: list[Any]) -> Iterator[bytes]:
    """Yield the concatenated bytes of `pieces` in chunks of about `_PIECE_BYTES` bytes.

    Each item is removed from the list `pieces` when the item is consumed.
    """
    group = bytearray()
    pieces.reverse()
    while pieces:
        piece = memoryview(pieces.pop())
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


def _split(data: bytes) -> tuple[dict[str, tuple[Header, memoryview]], bytes]:
    """Split a snapshot into the replicated objects and the key-value store's snapshot.

    The objects are returned as a dict that maps each object's name to `(header, state)`.
    """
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
            objects[name] = msgspec.msgpack.decode(take(), type=Header), take()
    except (ValueError, msgspec.DecodeError) as error:
        raise CannotRestore(f"the snapshot of the objects cannot be read: {error}") from error
    return objects, data[offset:]
