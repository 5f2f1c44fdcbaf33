"""One server's copy of one replicated object.

A copy that lacks the code for a command or for its snapshot is blocked. It keeps its state and all
later entries (the backlog), also in snapshots, until a restart with that code, a peer's snapshot
(`adopt`) or a `Resolution` lets it continue.

A class whose stored format is not the contract's only previews the state: it serves reads, while
the encoded state stays the one that counts. A migration takes effect at the contract that names it.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Set as AbstractSet
from contextvars import Context
from typing import Any, Final, NamedTuple, TypeAlias
from zlib import crc32

import msgspec

from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.context import CURRENT, VERSION, CommandContext
from shoal.runtime.node.objects.contracts import (
    Code,
    Contract,
    Narrowing,
    checksum,
    decode_contract,
)
from shoal.runtime.node.objects.definition import Method, ServerDefinition
from shoal.runtime.node.objects.exceptions import encode_exception
from shoal.runtime.node.objects.messages import Body, Resolution
from shoal.runtime.node.objects.schemas import Schema
from shoal.runtime.node.objects.sharing import Shared
from shoal.runtime.node.objects.state_codec import ConstructorError, canonical_encoder
from shoal.runtime.node.objects.watches import Watches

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
_RUN_OLD_CODE: Final = (
    "start a server that has executed it, run the old code once and stop it cleanly"
)
_MAKE_SAVEABLE: Final = (
    "run the old code and remove the value that cannot be saved, or finish the deploy and call"
    " `accept_replay()`"
)
_DISCARDED: Final = messages.not_deployed("it was in flight when its code was replaced")

#: Seconds after which a snapshot no longer waits for a running method.
SLOW: Final = 1.0

CHECK: Final = messages.encode(messages.CHECK, Body(""))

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
        contract: The encoded `Contract` in force; empty if there is none.
        schema: The `Schema` of the class that encoded the state; empty before Shoal 0.5.
        is_unsaveable: Whether the backlog replaces a state that could not be encoded.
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
    contract: bytes = b""
    schema: Schema = ()
    is_unsaveable: bool = False


class Saved(NamedTuple):
    header: Header
    state: memoryview


#: An object that has received no command.
EMPTY: Final = Saved(Header(executed=0, formats=0), memoryview(b""))


class Run:
    """A running method. The I/O thread measures its duration, so that calls read no clock."""

    _since: float | None = None
    seconds = 0.0

    def __init__(self, title: str) -> None:
        self.title = title

    def observe(self, now: float) -> None:
        self._since = now if self._since is None else self._since
        self.seconds = now - self._since

    @property
    def is_slow(self) -> bool:
        return self.seconds >= SLOW


class Instance:
    """One server's copy of one replicated object, which executes the object's log entries.

    Only the object's thread may execute entries, but any thread may read the attributes.

    Attributes:
        definition: The definition of the object's class; None if this server lacks the class.
        problem: Why this copy cannot execute entries; "" if there is no problem.
        is_edited: Whether `problem` is one that `accept_replay` overrides.
        contract: The contract in force; None after a call that was logged without one.
        stored_version: The `snapshot_version` of the state, not counting a preview.
        is_unverified: Whether `problem` concerns a call that Shoal 0.4 logged and would execute.
        submitted: The number of batches that were passed to the thread; see also `completed`.
        is_abandoned: Whether the server stops without waiting for the thread.
        is_reformatted: Whether a contract has changed the stored format. The reader resets this.
        other_pythons: The other versions of Python whose calls this copy has executed.
        snapshot_problem: Why the last snapshot or digest failed; "" after a successful snapshot.
        executed: A log index. The state reflects the commands up to it, and no later one.
        saved: The value of `executed` in the server's latest snapshot.
        result_bytes: The total size of the cached results.
    """

    def __init__(self, name: str = "") -> None:
        self.name = name
        self.definition: ServerDefinition | None = None
        self.contract: Contract | None = None
        self.problem = self.snapshot_problem = ""
        self.is_edited = self.is_unverified = self.is_reformatted = self.is_abandoned = False
        self.context, self.watches = Context(), Watches()
        self._is_loaded, self._trusted = False, 0
        self.executed = self.saved = self.submitted = self.completed = 0
        self.running: Run | None = None
        self.other_pythons: frozenset[str] = frozenset()
        self._value: Any = None
        # The encoded state, until the class has loaded it other than as a preview.
        self._stored: Saved | None = None
        self.restore(*EMPTY, 0)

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
        entries = header.backlog
        resolutions = (
            at for at, it in enumerate(entries) if it.payload.startswith(messages.RESOLVE)
        )
        count = next(resolutions, len(entries))  # only a `Journal` has them
        self._backlog = deque(entries[:count])
        self._versions = dict(header.versions)
        # The snapshot of a blocked leader can be behind this copy, which may be the only good one.
        is_ahead = 0 < count == len(entries) and entries[0].position <= self.executed
        is_ahead = is_ahead and self._is_loaded
        if is_ahead and header.resolved == self._resolved and not self._is_overruled:
            self._continue_after(self.executed)
            return
        self._replace(Saved(header, state), self.saved)
        self.load()
        for entry in entries[count:]:
            self.apply(entry, None, self._versions.pop(entry.position, 1))

    def adopt(self, header: Header, state: memoryview, through: int) -> str:
        """Continue from a peer's snapshot of the commands up to the log index `through`.

        The caller must have passed all entries up to `through` to `apply`. Return why the snapshot
        cannot be loaded, or "".
        """
        if not self.problem or through < (self.blocked_at or self.executed):
            return ""
        value, problem = self._decode(saved := Saved(header, state))
        if not problem:
            self._replace(saved, through)
            self.saved = min(self.saved, through - 1)
            self._take(value, through)
        return problem

    def _replace(self, saved: Saved, executed: int) -> None:
        header = saved.header
        self._value, self._is_loaded = None, False
        self._stored, self.executed = saved, executed
        self.stored_version, self._time = header.version, header.time
        self._history, self._formats = header.history, header.formats
        self._resolved, self._is_unsaveable = header.resolved, header.is_unsaveable
        self._is_lost, self._is_overruled = header.is_lost, False
        self._set_contract(header.contract)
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
        assert self._stored is not None
        self.is_edited = self.is_unverified = False
        if self._is_lost:
            self.problem = _LOST
            return
        value, problem = self._decode(self._stored)
        if problem:
            self.problem = problem
        else:
            self._take(value, 0)

    def _take(self, value: Any, executed: int) -> None:
        assert self.definition is not None
        self._value, self._is_loaded = value, True
        own = self.definition.contract
        if self.stored_version == own.snapshot_version and not (
            self.contract and own.format_difference(self.contract)
        ):
            self._end_preview()
        self._continue_after(executed)

    @property
    def is_preview(self) -> bool:
        return self._is_loaded and self._stored is not None and self.stored_version > 0

    def _end_preview(self) -> None:
        assert self.definition is not None
        self._stored, self.stored_version = None, self.definition.state.version

    def _decode(self, saved: Saved, *later: Schema) -> tuple[Any, str]:
        if self.definition is None:
            return None, "the class is not in `replicated=`"
        codec, (header, state) = self.definition.state, saved
        contract = decode_contract(header.contract)
        formats = [header.schema, *([contract.state] if contract else []), *later]
        self.running = Run(f"the loading of {self.definition.cls.__name__}")
        try:
            if not header.version:
                return codec.create(), ""
            known = formats if header.schema else []
            return codec.decode(header.version, state, header.at_default, header.shared, known), ""
        except ConstructorError as error:
            return None, str(error)
        except BaseException as error:  # noqa: BLE001 - the application's code may raise anything
            why = str(error) if type(error) is ValueError else repr(error)
            return None, f"the snapshot cannot be loaded: {why}"
        finally:
            self.running = None

    def _set_contract(self, data: bytes) -> None:
        self.contract = decode_contract(data)
        self._contract_data, self._checksum = data, checksum(data)
        # For the calls that the class may execute, by method, parameters and version in force.
        self._narrowings: dict[tuple[str, tuple[str, ...], int], Narrowing] = {}

    # --- progress

    @property
    def blocked_at(self) -> int:
        """The log index of the command whose code this copy lacks; 0 if there is none."""
        is_loaded = self._is_loaded and not self._is_overruled
        return self._backlog[0].position if is_loaded and self._backlog else 0

    def through(self, applied: int) -> int:
        """Return the log index up to which the state is complete; -1 if the state is invalid.

        `applied` is the index up to which the entries have been passed to `apply`.
        """
        if self._is_lost or self._is_overruled:
            return -1
        return self._backlog[0].position - 1 if self._backlog else applied

    # --- entries

    def apply(self, entry: Entry, body: Body | None, version: int = 1) -> None:
        """Execute an entry under the `version` in force, or append it to the backlog."""
        if entry.payload.startswith(messages.RESOLVE):
            self._resolve(entry.position, body or _body(entry))
        elif self.problem or not self._try(entry, body, version):
            self._backlog.append(entry)
            if version != 1:
                self._versions[entry.position] = version

    def _continue_after(self, position: int) -> None:
        """Drop the backlog up to `position`, and execute as much of the rest as possible."""
        self.is_edited = self.is_unverified = False
        while self._backlog:
            entry = self._backlog[0]
            version = self._versions.get(entry.position, 1)
            if entry.position > position and not self._try(entry, None, version):
                return
            self._versions.pop(self._backlog.popleft().position, None)
        self.problem, self._is_unsaveable = "", False

    def trust(self, last: int) -> None:
        """Execute the unverified calls up to the log index `last`, as Shoal 0.4 would."""
        if self.is_unverified:
            self._trusted = last
            self._continue_after(0)

    def _try(self, entry: Entry, body: Body | None, version: int) -> bool:
        try:
            if entry.payload.startswith(messages.COMMAND):
                self._execute(entry, body or _body(entry), version)
            elif entry.payload.startswith(messages.CONTRACT):
                self._accept(entry.position, (body or _body(entry)).data)
            elif entry.payload.startswith(messages.CHECK):
                self._history = self._formats = 0
        except _Blocked as blocked:
            self.is_edited = isinstance(blocked, _Edited)
            self.is_unverified = isinstance(blocked, _Unverified)
            remedy = _RUN_OLD_CODE + ", or call `accept_replay()`" * self.is_edited
            if self._is_unsaveable:  # so the old code cannot stop cleanly
                remedy = _MAKE_SAVEABLE if self.is_edited else "deploy a class that has it"
            self.problem = f"{blocked}: {blocked.remedy or remedy}"
            return False
        return True

    def _accept(self, position: int, data: bytes) -> None:
        """Put a contract into force, and with it the class's migration."""
        old, new = self.contract, decode_contract(data)
        if new is None or data == self._contract_data:
            return
        if old is None or old.format != new.format:
            self._change_format(old, new)
        self._set_contract(data)
        self.executed = position

    def _change_format(self, old: Contract | None, new: Contract) -> None:
        assert self.definition is not None
        own = self.definition.contract
        if new.snapshot_version > own.snapshot_version:
            text = f"the log has migrated the object to `snapshot_version` {new.snapshot_version}"
            raise _Blocked(text, "deploy the newer class")
        why = own.format_difference(new)
        if self._stored is None:  # the class has followed a field whose default changes here
            why = why or (old.format_difference(new) if old else "")
        if why:
            raise _Edited(f"the log has an entry from before the stored format changed ({why})")
        if 0 < self.stored_version < own.snapshot_version:
            if not own.has_migration_of(new):
                raise _Edited("the log has a migration from before its source or `version` changed")
        elif self._stored is not None and self.stored_version:
            value, problem = self._decode(self._stored, new.state)
            if problem:
                raise _Blocked(problem, "deploy the newer class")
            self._value = value
        self.is_reformatted |= bool(self.stored_version)
        self._end_preview()

    def _check_without_contract(self, method: Method, body: Body, version: int, at: int) -> None:
        """A call of Shoal 0.4 names its source and versions, but not its stored format."""
        assert self.definition is not None
        subject = f"the log has a call of {method.title} from before"
        if self.definition.published.methods[method.name].conflicts(body.fingerprints):
            raise _Edited(f"{subject} its source changed")
        if at > self._trusted:
            (own,) = self.definition.contract.commands[method.name].codes
            logged = (Code(code, its, 1, 1) for its, code in body.fingerprints.items())
            is_same = own.version in body.fingerprints
            if self.is_preview or not (
                is_same or all(own.is_equivalent(it, version) for it in logged)
            ):
                raise _Unverified(f"{subject} its class changed")

    def _narrowing(self, method: Method, body: Body, version: int) -> Narrowing:
        """Raise `_Edited` unless the class has the code for which a call was logged."""
        assert self.definition is not None
        assert self.contract is not None
        own, contract = self.definition.contract, self.contract
        subject = f"the log has a call of {method.title} from before"
        if body.contract != self._checksum or method.name not in contract.commands:
            raise _Edited(f"{subject} earlier calls were discarded")
        if (key := (method.name, body.parameters, version)) not in self._narrowings:
            if why := own.format_difference(contract):
                raise _Edited(f"{subject} the stored format changed ({why})")
            if why := own.call_difference(contract, *key):
                raise _Edited(f"{subject} {why}")
            self._narrowings[key] = Narrowing([contract], own, *key[:2])
            self.other_pythons |= set(contract.pythons).difference(own.pythons)
        return self._narrowings[key]

    def _execute(self, entry: Entry, body: Body, version: int) -> None:
        assert self.definition is not None
        method = self.definition.methods.get(body.method)
        lowest, highest = self.definition.versions
        exact = bool(body.fingerprints)  # the entries of Shoal 0.3 replay as they did
        if version > highest or (version < lowest and exact):
            text = f"the log has a call under version {version}, which the class lacks"
            raise _Blocked(text, "deploy the newer class" * (version > highest))
        if method is None or not method.writes:
            raise _Blocked(f"the log has a call of `{body.method}`, which the class lacks")
        narrowing = None
        if body.contract and self.contract is not None:
            narrowing = self._narrowing(method, body, version)
        else:
            self._check_without_contract(method, body, version, entry.position)
        try:
            encoded = [body.data, *body.more]
            encoded = encoded if narrowing is None else list(map(narrowing.apply, encoded))
            calls = [method.decode_arguments(data, exact=exact) for data in encoded]
        except BaseException as error:  # noqa: BLE001 - `__post_init__` may raise anything
            text = f"the log has arguments that {method.title} does not accept ({error})"
            raise _Blocked(text) from None
        if narrowing is None and self.contract is not None:
            self._set_contract(b"")
        if self._stored is not None:
            self._end_preview()
        time, seed = messages.STAMP.unpack_from(entry.payload, messages.KIND_SIZE)
        self._time = max(self._time, time)
        responses = []
        for number, arguments in enumerate(calls):
            token = CURRENT.set(current := [CommandContext(self._time, seed + number)])
            try:
                response, summary = self._call(method, arguments, version, RESULT_BYTES_MAX)
            finally:
                current.clear()
                CURRENT.reset(token)
            self._history = crc32(summary, self._history)
            responses.append(response)
        if self._formats != _UNKNOWN:
            self._formats = crc32(method.result_format, self._formats)
        self._retain(entry.command, messages.join_responses(responses))
        self.executed = entry.position

    def _resolve(self, position: int, body: Body) -> None:
        try:
            resolution = msgspec.msgpack.decode(body.data, type=Resolution)
        except msgspec.DecodeError:
            return
        if self._resolved < resolution.first <= self.executed:
            self._is_overruled, self.is_edited, self.is_unverified = True, False, False
            self.problem, self.executed = _OVERRULED, position
        self._resolved = max(self._resolved, resolution.first)
        backlog, self._backlog = self._backlog, deque()
        if resolution.contract and any(_is_covered(it, resolution) for it in backlog):
            payload = messages.encode(messages.CONTRACT, Body(body.name, data=resolution.contract))
            at = sum(entry.position < resolution.first for entry in backlog)
            backlog.insert(at, Entry(resolution.first - 1, (0, 0), payload))
        for entry in backlog:
            if (kept := _resolved(entry, resolution)) is not None:
                self._backlog.append(kept)
            elif entry.command != (0, 0):
                self._retain(entry.command, _DISCARDED)
        if self._is_loaded and not self._is_overruled:
            self._continue_after(0)

    def _call(
        self, method: Method, arguments: dict[str, Any], version: int, limit: int
    ) -> tuple[bytes, bytes]:
        """Run a method; return the encoded response, and a summary for the digest.

        The summary of an exception is its class name, because messages vary between releases.
        """
        token, self.running = VERSION.set(current := [version]), Run(method.title)
        try:
            result = method.function(self._value, **arguments)
        except BaseException as error:  # noqa: BLE001 - the exception belongs to the caller
            response = messages.RAISED + encode_exception(error, method.raises)
            return response, type(error).__name__.encode()
        finally:
            self.running = None
            current.clear()
            VERSION.reset(token)
        summary = b""
        try:
            data = method.encode_result(result)
            if method.writes:
                summary = canonical_encoder(method.result)(method.result.decode(data))
            if method.encode_checked is not None and len(data) <= limit:
                data = method.encode_checked(result)
        except Exception as error:  # noqa: BLE001 - the result belongs to the application
            failure = msgspec.EncodeError(f"{method.title} ran, but its result is invalid: {error}")
            return messages.RAISED + encode_exception(failure, ()), summary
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
            if self._backlog and self._backlog[-1].payload == CHECK:
                self._backlog.pop()
            self._backlog.append(Entry(index, (0, 0), CHECK))
            return None
        assert self.definition is not None
        codec, history, formats = self.definition.state, self._history, self._formats
        self._history = self._formats = 0
        if formats == _UNKNOWN:
            history = 0
        try:
            digest = codec.checksum(self._value) << 32 | history
        except BaseException as error:  # noqa: BLE001 - `to_snapshot` may raise anything
            self.snapshot_problem = str(error) or repr(error)
            return None
        return f"{crc32(codec.label.encode()):x} {formats:x}", digest.to_bytes(8)

    # --- requests

    def result(self, command: CommandId) -> bytes | None:
        """Return the response to a command, if this copy has one. Any thread may call this."""
        return None if self._is_lost or self._is_overruled else self._results.get(command)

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

    @property
    def is_overruled(self) -> bool:
        """Whether the copy is invalid, so that only the log or a peer can rebuild it."""
        return self._is_overruled

    def save(self, retained: AbstractSet[CommandId]) -> Saved | None:
        """Return the object's snapshot; None if the state is invalid or cannot be encoded.

        Args:
            retained: The IDs of the commands that a client may still retry. This method discards
                the cached results of all other commands.
        """
        if self._is_overruled:
            return None
        self.trim_results(retained, RETAINED_BYTES_MAX)
        if (saved := self._stored) is None:
            assert self.definition is not None
            codec = self.definition.state
            try:
                state = memoryview(b"".join(codec.encode(self._value)))
                at_default, shared = codec.at_default(self._value), codec.shared(self._value)
            except BaseException as error:  # noqa: BLE001 - `to_snapshot` may raise anything
                self.snapshot_problem = str(error) or repr(error)
                return None
            header = Header(
                codec.version, at_default=at_default, shared=shared, schema=codec.schema
            )
            saved = Saved(header, state)
        self.snapshot_problem = ""
        header = msgspec.structs.replace(
            saved.header,
            time=self._time,
            history=self._history,
            results=list(self._results.items()),
            backlog=list(self._backlog),
            versions=dict(self._versions),
            executed=self.executed,
            resolved=self._resolved,
            formats=self._formats,
            contract=self._contract_data,
            is_unsaveable=self._is_unsaveable,
        )
        return Saved(header, saved.state)


class _Blocked(Exception):
    """The class cannot execute an entry."""

    def __init__(self, reason: str, remedy: str = "") -> None:
        super().__init__(reason)
        self.remedy = remedy


class _Edited(_Blocked):
    """The class could execute an entry, but perhaps with another effect."""


class _Unverified(_Edited):
    """The log does not say whether the effect would differ."""


def _body(entry: Entry) -> Body:
    body = messages.decode(entry.payload)
    assert body is not None
    return body


def _is_covered(entry: Entry, resolution: Resolution) -> bool:
    is_inside = resolution.first <= entry.position <= resolution.last
    return is_inside and entry.payload.startswith((messages.COMMAND, messages.CONTRACT))


def _resolved(entry: Entry, resolution: Resolution) -> Entry | None:
    """Return a backlog entry as `resolution` changes it; None if the entry is discarded."""
    if not _is_covered(entry, resolution):
        return entry
    if resolution.fingerprints is None or entry.payload.startswith(messages.CONTRACT):
        return None
    body = _body(entry)
    if not body.fingerprints or body.method not in resolution.fingerprints:
        return entry
    contract = checksum(resolution.contract) if resolution.contract else 0
    fingerprints = resolution.fingerprints[body.method]
    body = msgspec.structs.replace(body, fingerprints=fingerprints, contract=contract)
    stamp = messages.STAMP.unpack_from(entry.payload, messages.KIND_SIZE)
    return entry._replace(payload=messages.stamp(body, *stamp))
