"""Replicated objects for programs without asyncio."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, TypeAlias, TypeVar

from shoal.runtime.node.objects.definition import Method
from shoal.runtime.node.objects.handle import Caller
from shoal.runtime.node.objects.messages import Body

_T = TypeVar("_T")
_R = TypeVar("_R")
_P = ParamSpec("_P")

_Run: TypeAlias = Callable[[Coroutine[Any, Any, bytes]], bytes]


class StaleReplicated(Generic[_T]):
    """Reads a replicated object from a single replica, which may lack the latest commands."""

    def __init__(self, caller: Caller, run: _Run) -> None:
        self._caller = caller
        self._run = run

    def call(
        self, method: Callable[Concatenate[_T, _P], _R], /, *args: _P.args, **kwargs: _P.kwargs
    ) -> _R:
        """Call a `@shoal.reads` method on a single replica, without requiring a quorum."""
        caller = self._caller
        found, request = caller.encode(method, args, kwargs, stale=True)
        result: _R = caller.decode(found, self._run(caller.send(found, request, stale=True)))
        return result


class Replicated(Generic[_T]):
    """A blocking handle for a replicated object; `Node.replicated` returns it.

    Attributes:
        name: The object's name.
        stale: A handle that reads from a single replica, without a quorum. The replica may be out
            of date.
    """

    def __init__(self, caller: Caller, run: _Run) -> None:
        self._caller = caller
        self._run = run
        self.name = caller.name
        self.stale: StaleReplicated[_T] = StaleReplicated(caller, run)

    def __repr__(self) -> str:
        return f"<Replicated {self.name!r}: {self._caller.definition.cls.__name__}>"

    def call(
        self, method: Callable[Concatenate[_T, _P], _R], /, *args: _P.args, **kwargs: _P.kwargs
    ) -> _R:
        """Call a method of the replicated object, and return its result or raise its exception.

        See `shoal.Replicated` for details.
        """
        caller = self._caller
        found, request = caller.encode(method, args, kwargs, stale=False)
        result: _R = caller.decode(found, self._run(caller.send(found, request, stale=False)))
        return result

    def watch(
        self, method: Callable[Concatenate[_T, _P], _R], /, *args: _P.args, **kwargs: _P.kwargs
    ) -> Iterator[_R]:
        """Yield the result of a read now, and whenever it changes; see `shoal.Replicated.watch`."""
        return self._watch(*self._caller.encode_watch(method, args, kwargs))

    def _watch(self, method: Method, request: Body) -> Iterator[Any]:
        response = b""
        while True:
            response = self._run(self._caller.next_response(method, request, response))
            yield self._caller.decode(method, response)

    def accept_replay(self) -> None:
        """Let edited commands replay logged calls; see `shoal.Replicated.accept_replay`."""
        self._run(self._caller.accept_replay())

    def delete(self) -> None:
        """Discard the object's state on every server; see `shoal.Replicated.delete`."""
        self._run(self._caller.delete())
