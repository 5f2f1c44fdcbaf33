"""`Replicated`: the handle through which an application calls a replicated object's methods."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import lru_cache
from typing import Any, Concatenate, Final, Generic, ParamSpec, TypeVar

import msgspec

from shoal.coordination.errors import ResponseTooLarge
from shoal.runtime.node.client.store import ShoalBackend
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.batching import Batcher
from shoal.runtime.node.objects.definition import Definition, Method, check_name
from shoal.runtime.node.objects.errors import MethodFailed, NotDeployed
from shoal.runtime.node.objects.exceptions import decode_exception, type_name
from shoal.runtime.node.objects.watches import WAIT
from shoal.runtime.node.wire.messages import RequestKind

_T = TypeVar("_T")
_R = TypeVar("_R")
_P = ParamSpec("_P")

#: The successive delays in seconds before the retries of a call that was rejected because a server
#: lacks the method. A server that has just started needs a short time to publish its methods.
PAUSES: Final = (0.05, 0.05, 0.1, 0.2, 0.4, 0.8, 1.4)

#: The first store version that can delete an object.
DELETION_VERSION: Final = 3

_EXECUTED: Final = (messages.RETURNED, messages.RAISED, messages.TOO_LARGE, messages.UNCHANGED)


#: Returns the `Definition` of a class. The results are cached, because applications may create a
#: handle for each call.
_define: Final = lru_cache(maxsize=64)(Definition)


def _reason(response: bytes) -> str:
    if response.startswith(messages.NOT_DEPLOYED):
        return response[1:].decode(errors="replace")
    return "a server is not a `shoal.Node`"


class Caller:
    """Sends method calls to a replicated object, and decodes the results.

    The object's asyncio handle and its blocking handle both use this class.
    """

    def __init__(self, store: ShoalBackend, name: str, cls: type) -> None:
        self.name = check_name(name)
        self.definition = _define(cls) if isinstance(cls, type) else Definition(cls)
        self._store = store
        self._batcher = Batcher(store.send_write)

    def encode(
        self, function: Callable[..., Any], args: Any, kwargs: Any, *, stale: bool
    ) -> tuple[Method, messages.Body]:
        """Validate a call's arguments; return the method's definition and the request body."""
        method = self.definition.find(function)
        if stale and method.writes:
            raise TypeError(
                f"{method.title} is decorated with @shoal.writes, but `stale.call` accepts only "
                "methods decorated with @shoal.reads"
            )
        return method, messages.Body(self.name, method.name, *method.encode_arguments(args, kwargs))

    def encode_watch(
        self, function: Callable[..., Any], args: Any, kwargs: Any
    ) -> tuple[Method, messages.Body]:
        method, request = self.encode(function, args, kwargs, stale=False)
        if method.writes:
            raise TypeError(f"`watch` needs a @shoal.reads method, but {method.title} is a command")
        return method, request

    async def next_response(self, method: Method, request: messages.Body, last: bytes) -> bytes:
        """Return the response to a read, once its result differs from the response `last`."""
        while True:
            seen = last and messages.response_hash(last)
            response = await self.send(
                method, msgspec.structs.replace(request, seen=seen), stale=False
            )
            if response != messages.UNCHANGED:
                # Two servers may encode one set in different orders.
                if not last or self.decode(method, response) != self.decode(method, last):
                    return response
                last = response

    async def accept_replay(self) -> bytes:
        request = messages.encode(messages.ACCEPT, messages.Body(self.name))
        response = await self._store.send_read(request, RequestKind.READ, WAIT)
        if not response.startswith(messages.RETURNED):
            raise NotDeployed(f"the calls of {self.name!r} were not replayed: {_reason(response)}")
        return response

    async def delete(self) -> bytes:
        response = b""
        if await self._store.has_store_version(DELETION_VERSION):
            request = messages.encode(messages.DELETE, messages.Body(self.name))
            response = await self._store.send_write(request)
        if response != messages.RETURNED:
            raise NotDeployed(
                f"{self.name!r} was not deleted, because store version {DELETION_VERSION} is not"
                " active: see `shoal store versions`"
            )
        return response

    async def send(self, method: Method, request: messages.Body, *, stale: bool) -> bytes:
        """Send a method call, and return the encoded response once a server has executed it.

        The call is retried if the servers reject it without executing it, for example because a
        server lacks the method. Raise `NotDeployed` if the last retry is rejected too.
        """
        kind, store = RequestKind.STALE if stale else RequestKind.READ, self._store
        pauses = iter(PAUSES)
        while True:
            if method.writes:
                response = await self._batcher.submit(request, method.calls_max)
            else:
                query = messages.encode(messages.QUERY, request)
                response = await store.send_read(query, kind, WAIT if request.seen else 0.0)
            if response.startswith(_EXECUTED):
                return response
            if (pause := next(pauses, None)) is None:
                break
            await asyncio.sleep(pause)
        raise NotDeployed(f"{method.title} of {self.name!r} was not executed: {_reason(response)}")

    def decode(self, method: Method, response: bytes) -> Any:
        """Decode the response to a call of `method`: return its result, or raise its exception."""
        data = response[1:]
        if response.startswith(messages.RAISED):
            raise decode_exception(data, method.raises)
        if response.startswith(messages.TOO_LARGE):
            raise ResponseTooLarge(data.decode(errors="replace"))
        try:
            return method.result.decode(data)
        except msgspec.DecodeError as error:
            text = f"{method.title} ran, but its result does not match its annotation: {error}"
            raise MethodFailed(type_name(type(error)), text) from None


class StaleReplicated(Generic[_T]):
    """Reads a replicated object from a single replica, which may lack the latest writes."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def call(
        self, method: Callable[Concatenate[_T, _P], _R], /, *args: _P.args, **kwargs: _P.kwargs
    ) -> _R:
        """Call a `@shoal.reads` method. Unlike `Replicated.call`, this call needs no quorum."""
        caller = self._caller
        found, request = caller.encode(method, args, kwargs, stale=True)
        result: _R = caller.decode(found, await caller.send(found, request, stale=True))
        return result


class Replicated(Generic[_T]):
    """A handle for calling the methods of a replicated object, returned by `Node.replicated`.

    Attributes:
        name: The object's name.
        stale: A second handle for the same object. Reads through that handle use a single replica
            and need no quorum. The replica may be out of date.
    """

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self.name = caller.name
        self.stale: StaleReplicated[_T] = StaleReplicated(caller)

    def __repr__(self) -> str:
        return f"<Replicated {self.name!r}: {self._caller.definition.cls.__name__}>"

    async def call(
        self, method: Callable[Concatenate[_T, _P], _R], /, *args: _P.args, **kwargs: _P.kwargs
    ) -> _R:
        """Call a method, and return its result or raise its exception.

        A call of a `@shoal.writes` method is applied exactly once to every server's copy of the
        object. A `@shoal.reads` method runs on one server, and is linearizable.

        Raises:
            TypeError: The method is not decorated with `writes` or `reads`, or an argument does not
                match its annotation or would arrive changed.
            NotDeployed: For three seconds, a voter lacked the method, had other code for it, or
                could not run the object; nothing was executed.
            MethodFailed: The method raised an exception that is neither built in nor covered by the
                decorator's `raises=`. See `MethodFailed` for the other causes.
            ResponseTooLarge: The method ran, but its result is unavailable. The result is too
                large, was discarded before a retry fetched it, or belongs to a deleted object.
            NoAnswer: The cluster did not serve the call within the node's timeout; nothing was
                changed.
            OutcomeUnknown: A call of a `@shoal.writes` method was sent, but no result arrived. The
                method may have run or may still run.
        """
        caller = self._caller
        found, request = caller.encode(method, args, kwargs, stale=False)
        result: _R = caller.decode(found, await caller.send(found, request, stale=False))
        return result

    def watch(
        self, method: Callable[Concatenate[_T, _P], _R], /, *args: _P.args, **kwargs: _P.kwargs
    ) -> AsyncIterator[_R]:
        """Yield the result of a `@shoal.reads` method now, and again whenever the result changes.

            async for stock in shop.watch(Inventory.stock, "pen"):
                if stock > 0:
                    break

        A server reruns the read after commands, so the caller does not poll. Results never go back
        in time, but short-lived ones may be skipped. The iteration raises what `call` raises.
        """
        return self._watch(*self._caller.encode_watch(method, args, kwargs))

    async def _watch(self, method: Method, request: messages.Body) -> AsyncIterator[Any]:
        response = b""
        while True:
            response = await self._caller.next_response(method, request, response)
            yield self._caller.decode(method, response)

    async def accept_replay(self) -> None:
        """Let edited commands replay the logged calls whose original code no server has.

        **This can change the effect of acknowledged commands.** Running the old code once and
        stopping it cleanly does not. The permission covers only the calls that block the leader
        now; if there are none, nothing happens.

        Raises:
            NotDeployed: The object is blocked for another reason, such as a missing method.
            NoAnswer: The cluster did not answer within the node's timeout.
        """
        await self._caller.accept_replay()

    async def delete(self) -> None:
        """Discard the object's state and version on every server, even if it is blocked or stuck.

        The handle's class does not matter. If the name is still in `replicated=`, the next call
        finds a new object.

        Raises:
            NotDeployed: Store version 3 is not active yet.
            NoAnswer: The cluster did not answer within the node's timeout; nothing was changed.
            OutcomeUnknown: The request was sent, but no response arrived.
        """
        await self._caller.delete()
