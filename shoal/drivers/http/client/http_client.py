"""A `RaftClient` for the routes of `serve_clients`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping
from http import HTTPStatus
from math import inf
from ssl import SSLContext

from raft import Drop, ProposalDropped
from raft.arguments import check_type
from raft.sessions import encode_reply
from raft.sessions.batches import Batcher, Call
from raft.sessions.lineage import Clusters
from shoal.base import timeouts
from shoal.base.net.certificates import Files
from shoal.drivers.http.client.pool import Pool
from shoal.drivers.http.client.queries import Queries
from shoal.drivers.http.client.streams import Streams
from shoal.drivers.http.wire.bodies import RESPONSE_MAX
from shoal.drivers.http.wire.frames import EXECUTE, QUERY
from shoal.drivers.http.wire.security import authorization, read_security
from shoal.drivers.raft_client import RaftClient


class HttpClient(RaftClient):
    """Sends commands and queries to servers that run `serve_clients`.

    It retries at other servers without applying a command twice. All tasks of one event loop can
    share it. Close it with `async with` or `aclose`. Exactly one of `tls` and `plaintext` is
    required.

    Examples:
        >>> import asyncio, kvstore as kv
        >>> from raft.statemachine import MemoryStorage
        >>> from shoal.drivers import RaftDriver
        >>> from shoal.drivers.http import serve_clients
        >>> async def main():
        ...     server = RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
        ...     async with (
        ...         server,
        ...         serve_clients(server, "127.0.0.1", 0, plaintext=True) as port,
        ...         HttpClient([f"http://127.0.0.1:{port}"], plaintext=True) as client,
        ...     ):
        ...         await client.submit(kv.encode_command(kv.Increment("visits")))
        ...         return await client.query(kv.encode_command(kv.Get("visits")))
        >>> kv.decode_result(asyncio.run(main())).entry.value
        b'1'

    Args:
        urls: The URLs of the servers, such as `https://10.0.0.1:7103`, or of one load balancer.
            With a `dict` from the servers' names to their URLs, the client also follows their hints
            to the leader. You may update the collection in place.
        tls: Three PEM files: the certificate of the servers' CA, this client's certificate, and its
            private key. It uses replaced files within a second. Host names are not verified, so
            the CA must sign only servers' certificates. It may instead be an `ssl.SSLContext` with
            `CERT_REQUIRED`, which may verify host names.
        plaintext: Use no TLS.
        token: The secret of an access token, if the servers' application is a store.
        request_timeout: Seconds after which a command or a query fails.
        retry_timeout: Seconds without a reply after which the client tries another server. The
            default outlasts an election, which would otherwise move a crowd to other servers.
        batch: Whether commands that are submitted in one turn of the loop share a call, which
            waits for its slowest command.

    Raises:
        ValueError: A URL or the token is invalid, or the files cannot be used.
    """

    def __init__(
        self,
        urls: Collection[str] | Mapping[str, str],
        *,
        tls: Files | SSLContext | None = None,
        plaintext: bool = False,
        token: str | None = None,
        request_timeout: float = 10.0,
        retry_timeout: float = 3.0,
        batch: bool = True,
    ) -> None:
        is_collection = isinstance(urls, Collection) and not isinstance(urls, str)
        if not is_collection or not all(isinstance(each, str) for each in urls):
            raise TypeError(f"urls must be a list or a dict of strings, not {type(urls).__name__}")
        certificates = read_security(tls, plaintext=plaintext)
        self._pool = Pool(
            urls,
            certificates,
            retry_timeout,
            self._on_patience,
            self._on_connect,
            authorization(token),
        )
        clusters = self._clusters = self._clusters or Clusters()
        super().__init__(
            self._pool,
            self._execute,
            request_timeout=request_timeout,
            retry_timeout=retry_timeout,
            batch=batch,
        )
        self._retry_timeout = retry_timeout
        self._batcher = Batcher(RESPONSE_MAX)
        self._streams = Streams(self._pool, clusters, retry_timeout, self._on_result_part)
        self._queries = Queries(self._streams, request_timeout, retry_timeout)
        self._has_submitted = False

    async def submit(self, command: bytes) -> bytes:
        """Execute a command at most once, and return the result of `apply`.

        Concurrent commands may be executed in any order. A cancelled command is not retried, but
        may still take effect.

        Raises:
            raft.sessions.CommandFailed: The command ended without a result.
        """
        if not self._has_submitted:
            self._has_submitted = True
            self._pool.stay()  # at the server that has answered the queries
        return await super().submit(command)

    async def query(self, query: bytes) -> bytes:
        """Return the result of the application's `query`. The read is linearizable.

        Raises:
            raft.sessions.CommandFailed: No server has answered. The code is "rejected" if the query
                or its answer is too large, or the application has raised an exception.
        """
        check_type(query, bytes, "query")
        self._own_loop()
        return (await self._queries.run(QUERY, query)).body

    async def aclose(self) -> None:
        """Fail the pending requests with the code "cancelled", and close the connections."""
        self._own_loop()
        self._queries.close()
        try:
            await super().aclose()
        finally:
            with timeouts.shield_from_anyio(self._request_timeout):
                await self._streams.close()

    def _on_patience(self, seconds: float) -> None:
        self._client.be_patient(self._own_loop().time() + seconds)
        self._pump()

    def _on_connect(self) -> None:
        self._queries.on_connect()

    def _on_result_part(self) -> None:
        """A copy of the command would only share the link with its result."""
        self._on_patience(max(self._retry_timeout, self._pool.patient_until - time.monotonic()))

    async def _carry(self, call: Call) -> bytes:
        return await self._execute(call.server, call.encode(), call.timeout)

    async def _execute(self, name: str, data: bytes, seconds: float = inf) -> bytes:
        call = self._streams.start(name, EXECUTE, data, seconds)
        if call.outcome is None:
            call.waiter = asyncio.get_running_loop().create_future()
            try:
                await call.waiter
            finally:
                call.cancel()
        response = self._streams.response(call)
        if response.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
            refusal = ProposalDropped(Drop.TOO_LARGE)
            refusal.args = (f"{Drop.TOO_LARGE.value} of the server or a proxy ({response})",)
            return encode_reply(data, refusal, None)
        if response.status != HTTPStatus.OK:
            raise OSError(str(response))
        return response.body
