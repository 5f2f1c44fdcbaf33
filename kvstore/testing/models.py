"""Sequential models, which specify how a system behaves when operations run one at a time.

This module defines the base class `Model` and models for registers (one key or many), locks, queues
and sets. It also defines the request classes of those models. The module does not depend on the
algorithm that searches for a linearization.

Source: the models of Knossos (knossos/model.clj: register, cas-register, mutex, fifo-queue, set)
and of Porcupine's tests (register, key-value with append).
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, Generic, Literal, Self, TypeAlias, TypeVar, assert_never

import attrs

from kvstore.testing.histories import UNKNOWN, Operation, Unknown

__all__ = [
    "Acquire",
    "Add",
    "Append",
    "CompareAndSet",
    "Contains",
    "Dequeue",
    "Enqueue",
    "Locks",
    "Members",
    "Model",
    "Queues",
    "Read",
    "Registers",
    "Release",
    "Remove",
    "Sets",
    "Write",
]

StateT = TypeVar("StateT", bound=Hashable)
InputT = TypeVar("InputT")
OutputT = TypeVar("OutputT")


class Model(Generic[StateT, InputT, OutputT]):
    """A sequential specification. A subclass must implement `initial` and `step`.

    States must be hashable and must not be modified in place. All methods must be free of side
    effects, because the search calls them in any order and any number of times.
    """

    def initial(self) -> StateT:
        """Return the state before the first operation.

        If the model checks each key separately, this state is the initial state of every key.
        """
        raise NotImplementedError

    def step(
        self, state: StateT, request: InputT, output: OutputT | Literal[Unknown.UNKNOWN]
    ) -> tuple[bool, StateT]:
        """Apply `request` to `state`, and return the pair (is_legal, next_state).

        `is_legal` is true if `output` is a valid response to `request` in `state`.

        If `output` is `UNKNOWN`, the response was not observed, so this method must accept the
        operation. The resulting state is ignored if the output is not legal.
        """
        raise NotImplementedError

    def key(self, request: InputT) -> Hashable:  # noqa: ARG002 - a model of one object has one part
        """Return the key that identifies the part of the system that a request affects.

        Operations on different keys must not influence each other. Each key is checked separately,
        which makes it feasible to check long histories (Horn and Kroening 2015,
        P-compositionality).
        """
        return None

    def is_pure(
        self,
        request: InputT,  # noqa: ARG002 - an unknown request may change anything
        output: OutputT | Literal[Unknown.UNKNOWN],  # noqa: ARG002
    ) -> bool:
        """Return whether an operation with this request and output never changes the state.

        Such an operation is called pure. Reads and rejected requests are examples. Returning True
        for pure operations makes the linearizability check much faster. Returning False is always
        safe.
        """
        return False

    def checks_output(self, request: InputT) -> bool:  # noqa: ARG002 - true of any request
        """Return whether the method `step` checks the observed output of `request`.

        False means that `step` accepts any output for this request.
        """
        return True

    def validate(self, history: Sequence[Operation]) -> None:
        """Raise ValueError if the history has an obvious recording error.

        The default implementation checks nothing.
        """

    def describe_operation(
        self, request: InputT, output: OutputT | Literal[Unknown.UNKNOWN]
    ) -> str:
        """Return a short description of an operation, for reports."""
        return f"{request!r} → {'?' if output is UNKNOWN else repr(output)}"

    def describe_state(self, state: StateT) -> str:
        """Return a short description of a state, for reports."""
        return repr(state)


# --- registers


@attrs.frozen
class Read:
    """A request that returns a register's value. An unwritten register has its initial value."""

    key: Hashable = None


@attrs.frozen
class Write:
    """A request to write `value` to the register `key`. The model ignores the write's response.

    To represent a deletion, write the initial value of a register, which is None by default.
    """

    value: Hashable
    key: Hashable = None


@attrs.frozen
class CompareAndSet:
    """A request that writes `new` if the register holds `old`, and returns whether it wrote."""

    old: Hashable
    new: Hashable
    key: Hashable = None


@attrs.frozen
class Append:
    """A request to append `suffix` to a string or bytes value. The model ignores the response.

    If the current value is None, the new value is `suffix`.
    """

    suffix: Any
    key: Hashable = None


RegisterInput: TypeAlias = Read | Write | CompareAndSet | Append


class Registers(Model[Any, RegisterInput, Any]):
    """A model with one register per key, supporting read, write, compare-and-set and append.

    With one key, this models a single register. With many keys, it models a key-value store that
    has no multi-key transactions.

    >>> model = Registers()
    >>> model.step("a", CompareAndSet("a", "b"), output=True)
    (True, 'b')
    >>> model.step("a", Read(), output="b")
    (False, 'a')
    """

    def __init__(self, initial: Hashable = None) -> None:
        self._initial = initial

    def initial(self) -> Any:
        """Return the value of a register before the first write."""
        return self._initial

    def key(self, request: RegisterInput) -> Hashable:
        """Return the key of the register."""
        return request.key

    def checks_output(self, request: RegisterInput) -> bool:
        """Return False for writes and appends, whose output is ignored, and True otherwise."""
        return not isinstance(request, Write | Append)

    def is_pure(self, request: RegisterInput, output: Any) -> bool:
        """Return True for reads and for compare-and-sets that failed."""
        return isinstance(request, Read) or (isinstance(request, CompareAndSet) and output is False)

    def step(self, state: Any, request: RegisterInput, output: Any) -> tuple[bool, Any]:
        """Apply `request` to a register that holds `state`; see `Model.step`.

        Return whether `output` is a legal result, and the register's new value.
        """
        match request:
            case Read():
                return output is UNKNOWN or output == state, state
            case Write(value):
                return True, value
            case CompareAndSet(old, new):
                matched = state == old
                return output is UNKNOWN or output == matched, new if matched else state
            case Append(suffix):
                return True, suffix if state is None else state + suffix
            case _:
                assert_never(request)

    def describe_operation(self, request: RegisterInput, output: Any) -> str:
        """Return a description such as `write(3)`, `read → 3`, `cas(3, 4) → ok`."""
        match request:
            case Read():
                return f"read → {'?' if output is UNKNOWN else repr(output)}"
            case Write(value):
                return f"write({value!r}){_open(output)}"
            case CompareAndSet(old, new):
                return f"cas({old!r}, {new!r}){_said(output)}"
            case Append(suffix):
                return f"append({suffix!r}){_open(output)}"
            case _:
                assert_never(request)


# --- locks


class _LockRequest:
    """The base class of `Acquire` and `Release`; `key` must be passed by name.

    These classes take `(owner, key)`, whereas `kvstore.Lock` takes the key first, so positional
    arguments are easily swapped.
    """

    __slots__ = ()

    def __new__(cls, owner: Hashable = None, *key: Hashable, **_: Hashable) -> Self:
        if key:
            raise TypeError(
                f"{cls.__name__} takes the owner first, unlike kvstore.Lock: "
                f"write {cls.__name__}(owner={owner!r}, key={key[0]!r}) if that is what you mean"
            )
        return super().__new__(cls)


@attrs.frozen
class Acquire(_LockRequest):
    """A request to acquire a lock. It returns True if the owner acquired the lock.

    Use keyword arguments: `Acquire(owner=..., key=...)`.
    """

    owner: Hashable
    key: Hashable = None


@attrs.frozen
class Release(_LockRequest):
    """A request to release a lock. It returns True if the owner held and released the lock.

    Use keyword arguments: `Release(owner=..., key=...)`.
    """

    owner: Hashable
    key: Hashable = None


LockInput: TypeAlias = Acquire | Release


class Locks(Model[Hashable, LockInput, bool]):
    """A model with one lock per key. A lock has at most one owner at a time.

    Args:
        reentrant: Whether `Acquire` returns True if the owner already holds the lock. As in Consul,
            one release frees the lock, even if the owner acquired the lock several times.

    >>> Locks().step("alice", Acquire(owner="bob"), output=True)
    (False, 'alice')
    """

    def __init__(self, *, reentrant: bool = False) -> None:
        self._reentrant = reentrant

    def initial(self) -> Hashable:
        """Return None, which represents a free lock."""
        return None

    def key(self, request: LockInput) -> Hashable:
        """Return the key of the lock."""
        return request.key

    def validate(self, history: Sequence[Operation]) -> None:
        """Raise ValueError if a request's `owner` is None, or if `owner` and `key` seem swapped.

        The two fields seem swapped if the history has several clients, and in every request the
        client's name equals `key` and differs from `owner`.
        """
        requests: list[tuple[Hashable, Any]] = [(each.client, each.input) for each in history]
        if any(request.owner is None for _, request in requests):
            raise ValueError(
                "the owner of a lock must not be None, because None represents a free lock"
            )
        if len({client for client, _ in requests}) > 1 and all(
            request.key == client != request.owner for client, request in requests
        ):
            raise ValueError(
                "every lock is named after its client, so owner and key seem to be swapped: "
                "write Acquire(owner=..., key=...)"
            )

    def is_pure(self, request: LockInput, output: Any) -> bool:  # noqa: ARG002 - the model's
        """Return True if the `Acquire` or `Release` failed, and so left the lock unchanged.

        A failed request has the output False.
        """
        return output is False

    def step(self, state: Hashable, request: LockInput, output: Any) -> tuple[bool, Hashable]:
        """See `Model.step`."""
        match request:
            case Acquire(owner):
                granted = state is None or (self._reentrant and state == owner)
                return output is UNKNOWN or output == granted, owner if granted else state
            case Release(owner):
                granted = state is not None and state == owner
                return output is UNKNOWN or output == granted, None if granted else state
            case _:
                assert_never(request)

    def describe_operation(self, request: LockInput, output: Any) -> str:
        """Return a description such as `acquire('alice') → ok`."""
        verb = "acquire" if isinstance(request, Acquire) else "release"
        return f"{verb}({request.owner!r}){_said(output)}"

    def describe_state(self, state: Hashable) -> str:
        """Return a description such as `held by 'alice'` or `free`."""
        return "free" if state is None else f"held by {state!r}"


# --- queues


@attrs.frozen
class Enqueue:
    """A request that appends `value` to the queue. The model does not check the response."""

    value: Hashable
    key: Hashable = None


@attrs.frozen
class Dequeue:
    """A request that removes and returns the queue's oldest value (None if the queue is empty)."""

    key: Hashable = None


QueueInput: TypeAlias = Enqueue | Dequeue


class Queues(Model[tuple[Hashable, ...], QueueInput, Any]):
    """A model with one first-in-first-out queue per key.

    >>> Queues().step(("a", "b"), Dequeue(), output="b")
    (False, ('b',))
    """

    def initial(self) -> tuple[Hashable, ...]:
        """Return the empty queue."""
        return ()

    def key(self, request: QueueInput) -> Hashable:
        """Return the key that identifies the queue on which `request` operates."""
        return request.key

    def checks_output(self, request: QueueInput) -> bool:
        """Return False for an enqueue, whose output is ignored, and True for a dequeue."""
        return not isinstance(request, Enqueue)

    def step(
        self, state: tuple[Hashable, ...], request: QueueInput, output: Any
    ) -> tuple[bool, tuple[Hashable, ...]]:
        """Apply an enqueue or a dequeue, and return (is_legal, next_state); see `Model.step`."""
        match request:
            case Enqueue(value):
                return True, (*state, value)
            case Dequeue():
                head = state[0] if state else None
                return output is UNKNOWN or output == head, state[1:]
            case _:
                assert_never(request)

    def describe_operation(self, request: QueueInput, output: Any) -> str:
        """Return a description such as `enqueue(3)`, `dequeue → 3`."""
        match request:
            case Enqueue(value):
                return f"enqueue({value!r}){_open(output)}"
            case Dequeue():
                return f"dequeue → {'?' if output is UNKNOWN else repr(output)}"
            case _:
                assert_never(request)


# --- sets


@attrs.frozen
class Add:
    """A request that adds `element` to the set, and returns whether the element was new."""

    element: Hashable
    key: Hashable = None


@attrs.frozen
class Remove:
    """A request that removes `element` from the set, and returns whether it was present."""

    element: Hashable
    key: Hashable = None


@attrs.frozen
class Contains:
    """A request that returns whether `element` is in the set."""

    element: Hashable
    key: Hashable = None


@attrs.frozen
class Members:
    """A request that returns all elements of the set, as a frozenset."""

    key: Hashable = None


SetInput: TypeAlias = Add | Remove | Contains | Members


class Sets(Model[frozenset[Hashable], SetInput, Any]):
    """A model with one set per key.

    >>> Sets().step(frozenset({1}), Add(1), output=True)
    (False, frozenset({1}))
    """

    def initial(self) -> frozenset[Hashable]:
        """Return the empty set."""
        return frozenset()

    def key(self, request: SetInput) -> Hashable:
        """Return the key that identifies the set on which `request` operates."""
        return request.key

    def is_pure(self, request: SetInput, output: Any) -> bool:
        """Return whether the operation is known to have left the set unchanged.

        The result is True for a read, and for an addition or removal whose `output` is False.
        """
        return isinstance(request, Contains | Members) or output is False

    def step(
        self, state: frozenset[Hashable], request: SetInput, output: Any
    ) -> tuple[bool, frozenset[Hashable]]:
        """See `Model.step`."""
        answer: Any
        match request:
            case Add(element):
                answer, after = element not in state, state | {element}
            case Remove(element):
                answer, after = element in state, state - {element}
            case Contains(element):
                answer, after = element in state, state
            case Members():
                answer, after = state, state
            case _:
                assert_never(request)
        return output is UNKNOWN or output == answer, after

    def describe_operation(self, request: SetInput, output: Any) -> str:
        """Return a description such as `add(3) → ok`, `members → {1, 2}`."""
        match request:
            case Add(element):
                return f"add({element!r}){_said(output)}"
            case Remove(element):
                return f"remove({element!r}){_said(output)}"
            case Contains(element):
                return f"contains({element!r}){_said(output)}"
            case Members():
                return f"members → {'?' if output is UNKNOWN else self.describe_state(output)}"
            case _:
                assert_never(request)

    def describe_state(self, state: frozenset[Hashable]) -> str:
        """Format the set as a string such as `{1, 2}`, with the elements sorted by their `repr`."""
        return "{" + ", ".join(sorted(map(repr, state))) + "}"


def _said(output: Any) -> str:
    """Return the end of an operation's label, which shows the operation's boolean `output`."""
    if output is UNKNOWN:
        return " → ?"
    return " → ok" if output else " → refused"


def _open(output: Any) -> str:
    """Return an arrow and a question mark if `output` is `UNKNOWN`, and "" otherwise."""
    return " → ?" if output is UNKNOWN else ""
