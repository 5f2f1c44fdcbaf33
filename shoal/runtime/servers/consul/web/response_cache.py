"""Caches the JSON bodies of reads, so that an unchanged result is normally encoded only once.

The cache does not bypass the consistency check, the ACL token check or the wait of a blocking
query. These steps all run first. A server then uses the cached body if the replicated state has not
changed since the body was built; see `ConsulReplica.generation`. An agent without a replica uses
the
cached body if the server returns the same result as before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final, TypeAlias

from attrs import evolve

from shoal.runtime.servers.consul import cache
from shoal.runtime.servers.consul.state.reader import Found
from shoal.runtime.servers.consul.web.reply import Reply
from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import is_long, json_pieces, write_json

#: Returns the cached result of a read for a version of the state, or None.
Lookup: TypeAlias = Callable[[object], Found | None]

#: Query parameters that affect when a read runs, but not its result for a given state.
_TIMING: Final = frozenset({"cached", "consistent", "index", "max_stale", "stale", "wait"})
#: The bytes that Python needs for each string in a cache key, in addition to its characters.
_STRING_OVERHEAD: Final = 128


class JsonBody:
    """The JSON encoding of a value, which any number of responses may share.

    Args:
        value: The value to encode.
        pretty: Whether the JSON is indented.

    Attributes:
        data: The whole encoded body. For a value with more than `response.LONG` items, `data` is
            None until `encode` has returned. If such a value encodes to more than
            `cache.RESULT_MAX` bytes, `data` stays None, and the caller must get the body from
            `pieces`.
        gzipped: The gzip-compressed `data`; None until a response needs the compressed form.
    """

    __slots__ = ("_is_true", "_pretty", "_started", "_steps", "_value", "data", "gzipped")

    def __init__(self, value: Any, *, pretty: bool) -> None:
        self._is_true = bool(value)
        self._pretty = pretty
        self._value: Any = None
        self._steps: Iterator[None] = iter(())
        self._started: Iterator[bytes] | None = None
        self.data: bytes | None = None
        self.gzipped: bytes | None = None
        if is_long(value):
            self._value, self._steps = value, self._encode_pieces()
        else:
            self.data = write_json(value, pretty=pretty)

    def __bool__(self) -> bool:
        """Return the truth value of the object that was encoded, such as False for []."""
        return self._is_true

    async def encode(self) -> None:
        """Encode the value as JSON, one piece per event-loop iteration.

        A small value is already encoded by the constructor. Concurrent calls share the work.
        """
        for _ in self._steps:
            await asyncio.sleep(0)

    def pieces(self) -> Iterator[bytes]:
        """Iterate over the body in chunks; used if the body is too large to keep in `self.data`."""
        started, self._started = self._started, None
        return started or json_pieces(self._value, pretty=self._pretty)

    def _encode_pieces(self) -> Iterator[None]:
        pieces, done, size = json_pieces(self._value, pretty=self._pretty), [], 0
        for piece in pieces:
            done.append(piece)
            size += len(piece)
            if size > cache.RESULT_MAX:
                self._started = chain(done, pieces)  # the first response continues from here
                return
            yield
        self.data, self._value = b"".join(done), None


class ResponseCache:
    """One agent's cache of JSON response bodies, keyed by path, query parameters and ACL token.

    Args:
        pretty: Whether to indent every JSON response, even without the `pretty` query parameter, as
            in development mode.
    """

    def __init__(self, *, pretty: bool) -> None:
        self._pretty = pretty
        self._cache: cache.VersionedCache[Found] = cache.VersionedCache()
        # Long lists that are being encoded. Blocking queries that wake together share them.
        self._encoding: dict[Hashable, tuple[object, Found]] = {}

    async def read(
        self,
        request: Request,
        token: str,
        read: Callable[[Lookup], Awaitable[Reply]],
        render: Callable[[Any], Any] | None,
    ) -> Reply:
        """Run a read, using the cache if possible; the reply's value is the encoded `JsonBody`.

        Args:
            request: The request.
            token: The secret of the request's token.
            read: The function that runs the read, called as `read(lookup)`. The function checks the
                cache by calling `lookup` with a value that identifies the current version of the
                state. `lookup` returns the result that is cached for that version, or None on a
                cache miss.
            render: Converts the result of the read to the value to encode; None encodes the result
                unchanged.
        """
        key = [request.path, token]
        for name, values in request.options.items():
            if name not in _TIMING:
                for value in values:
                    key += name, value
        reply = await read(partial(self._lookup, (*key,)))
        body = reply.found.value
        if type(body) is JsonBody:
            if body.data is None:
                await body.encode()
            return reply
        pretty = self._pretty or request.has("pretty")
        body = JsonBody(body if render is None else render(body), pretty=pretty)
        found = Found(body, reply.found.index, reply.found.watch)
        await self._store((*key,), reply.version, found)
        return evolve(reply, found=found)

    def _lookup(self, key: Hashable, version: object) -> Found | None:
        if (encoding := self._encoding.get(key)) is not None and encoding[0] == version:
            return encoding[1]
        return self._cache.get(key, version)

    async def _store(self, key: tuple[str, ...], version: object, found: Found) -> None:
        """Encode the JSON body in `found` if necessary, and cache it unless it is too large."""
        body: JsonBody = found.value
        if body.data is None:
            self._encoding[key] = encoding = version, found
            try:
                await body.encode()
            finally:
                if self._encoding.get(key) is encoding:
                    del self._encoding[key]
        if body.data is not None and len(body.data) <= cache.RESULT_MAX:
            # The body counts twice, because its compressed form may be added later.
            size = 2 * len(body.data) + sum(4 * len(part) + _STRING_OVERHEAD for part in key)
            size += len(version) if isinstance(version, bytes) else 0
            self._cache.put(key, version, found, size)
