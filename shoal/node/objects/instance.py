"""One server's copy of one replicated object.

A copy that lacks the code for a command or for its snapshot is blocked. It keeps its state and all
later entries (the backlog), also in snapshots, until a restart with that code, a peer's snapshot
(`adopt`) or a `Resolution` lets it continue.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Set as AbstractSet
from typing import Any, Final, NamedTuple, TypeAlias
from zlib import crc32

import msgspec

from shoal.node.objects import messages
from shoal.node.objects.context import CURRENT, VERSION, CommandContext
from shoal.node.objects.definition import Method, ServerDefinition
from shoal.node.objects.exceptions import encode_exception
from shoal.node.objects.messages import Body, Resolution
from shoal.node.objects.sharing import Shared
from shoal.node.objects.state_codec import ConstructorError, canonical_encoder

#: Maximum size in bytes of the encoded result of a command (`RESULT_BYTES_MAX`) and of a read
#: (`READ_BYTES_MAX`).
RESULT_BYTES_MAX: Final = 4 << 20
READ_BYTES_MAX: Final = 32 << 20

#: Maximum total size in bytes of one object's results, including those that are about to be sent.
RETAINED_BYTES_MAX: Final = 64 << 20

_LOST: Final = "a server of version 0.1 wrote the snapshot and omitted the object"
_OVERRULED: Final = (
    "this server executed commands that the others have since discarded or replayed with other code"
)
_CHECK: Final = messages.encode(messages.CHECK, Body(""))

#: The value of `Header.formats` if `Header.history` cannot be compared.
_UNKNOWN: Final = -1

#: Identifies a command by its Raft client session ID and its serial number in that session.
CommandId: TypeAlias = tuple[int, int]


class Entry(NamedTuple):
    """A log entry of an object. `command` is (0, 0) unless the entry is a command."""

    position: int
    command: CommandId
    payload: bytes


class Header(msgspec.Struct, array_like=True):
    """The metadata in a replicated object's snapshot.

    A server can decode the header even if the server does not have the object's class.

    Attributes:
        version: The `snapshot_version` of the class that encoded the state; 0 if no state is
            encoded, in which case the class's constructor creates the state.
        time: The Unix timestamp of the last executed command.
        history: A checksum of the commands' results since the last digest.
        is_lost: Whether the state is missing because a server running Shoal 0.1 omitted the state
            from a snapshot.
        results: The responses that are retained for client retries.
        backlog: The log entries that the server could not execute yet.
        versions: The version in force at each backlog entry, by log index, unless it is 1.
        executed: The log index of the last executed command; None in a snapshot of Shoal 0.3.
        resolved: The `first` of the latest `Resolution`.
        formats: A checksum of the types of the results in `history`.
        at_default: The attributes that have their initial value.
        shared: The references that the encoded state has as separate copies.
    """

    version: int = 0
    time: float = 0.0
    history: int = 0
    is_lost: bool = False
    results: list[tuple[CommandId, bytes]] = []
    backlog: list[Entry] = []
    versions: dict[int, int] = {}
    executed: int | None = None
    resolved: int = 0
    formats: int = _UNKNOWN
    at_default: list[str] = []
    shared: Shared = []


class Instance:
    """One server's copy of one replicated object, which executes the object's log entries.

    Only the object's thread may execute entries, but any thread may read the attributes.

    Attributes:
        definition: The definition of the object's class; None if this server lacks the class.
        problem: Why this copy cannot execute entries; "" if there is no problem.
        is_edited: Whether `problem` is that the next command was logged with another fingerprint.
        snapshot_problem: Why the last snapshot or digest failed; "" after a successful snapshot.
        executed: A log index. The state reflects the commands up to it, and no later one.
        saved: The value of `executed` in the server's latest snapshot.
        result_bytes: The total size of the cached results.
    """

    def __init__(self) -> None:
        self.definition: ServerDefinition | None = None
        self.problem = self.snapshot_problem = ""
        self.is_edited = False
        self.executed = self.saved = 0
        self._value: Any = None
        self._encoded: memoryview | None = memoryview(b"")
        self.restore(Header(formats=0), memoryview(b""), 0)

    def define(self, definition: ServerDefinition) -> None:
        """Set the definition of the class that implements this replicated object.

        Call this method before the object's thread starts, and then schedule `load` on that thread.
        """
        self.definition, self.problem = definition, ""

    def restore(self, header: Header, state: memoryview, index: int) -> None:
        """Continue from this object's part of the Raft snapshot at `index`."""
        self.saved = header.backlog[0].position - 1 if header.backlog else index
        if header.executed is not None:  # a recovery may have renumbered the log
            self.saved = min(self.saved, header.executed)
        self._backlog = deque(header.backlog)
        self._versions = dict(header.versions)
        # The snapshot of a blocked leader can be behind this copy, which may be the only good one.
        is_ahead = bool(header.backlog) and self.saved < self.executed and self._encoded is None
        if is_ahead and header.resolved == self._resolved and not self._is_overruled:
            self._continue_after(self.executed)
        else:
            self._replace(header, state, self.saved)
            self.load()

    def adopt(self, header: Header, state: memoryview, through: int) -> str:
        """Continue from a peer's snapshot of the commands up to the log index `through`.

        The caller must have passed all entries up to `through` to `apply`. Return why the snapshot
        cannot be loaded, or "".
        """
        if not self.problem or through < (self.blocked_at or self.executed):
            return ""
        value, problem = self._decode(header.version, state, header.at_default, header.shared)
        if not problem:
            self._replace(header, state, through)
            self._value, self._encoded = value, None
            self.saved = min(self.saved, through - 1)
            self._continue_after(through)
        return problem

    def _replace(self, header: Header, state: memoryview, executed: int) -> None:
        self._value = None
        self._encoded, self.executed = state, executed
        self._version, self._time, self._history = header.version, header.time, header.history
        self._formats, self._at_default = header.formats, header.at_default
        self._resolved, self._shared = header.resolved, header.shared
        self._is_lost, self._is_overruled = header.is_lost, False
        self._results: dict[CommandId, bytes] = {}
        # The commands whose results are still held in memory, oldest first.
        self._sizes: OrderedDict[CommandId, int] = OrderedDict()
        self.result_bytes = 0
        for command, response in header.results:
            self._retain(command, response)

    def load(self) -> None:
        """Decode the object's saved state, then execute the log entries that are not applied yet.

        If the state cannot be loaded, store an error message in `self.problem`.
        """
        assert self._encoded is not None
        self.is_edited = False
        if self._is_lost:
            self.problem = _LOST
            return
        value, problem = self._decode(self._version, self._encoded, self._at_default, self._shared)
        if problem:
            self.problem = problem
        else:
            self._value, self._encoded = value, None
            self._continue_after(0)

    def _decode(
        self, version: int, data: memoryview, at_default: list[str], shared: Shared
    ) -> tuple[Any, str]:
        if self.definition is None:
            return None, "the class is not in `replicated=`"
        codec = self.definition.state
        try:
            return codec.decode(
                version, data, at_default, shared
            ) if version else codec.create(), ""
        except ConstructorError as error:
            return None, str(error)
        except BaseException as error:  # noqa: BLE001 - the application's code may raise anything
            return None, f"the snapshot cannot be loaded: {error!r}"

    # --- progress

    @property
    def blocked_at(self) -> int:
        """The log index of the command whose code this copy lacks; 0 if there is none."""
        is_loaded = self._encoded is None and not self._is_overruled
        return self._backlog[0].position if is_loaded and self._backlog else 0

    def through(self, applied: int) -> int:
        """Return the log index up to which the state is complete; -1 if the state is invalid.

        `applied` is the index up to which the entries have been passed to `apply`.
        """
        if self._is_lost or self._is_overruled:
            return -1
        return self._backlog[0].position - 1 if self._backlog else applied

    # --- entries

    def apply(self, entry: Entry, body: Body, version: int = 1) -> None:
        """Execute an entry under the `version` in force, or append it to the backlog."""
        if entry.payload.startswith(messages.RESOLVE):
            self._resolve(entry.position, body)
        elif self.problem or not self._try(entry, body, version):
            self._backlog.append(entry)
            if version != 1:
                self._versions[entry.position] = version

    def _continue_after(self, position: int) -> None:
        """Drop the backlog up to `position`, and execute as much of the rest as possible."""
        self.is_edited = False
        while self._backlog:
            entry = self._backlog[0]
            version = self._versions.get(entry.position, 1)
            if entry.position > position and not self._try(entry, None, version):
                return
            self._versions.pop(self._backlog.popleft().position, None)
        self.problem = ""

    def _try(self, entry: Entry, body: Body | None, version: int) -> bool:
        if entry.payload.startswith(messages.COMMAND):
            body = body or messages.decode(entry.payload)
            assert body is not None
            return self._execute(entry, body, version)
        if entry.payload.startswith(messages.CHECK):
            self._history = self._formats = 0
        return True

    def _execute(self, entry: Entry, body: Body, version: int) -> bool:
        assert self.definition is not None
        method = self.definition.methods.get(body.method)
        lowest, highest = self.definition.versions
        exact = bool(body.fingerprints)  # the entries of Shoal 0.3 replay as they did
        if version > highest or (version < lowest and exact):
            self.problem = f"the log has a call under version {version}, which the class lacks"
            return False
        if method is None or not method.writes:
            self.problem = f"the log has a call of `{body.method}`, which the class lacks"
            return False
        if method.signature.conflicts(body.fingerprints):
            self.is_edited = True
            self.problem = (
                f"the log has a call of {method.title} from before its source changed: start a"
                " server that has executed it, run the old code once and stop it cleanly, or call"
                " `accept_replay()`"
            )
            return False
        try:
            calls = [method.decode_arguments(data, exact=exact) for data in (body.data, *body.more)]
        except BaseException as error:  # noqa: BLE001 - `__post_init__` may raise anything
            self.problem = f"the log has arguments that {method.title} does not accept: {error}"
            return False
        time, seed = messages.STAMP.unpack_from(entry.payload, messages.KIND_SIZE)
        self._time = max(self._time, time)
        responses = []
        for number, arguments in enumerate(calls):
            token = CURRENT.set(CommandContext(self._time, seed + number))
            try:
                response, summary = self._call(method, arguments, version, RESULT_BYTES_MAX)
            finally:
                CURRENT.reset(token)
            self._history = crc32(summary, self._history)
            responses.append(response)
        if self._formats != _UNKNOWN:
            self._formats = crc32(method.result_format, self._formats)
        self._retain(entry.command, messages.join_responses(responses))
        self.executed = entry.position
        return True

    def _resolve(self, position: int, body: Body) -> None:
        try:
            resolution = msgspec.msgpack.decode(body.data, type=Resolution)
        except msgspec.DecodeError:
            return
        if self._resolved < resolution.first <= self.executed:
            self._is_overruled, self.is_edited = True, False
            self.problem, self.executed = _OVERRULED, position
        self._resolved = max(self._resolved, resolution.first)
        resolved = (_resolved(entry, resolution) for entry in self._backlog)
        self._backlog = deque(filter(None, resolved))
        if self._encoded is None and not self._is_overruled:
            self._continue_after(0)

    def _call(
        self, method: Method, arguments: dict[str, Any], version: int, limit: int
    ) -> tuple[bytes, bytes]:
        """Run a method; return the encoded response, and a summary for the digest.

        The summary of an exception is its class name, because messages vary between releases.
        """
        token = VERSION.set(version)
        try:
            result = method.function(self._value, **arguments)
        except BaseException as error:  # noqa: BLE001 - the exception belongs to the caller
            response = messages.RAISED + encode_exception(error, method.raises)
            return response, type(error).__name__.encode()
        finally:
            VERSION.reset(token)
        try:
            data = method.encode_result(result)
            decoder = method.result
            summary = canonical_encoder(decoder)(decoder.decode(data)) if method.writes else b""
        except Exception as error:  # noqa: BLE001 - the result belongs to the application
            failure = msgspec.EncodeError(f"{method.title} ran, but its result is invalid: {error}")
            return messages.RAISED + encode_exception(failure, ()), b""
        if len(data) > limit:
            text = f"{method.title} ran, but its result has {len(data)} bytes; the limit is {limit}"
            return messages.TOO_LARGE + text.encode(), summary
        return messages.RETURNED + data, summary

    def _retain(self, command: CommandId, response: bytes) -> None:
        self._results[command] = response
        self._sizes[command] = len(response)
        self.result_bytes += len(response)
        self._expire_results(RETAINED_BYTES_MAX)

    def trim_results(self, retained: AbstractSet[CommandId], size_max: int) -> None:
        """Keep only the latest `size_max` bytes of the results that clients may still ask for."""
        for command in self._results.keys() - retained:
            del self._results[command]
            self.result_bytes -= self._sizes.pop(command, 0)
        self._expire_results(size_max)

    def _expire_results(self, size_max: int) -> None:
        while self.result_bytes > size_max:
            oldest, size = self._sizes.popitem(last=False)
            self.result_bytes -= size
            self._results[oldest] = messages.TOO_LARGE + b"the command ran, but its result expired"

    def digest(self, index: int) -> tuple[str, bytes] | None:
        """Return the label and digest of the state and of the results since the previous digest.

        Only digests with the same label are comparable. Return None if there is no digest.
        """
        if self.problem:
            if self._backlog and self._backlog[-1].payload == _CHECK:
                self._backlog.pop()
            self._backlog.append(Entry(index, (0, 0), _CHECK))
            return None
        assert self.definition is not None
        codec, history, formats = self.definition.state, self._history, self._formats
        self._history = self._formats = 0
        if formats == _UNKNOWN:
            history = 0
        try:
            checksum = codec.checksum(self._value)
        except BaseException as error:  # noqa: BLE001 - `to_snapshot` may raise anything
            self.snapshot_problem = str(error) or repr(error)
            return None
        return f"{crc32(codec.schema.encode()):x} {formats:x}", (checksum << 32 | history).to_bytes(
            8
        )

    # --- requests

    def response(self, command: CommandId) -> bytes | None:
        """Return the encoded response to a command.

        Return b"" if the command was rejected. Return None if the command is waiting in the
        backlog. A command waits there while this server cannot execute that command or an earlier
        one, for example because the server's version of the class lacks the method.
        """
        response = self._results.get(command)
        if self._is_lost or self._is_overruled:
            return None
        if response is None and not any(entry.command == command for entry in self._backlog):
            return b""
        return response

    def read(self, body: Body, version: int = 1) -> bytes:
        """Run the `@shoal.reads` method named `body.method`, and return the encoded response."""
        if self.problem:
            return messages.not_deployed(self.problem)
        assert self.definition is not None
        method = self.definition.methods.get(body.method)
        if method is None or method.writes:
            return messages.not_deployed(f"the class has no read `{body.method}`")
        try:
            arguments = method.decode_arguments(body.data)
        except BaseException as error:  # noqa: BLE001 - `__post_init__` may raise anything
            return messages.not_deployed(f"{method.title} does not accept the arguments: {error}")
        return self._call(method, arguments, version, READ_BYTES_MAX)[0]

    # --- snapshots

    def save(self, retained: AbstractSet[CommandId]) -> tuple[Header, list[Any]] | None:
        """Return the object's snapshot as (header, encoded state chunks); None if encoding fails.

        Args:
            retained: The IDs of the commands that a client may still retry. This method discards
                the cached results of all other commands.
        """
        if self._is_overruled:  # keep the log, from which a restart can rebuild the copy
            return None
        self.trim_results(retained, RETAINED_BYTES_MAX)
        pieces: list[Any] = [self._encoded]
        if self._encoded is None:
            assert self.definition is not None
            try:
                pieces = self.definition.state.encode(self._value)
                self._at_default = self.definition.state.at_default(self._value)
                self._shared = self.definition.state.shared(self._value)
            except BaseException as error:  # noqa: BLE001 - `to_snapshot` may raise anything
                self.snapshot_problem = str(error) or repr(error)
                return None
            self._version, self.snapshot_problem = self.definition.state.version, ""
        header = Header(
            version=self._version,
            time=self._time,
            history=self._history,
            is_lost=self._is_lost,
            results=list(self._results.items()),
            backlog=list(self._backlog),
            versions=dict(self._versions),
            executed=self.executed,
            resolved=self._resolved,
            formats=self._formats,
            at_default=self._at_default,
            shared=self._shared,
        )
        return header, pieces


def _resolved(entry: Entry, resolution: Resolution) -> Entry | None:
    """Return a backlog entry as `resolution` changes it; None if the entry is discarded."""
    is_covered = resolution.first <= entry.position <= resolution.last
    if not is_covered or not entry.payload.startswith(messages.COMMAND):
        return entry
    if resolution.fingerprints is None:
        return None
    body = messages.decode(entry.payload)
    assert body is not None
    if not body.fingerprints or body.method not in resolution.fingerprints:
        return entry
    body = msgspec.structs.replace(body, fingerprints=resolution.fingerprints[body.method])
    stamp = messages.STAMP.unpack_from(entry.payload, messages.KIND_SIZE)
    return entry._replace(payload=messages.stamp(body, *stamp))
