r"""A reader for histories of register operations from Jepsen, Maelstrom and Porcupine.

This module interprets a history; `kvstore.testing.edn` parses its syntax. Three formats are
supported, and the format is detected from the start of the input:

- `history.edn` of Jepsen and Maelstrom: one map for each step (the invocation or completion of an
  operation), either at the top level or in a vector.

      {:type :invoke, :f :write, :value 3, :process 4, :time 1000, :index 0}

- `history.txt` and `jepsen.log` of old and new Jepsen versions: one line for each step, as shown
  below. Any text before the process number (4 in these examples) is ignored. Unrelated log messages
  and the steps of the nemesis (Jepsen's fault injector) are skipped.

      INFO  jepsen.util - 4  :invoke  :write  3
      2024-05-02 10:11:12,123{GMT}  INFO  [jepsen worker 4] jepsen.util: 4  :ok  :write  3

- Porcupine's key-value logs: maps that have a `:key` field and the operation `:get`, `:put` or
  `:append`. The initial value of each key is the empty string, so check these logs with
  `Registers("")`.

`:ok` means that the operation took effect, and `:fail` means that it did not. `:info` means that
the outcome is unknown. Such an operation is recorded as never having returned, so it may take
effect at any time after its invocation, or never.

Failed operations are omitted from the history, with one exception. The exception is a
compare-and-set whose `:fail` step contains the operation's arguments, such as `[3 0]`, and no
error. That operation is recorded as a failed comparison, which shows that the register did not hold
the expected value. A compare-and-set that fails with a reason, such as a trailing `:timed-out` or
an `:error`, is omitted.

A test that uses Jepsen's `jepsen.independent` namespace has several keys. In its history, each
value is written as `[key value]`, for example `[7 3]`, `[7 nil]` or `[7 [3 0]]`.

The reader does not open files. Pass a string, bytes or an open file. Bytes must be UTF-8.
Invalid input raises `LogError`, with the line number and the reason.

>>> log = "0 :invoke :read nil\n0 :ok :read 3\n"
>>> [(each.client, each.input, each.output) for each in read_jepsen_log(log)]
[(0, Read(key=None), 3)]
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Iterator
from typing import Any, Final, TypeAlias, assert_never

import attrs

from kvstore.errors import KvstoreError
from kvstore.testing.edn import OTHER, EdnError, Value, read_maps, read_values
from kvstore.testing.histories import UNKNOWN, Operation
from kvstore.testing.models import Append, CompareAndSet, Read, Write

__all__ = ["LogError", "read_jepsen_log"]

# Maximum length of a value on a line of a log. Registers hold numbers and words, so a typical value
# has about ten characters.
VALUE_LENGTH_MAX: Final = 1_000

# Maximum number of operations in one log. Checking a log of this size takes minutes.
OPERATIONS_MAX: Final = 1_000_000

# Matches the start of a history of maps, after an optional comment, enclosing vector or tag.
_MAPS = re.compile(r"(?:\s++|;[^\r\n]*+)*+[\[(]?\s*(?:#[\w./:-]+\s*)?(?:\{\s*[:}]|[\])]\s*$)")

_STEP = re.compile(
    r"(?P<before>^|.*?\s)(?P<process>\d{1,18})[\s,]+:(?P<type>invoke|ok|fail|info)[\s,]+"
    r":(?P<f>[^\s,]+)[\s,]*(?P<value>.*)",
    re.ASCII,
)
# Matches the start of a step in a log whose lines have no prefix.
_NEARLY_STEP = re.compile(r"\s*\d+[\s,]", re.ASCII)

_LINE_END = re.compile(r"\r\n|\r|\n")

_TYPES: Final = (":invoke", ":ok", ":fail", ":info")

_Request: TypeAlias = Read | Write | CompareAndSet | Append
_KINDS: Final[dict[str, type[_Request]]] = {
    "read": Read,
    "get": Read,
    "write": Write,
    "put": Write,
    "cas": CompareAndSet,
    "append": Append,
}


class LogError(KvstoreError):
    """A log is not a valid history of register operations.

    Attributes:
        line: The line number of the error, counted from 1.
        reason: A description of the error.
    """

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"line {line}: {reason}")
        self.line = line
        self.reason = reason


def read_jepsen_log(log: str | bytes | Iterable[str | bytes]) -> tuple[Operation, ...]:
    """Parse a history and return its operations in call order.

    An operation's call and return times are positions in the history, not timestamps. In a text
    log, a position is a line number. In an EDN history, which has one map per invocation or
    completion, a position is the ordinal number of the map.

    Args:
        log: The log as a string, as bytes, or as an iterable of lines (such as an open file).

    Raises:
        LogError: The log has no operations, has an unsupported operation, is too large, is
            malformed, or is inconsistent. For example, a log is inconsistent if a process invokes
            an operation while its previous operation is pending, or completes an operation that it
            did not invoke.
    """
    text = _text(log)
    if "\0" in text[:2]:  # Later ones are noise, such as a crash leaves in a log.
        raise LogError(1, "the file has zero bytes, as in UTF-16: save it as UTF-8")
    reader = _Reader()
    try:
        for step in _steps_of_maps(text) if _MAPS.match(text) else _steps_of_lines(text):
            reader.add(step)
    except EdnError as error:
        raise LogError(_line(text, error.place), str(error)) from None
    if not reader.steps:
        raise LogError(1, _nothing(text))
    return tuple(
        Operation(call.process, call.request, call.called, call.returned, call.output)
        for call in reader.calls
        if not call.is_void
    )


def _text(log: str | bytes | Iterable[str | bytes]) -> str:
    """Return a log as one string, whether it was given as a string, bytes or lines."""
    if isinstance(log, str):
        return log.removeprefix("\ufeff")
    if isinstance(log, bytes):
        return _decoded(log)
    lines = list(log)
    if all(isinstance(line, bytes) for line in lines):
        return _decoded(_joined(lines, b"\n", b""))
    texts = [line if isinstance(line, str) else _decoded(line) for line in lines]
    return str(_joined(texts, "\n", "")).removeprefix("\ufeff")


def _joined(lines: list[Any], end: Any, nothing: Any) -> Any:
    """Join `lines` with `end`, unless they already have line endings. `nothing` is "" or b""."""
    return (nothing if any(line.endswith(end) for line in lines[:-1]) else end).join(lines)


def _decoded(data: bytes) -> str:
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise LogError(line, f"{error}: save the file as UTF-8") from None


def _line(text: str, place: int) -> int:
    """Return the number, counted from 1, of the line that contains the character offset `place`."""
    return len(_LINE_END.findall(text, 0, place)) + 1


def _nothing(text: str) -> str:
    """Return the error message for a log that contains no invocations or completions."""
    if not text.strip():
        return "the history is empty"
    if text.startswith("JEPSEN"):
        return "this is Jepsen's binary store: read history.edn in the same directory"
    begin = text.strip().splitlines()[0][:40]
    return (
        f"the history contains no step such as '4 :invoke :write 3'; the text begins with {begin!r}"
    )


@attrs.frozen
class _Step:
    """One step of a Jepsen process: the invocation or completion of an operation.

    Attributes:
        time: The step's position in the history.
        type: "invoke", "ok", "fail" or "info".
        f: The operation, such as "read".
        values: The step's value, followed by any error details; None if any item is malformed. In a
            text log, the details are the rest of the line, such as `:timed-out`. In an EDN map, the
            details are the `:error` field.
        text: A description of the value, for error messages.
        key: A 1-tuple with the key if the step has a `:key` field; otherwise None.
    """

    line: int
    time: int
    process: int
    type: str
    f: str
    values: tuple[Value, ...] | None
    text: str
    key: tuple[Value] | None = None


def _steps_of_lines(text: str) -> Iterator[_Step]:
    """Parse a Jepsen text log, and yield each invocation and completion of an operation."""
    unread = 0
    is_bare = False
    for number, line in enumerate(_LINE_END.split(text), 1):
        if (found := _STEP.match(line.rstrip())) is None:
            if not unread and _NEARLY_STEP.match(line):
                unread = number
            continue
        if len(found["value"]) > VALUE_LENGTH_MAX:
            raise LogError(number, f"the value has more than {VALUE_LENGTH_MAX} characters")
        is_bare = is_bare or not found["before"].strip()
        try:
            values = read_values(found["value"])
        except EdnError:
            values = None
        process = int(found["process"])
        if is_bare and unread:
            break
        yield _Step(number, number, process, found["type"], found["f"], values, found["value"])
    if is_bare and unread:
        raise LogError(unread, "expected a step such as '4 :invoke :write 3'")


def _steps_of_maps(text: str) -> Iterator[_Step]:
    """Yield the invocations and completions in a Jepsen history; each is one EDN map in `text`."""
    line, seen = 1, 0
    for time, (place, fields) in enumerate(read_maps(text), 1):
        line, seen = line + len(_LINE_END.findall(text, seen, place)), place
        process, kind, f = fields.get(":process"), fields.get(":type"), fields.get(":f")
        if isinstance(process, str) and process.startswith(":"):
            continue  # the nemesis
        if type(process) is not int:
            raise LogError(line, "a step needs a numeric :process")
        if kind not in _TYPES:
            raise LogError(line, f"a step needs a :type, one of {', '.join(_TYPES)}")
        if not isinstance(f, str):
            raise LogError(line, "a step needs an :f, such as :read")
        value, error = fields.get(":value"), fields.get(":error")
        values = (value,) if error is None else (value, error)
        key = (fields[":key"],) if ":key" in fields else None
        yield _Step(
            line, time, process, str(kind)[1:], f.removeprefix(":"), values, _written(value), key
        )


def _written(value: Value) -> str:
    """Return an approximation of a value's source text, for error messages."""
    return "a map, a set or a symbol" if value is OTHER else repr(value)


@attrs.define
class _Call:
    """An operation that a Jepsen client has invoked.

    When the parser reaches the operation's completion in the log, the parser sets `returned` and
    `output`. If the operation must be omitted from the history, the parser sets `is_void` instead.
    If the outcome is unknown, these fields keep their defaults.
    """

    process: int
    f: str
    request: _Request
    called: int
    returned: int | None = None
    output: Any = UNKNOWN
    # Whether the operation failed, so that it had no effect and constrains nothing.
    is_void: bool = False


class _Reader:
    """Builds the list of calls in a Jepsen history, by pairing invocations with completions."""

    def __init__(self) -> None:
        self.steps = 0
        self.calls: list[_Call] = []
        self._open: dict[int, _Call] = {}

    def add(self, step: _Step) -> None:
        """Add one step of the log to the history."""
        self.steps += 1
        process = step.process
        if step.f not in _KINDS:
            raise LogError(step.line, f"the register model has no operation :{step.f[:40]}")
        if step.type == "invoke":
            if process in self._open:
                raise LogError(
                    step.line,
                    f"process {process} invokes an operation before its previous operation has "
                    "completed",
                )
            if len(self.calls) >= OPERATIONS_MAX:
                raise LogError(step.line, f"the history has more than {OPERATIONS_MAX} operations")
            call = _Call(process, step.f, _request(step)[0], step.time)
            self._open[process] = call
            self.calls.append(call)
            return
        known = self._open.pop(process, None)
        if known is None or known.f != step.f:
            raise LogError(step.line, f"process {process} has no :{step.f} open")
        if step.type == "ok":
            _complete(known, step)
        elif step.type == "fail":
            _fail(known, step)


def _complete(call: _Call, step: _Step) -> None:
    """Handle an `:ok` completion by setting the call's return time and output."""
    call.returned = step.time
    match call.request:
        case Read(key):
            request, call.output = _request(step)
            if request.key != key:
                raise LogError(step.line, "the response is for a different key than the invocation")
        case Write() | Append():
            call.output = None
        case CompareAndSet():
            call.output = True
        case _:
            assert_never(call.request)


def _fail(call: _Call, step: _Step) -> None:
    """Handle a `:fail` step by omitting the call from the history.

    The exception is a compare-and-set whose comparison failed, which stays in the history with the
    output False. In that case, `step` repeats the call's arguments and reports no error.
    """
    echoed = _parse(step) if step.f == "cas" else None
    if echoed is not None and echoed[0] == call.request and len(step.values or ()) == 1:
        call.returned, call.output = step.time, False
    else:
        call.is_void = True


def _request(step: _Step) -> tuple[_Request, Hashable]:
    """Parse the operation of one step (an invocation or a completion) in a Jepsen history."""
    if (parsed := _parse(step)) is None:
        raise LogError(step.line, f"invalid value for :{step.f}: {step.text[:40]!r}")
    return parsed


def _parse(step: _Step) -> tuple[_Request, Hashable] | None:
    """Return a step's request and the value that was read, if any; None if it is malformed."""
    kind = _KINDS[step.f]
    key, value = _key_and_value(step, kind)
    if not _is_plain(key):
        return None
    match value:
        case (old, new) if kind is CompareAndSet and _is_plain(old) and _is_plain(new):
            return CompareAndSet(old, new, key), None
        case str() if kind is Append:
            return Append(value, key), None
        case _ if kind in (Read, Write) and _is_plain(value):
            return (Read(key), value) if kind is Read else (Write(value, key), None)
        case _:
            return None


def _key_and_value(step: _Step, kind: type[_Request]) -> tuple[Any, Any]:
    """Return a step's `(key, value)`. The key is None in a history of a single register."""
    value: Any = step.values[0] if step.values else OTHER
    if step.key is not None:
        return step.key[0], value
    match value:
        case (key, (_, _) as pair) if kind is CompareAndSet:
            return key, pair
        case (key, plain) if kind is not CompareAndSet:
            return key, plain
        case _:
            return None, value


def _is_plain(value: Value) -> bool:
    """Return whether a value is a supported scalar, and so can be a register's key or value."""
    return value is not OTHER and not isinstance(value, tuple)
