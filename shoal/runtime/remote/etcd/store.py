"""`EtcdStore`: the store interface of `shoal.coordination`, on etcd's version 3 API."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from secrets import randbits
from typing import Any, Final

from attrs import evolve

from kvstore.change import Cause, Event
from kvstore.commands import (
    Check,
    Command,
    Count,
    Delete,
    DeleteRange,
    Get,
    Keys,
    Operation,
    Put,
    Range,
    Txn,
)
from kvstore.entry import Entry
from kvstore.refusals import Compacted, Malformed, TxnFailed
from kvstore.results import GetOk, KeysOk, RangeOk, Result, TxnOk
from shoal.base import timeouts
from shoal.coordination.backends.backend import DeletionLog, Position, expect
from shoal.coordination.errors import NoAnswer, StoreRefused, WatchLost
from shoal.coordination.holds.claim import SHORT_LINE
from shoal.errors import Unreachable
from shoal.remote.base import CLOSED
from shoal.remote.url import Url
from shoal.runtime.etcd_api import pb
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.etcd import endpoints, requests, results
from shoal.runtime.remote.etcd.deletions import EtcdDeletionLog
from shoal.runtime.remote.etcd.dialer import Dialer
from shoal.runtime.remote.etcd.endpoints import Endpoints, Method
from shoal.runtime.remote.etcd.first_pages import FirstPages
from shoal.runtime.remote.etcd.namespace import Namespace
from shoal.runtime.remote.etcd.transport import RpcError
from shoal.runtime.remote.etcd.watches import Subscription, WatchStream

#: The maximum time in seconds that `EtcdStore.open` waits for a healthy endpoint.
CONNECT_TIME = 10.0

#: Seconds between two checks of the current endpoint and of the watches.
CHECK_INTERVAL: Final = 2.0

#: No restore takes fewer seconds than this, so `detect_restore` may rely on a response this old.
RESTORE_TIME_MIN: Final = 0.1

#: The number of keys in the first page of a paginated range read, and the target size of later
#: pages in bytes.
FIRST_PAGE, PAGE_BYTES = 256, 4 << 20

#: The maximum number of attempts for a request that restarts after a concurrent change or a
#: compaction.
ATTEMPTS: Final = 10

_HANDSHAKE: Final = {
    "etcd": "if the server uses TLS, write etcds://",
    "etcds": "the TLS handshake may have failed: check that the server uses TLS, and whether it"
    " requires a client certificate",
}

_REPLACED: Final = "the store was replaced by a store with a different history"

#: The first hexadecimal digits of the lease IDs of registrations, barriers and keys with a TTL.
#: They tell such keys from those of contenders.
_MARK: Final = "72656769"

#: The same for contenders. A key with neither mark may be another program's contender or
#: registration: both are often named after their lease.
_CONTENDER_MARK: Final = "686f6c64"


class EtcdStore(BackgroundStore):
    """A client of an etcd cluster; see `connect` for the arguments.

    Each store session is implemented as an etcd lease.
    """

    resolves_writes = False
    has_deletion_logs = True
    small_value_max = 1024  # etcd does not report its limit on the size of a request

    def __init__(
        self, name: str, url: Url, dialer: Dialer, timeout: float, login: tuple[str, str] | None
    ) -> None:
        super().__init__(name)
        self._url = url
        self.runs_inline = dialer.is_thread_safe
        self._namespace = namespace = Namespace(url.path)
        self._endpoints = Endpoints(self, url.addresses, dialer, timeout, login, namespace.prefix)
        self._first_pages = FirstPages(self.read)
        self._stream: WatchStream | None = None
        self._deletion_logs: dict[str, EtcdDeletionLog] = {}

    async def open(self) -> None:
        """Connect to an etcd endpoint that can reach a quorum of its cluster."""
        if await self._endpoints.connect(min(self._endpoints.timeout, CONNECT_TIME)) is None:
            errors = self._endpoints.describe_errors()
            if any(sign in errors for sign in ("closed", "reset", "Broken pipe", "TSI_", "Unwrap")):
                errors += f"; {_HANDSHAKE[self._url.scheme]}"
            raise Unreachable(f"cannot reach etcd: {errors}")
        self.spawn(self._monitor())

    async def disconnect(self) -> None:
        if self._stream is not None:
            self._stream.close(RpcError("CANCELLED", CLOSED))
        self._endpoints.close()

    async def _monitor(self) -> None:
        """Periodically check that the current endpoint responds, and cancel unused watches.

        The endpoint is probed only if no request has succeeded in the last `CHECK_INTERVAL`
        seconds. The probe is needed because a watch cannot distinguish an unresponsive endpoint
        from keys that do not change.
        """
        while True:
            responses = self._endpoints.responses
            await asyncio.sleep(CHECK_INTERVAL)
            if self._endpoints.responses == responses:
                await self._endpoints.check()
            for prefix, log in tuple(self._deletion_logs.items()):
                if log.close_if_unused():
                    del self._deletion_logs[prefix]
            if (stream := self._stream) is not None:
                if self._endpoints.link not in {None, stream.link}:
                    stream.close(RpcError("CANCELLED", "the endpoint has changed"))
                stream.maintain()

    async def _call(self, method: Method, request: Any, *, is_repeatable: bool = True) -> Any:
        if not isinstance(request, bytes):
            request = self._namespace.enter(request).SerializeToString()
        response = await self._endpoints.call(method, request, is_repeatable=is_repeatable)
        return self._namespace.leave(response)

    # --- reads and writes

    async def read(
        self, command: Operation, *, stale: bool = False, actor: str | None = None
    ) -> Result:
        if type(command) is Get and actor is None and self.runs_inline:  # the most frequent read
            request = requests.range_request(command, stale=stale)
            try:
                found = await self._call(endpoints.RANGE, request)
            except RpcError as error:
                return results.refusal(command, error)
            return results.read_result(command, found, found.header.revision)
        if not _only_reads(command):
            return Malformed("command", f"{type(command).__name__} is not a read")
        work = self._execute(command, stale, actor)
        return await (work if self.runs_inline else self.run(work))

    async def write(self, command: Command, *, actor: str | None = None) -> Result:
        """Apply a command at most once; see `Backend.write`."""
        work = self._execute(command, False, actor)
        return await (work if self.runs_inline else self.run(work))

    async def _execute(self, command: Any, stale: bool, actor: str | None) -> Result:  # noqa: PLR0911
        if actor is not None:
            raise requests.unsupported("actor=; pass user= and password= to `connect` instead")
        try:
            if isinstance(command, Put) and _is_plain(command):
                request = requests.put_request(command, {})
                response = await self._call(endpoints.PUT, request, is_repeatable=False)
                return results.put_result(command, 0, response, response.header.revision)
            if isinstance(command, Get | Range | Count):
                request = requests.range_request(command, stale=stale)
                response = await self._call(endpoints.RANGE, request)
                return results.read_result(command, response, response.header.revision)
            if isinstance(command, Delete | DeleteRange) and not requests.guarded([command]):
                # Above its quota, etcd 3.4 refuses every transaction, but not a plain deletion.
                request = requests.delete_request(command)
                response = await self._call(endpoints.DELETE, request, is_repeatable=False)
                return results.delete_result(response)
            if isinstance(command, Keys):
                return await self._keys(command, stale)
            if isinstance(command, Txn):
                return await self._transact(command)
            done = await self._transact(Txn(then=(command,)))
            return done.errors[0].refusal if isinstance(done, TxnFailed) else done.results[0]
        except RpcError as error:
            return results.refusal(command, error)

    async def _transact(self, txn: Txn) -> TxnOk | TxnFailed:
        builder = requests.TxnBuilder()
        puts = [each for each in requests.walk(txn) if isinstance(each, Put)]
        builder.leases = {put.ttl: 0 for put in puts if isinstance(put.ttl, int)}
        if builder.leases:
            builder.build(txn)  # raises before a lease is granted
            for ttl in builder.leases:
                builder.leases[ttl] = await self._grant(ttl, _MARK)
        for _ in range(ATTEMPTS):
            request, is_nested = builder.request(txn)
            response = await self._call(endpoints.TXN, request, is_repeatable=_only_reads(txn))
            reader = results.TxnReader(builder.leases, response.header.revision)
            if is_nested:
                response = response.responses[0].response_txn
            if (result := reader.read(txn, response, is_flat=requests.is_flat(txn))) is not None:
                return result
            builder.absent = reader.absent | (builder.absent - reader.present)
        raise NoAnswer(
            "the keys of the transaction's conditional deletions changed during every attempt",
            sent=True,
        )

    async def _keys(self, command: Keys, stale: bool) -> Result:
        """List key names.

        etcd cannot group keys by a separator, so this method reads the keys and groups them itself.
        """
        selection = Range(
            command.prefix, after=command.after, revision=command.revision, keys_only=True
        )
        prefix, separator, after = command.prefix, command.separator, command.after
        names: dict[str, None] = {}
        while True:
            found = await self._execute(evolve(selection, limit=1001), stale, None)
            if not isinstance(found, RangeOk):
                return found
            for key in found.keys:
                head, cut, _ = (
                    key[len(prefix) :].partition(separator) if separator else ("", "", "")
                )
                if (name := prefix + head + cut if cut else key) != after:
                    names[name] = None
            is_cut = command.limit is not None and len(names) > command.limit
            if is_cut or found.next is None:
                page = tuple(names)[: command.limit]
                return KeysOk(page, page[-1] if is_cut else None, found.revision, found.revision)
            selection = evolve(selection, after=found.next, revision=found.revision)

    async def _select(self, selection: Range, *, stale: bool) -> tuple[Sequence[Entry], int]:
        """Read a key range in pages, all at one revision; return the entries and the revision.

        A selection that sets `max_bytes` or is not sorted by key is read in a single request.
        """
        if selection.sort != "key" or selection.max_bytes is not None:
            return await super()._select(selection, stale=stale)
        entries: list[Entry] = []
        size, limit = FIRST_PAGE, selection.limit
        while True:
            page = evolve(
                selection, limit=size if limit is None else min(size, limit - len(entries))
            )
            found = expect(await self.read(page, stale=stale), RangeOk)
            entries += found.entries
            if found.next is None or len(entries) == limit:
                return entries, found.revision
            # etcd counts the remaining keys for each page, so small pages would take quadratic
            # time.
            used = sum(len(each[0]) + len(each[1]) + 32 for each in found.records)
            size = max(1, min(8 * size, size * PAGE_BYTES // used))
            selection = evolve(selection, after=found.next, revision=found.revision)

    async def select_many(
        self, selections: Sequence[Range]
    ) -> tuple[Sequence[Sequence[Entry]], int]:
        pages = await self._first_pages.read(selections)
        return [page.entries for page in pages], pages[0].revision

    async def revision(self) -> int:
        """Return the current revision, even if the etcd user has no read permission."""
        return int((await self._header()).revision)

    async def _header(self) -> Any:
        """Send a linearizable request to etcd, and return the header of the response."""
        with suppress(RpcError):
            return (await self._call(endpoints.RANGE, self._endpoints.probe)).header
        return (await self._checked(endpoints.TXN, endpoints.EMPTY_TXN)).header

    async def detect_restore(self) -> None:
        """Compare etcd's history with the known one, because gRPC reconnects without notice."""
        if asyncio.get_running_loop().time() - self._endpoints.confirmed_at > RESTORE_TIME_MIN:
            await self._compared_header()

    async def _compared_header(self) -> Any:
        known = self._endpoints.revision
        header = await self._header()
        await self._endpoints.compare_history(header, known)
        return header

    async def _checked(self, method: Method, request: Any) -> Any:
        try:
            return await self._call(method, request)
        except RpcError as error:
            raise StoreRefused(error.text, results.refusal(None, error)) from None

    def line_prefix(self, kind: str, name: str) -> str:
        """Return the key prefix of the wait queue of a resource, such as a lock or a semaphore.

        Locks and elections use the prefix `NAME/`, as etcd's own locks and elections do.
        """
        if kind in {"semaphore", "barrier"}:
            return f"{name}.{kind}/"
        return f"{name}/"

    def is_ticket(self, entry: Entry) -> bool:
        """Also accept the keys of etcd's own recipes, which are named after their lease."""
        lease = requests.lease_of(entry.owner)
        if not lease or entry.owner.startswith(_MARK):
            return False
        is_etcds = entry.key.rpartition("/")[2] in {f"{lease:x}", entry.owner, str(lease)}
        return is_etcds or super().is_ticket(entry)

    async def wait_queue_above(self, key: str) -> str | None:
        """Look for a contender among the first keys of each directory above `key`."""
        for prefix in (key[: at + 1] for at, char in enumerate(key) if at and char == "/"):
            found = await self.read(Range(prefix, limit=SHORT_LINE, keys_only=True))
            for entry in found.entries if isinstance(found, RangeOk) else ():  # or no permission
                is_child = "/" not in entry.key.removeprefix(prefix)
                if is_child and entry.owner.startswith(_CONTENDER_MARK) and self.is_ticket(entry):
                    return prefix
        return None

    # --- leases

    async def open_session(self, ttl: float, name: str) -> str:
        """Grant a lease, with `ttl` rounded up to whole seconds. `name` is ignored."""
        del name
        return requests.session_of(await self._grant(round(ttl * 1000), _CONTENDER_MARK))

    async def open_marked_session(self, ttl: float, name: str) -> str:
        """Grant a lease whose ID begins with `_MARK`."""
        del name
        return requests.session_of(await self._grant(round(ttl * 1000), _MARK))

    async def _grant(self, milliseconds: int, mark: str) -> int:
        """Grant a lease whose ID begins with `mark`. A retry is harmless: unused leases expire."""
        while True:
            id_ = int(mark, 16) << 32 | randbits(32)
            request = pb.LeaseGrantRequest(TTL=-(-milliseconds // 1000), ID=id_)
            try:
                response = await self._checked(endpoints.GRANT, request)
            except StoreRefused as error:
                if "lease already exists" not in str(error):  # also after a lost response
                    raise
            else:
                await self._endpoints.compare_history(response.header)
                return int(response.ID)

    async def renew_session(self, session: str) -> bool:
        """Renew the session's lease; return False if the lease has expired or was revoked."""
        request = pb.LeaseKeepAliveRequest(ID=requests.lease_of(session))
        for _ in range(ATTEMPTS):
            response = await self._checked(endpoints.KEEP_ALIVE, request)
            if response.TTL <= 0:
                return False
            # A leader renews leases without a quorum, so a deposed leader may have responded.
            if (await self._compared_header()).raft_term <= response.header.raft_term:
                return True
        raise NoAnswer("the leader changed during every attempt to renew the lease", sent=True)

    async def lease_ttl(self, session: str) -> float | None:
        """Return a lease's granted TTL in seconds, or None if the lease no longer exists."""
        request = pb.LeaseTimeToLiveRequest(ID=requests.lease_of(session))
        response = await self._checked(endpoints.TIME_TO_LIVE, request)
        return None if response.TTL < 0 else float(response.grantedTTL)

    # --- watches

    def _current_stream(self) -> WatchStream | None:
        """Return the watch stream to the current etcd endpoint, opening the stream if necessary.

        Return None if this client currently has no usable connection to an endpoint.
        """
        stream, link = self._stream, self._endpoints.link
        if link is not None and (stream is None or stream.end or stream.link is not link):
            if stream is not None:
                stream.close(RpcError("CANCELLED", "the endpoint has changed"))
            self._stream = WatchStream(link, self._namespace)
        return None if link is None else self._stream

    async def _subscribe(
        self, selection: tuple[bytes, bytes], after: int | None, *, only_deletions: bool = False
    ) -> tuple[WatchStream, Subscription]:
        """Create an etcd watch, and wait until etcd confirms the watch.

        Return the gRPC stream that carries the watch, and the watch's `Subscription`.

        Raises:
            NoAnswer: No endpoint is healthy, the endpoint failed before confirming the watch, or
                the authentication token has expired.
            StoreRefused: etcd rejected the watch, for example because the user lacks read
                permission.
        """
        self.check_running()
        await self._endpoints.connect(self._endpoints.timeout)
        if (stream := self._current_stream()) is None:
            raise NoAnswer(self._endpoints.describe_errors(), sent=False)
        subscription = stream.subscribe(selection, after, only_deletions=only_deletions)
        try:
            await subscription.wait(endpoints.WRITE_TIME)
            if subscription.id is not None:
                if not subscription.header.cluster_id:  # `etcd grpc-proxy` has merged two watches
                    subscription.header = await self._header()
                return stream, subscription
        except BaseException:
            stream.cancel(subscription)
            raise
        error = subscription.end or RpcError("DEADLINE_EXCEEDED", "no response in time")
        stream.cancel(subscription)
        if subscription.header is not None and not endpoints.is_token_error(error.text):
            # etcd 3.4 also reports an expired token as a missing permission.
            read = pb.RangeRequest(key=selection[0], range_end=selection[1], count_only=True)
            await self._checked(endpoints.RANGE, read)
            if self._endpoints.link is stream.link:
                raise StoreRefused(f"etcd rejects the watch: {error}", results.Rejected(error.text))
        elif error.code != "CANCELLED":
            self._endpoints.fail(stream.link, error)
        await asyncio.sleep(endpoints.RETRY_PAUSE)
        raise NoAnswer(error.text, sent=True)

    async def changes(
        self, selection: Range, after: Position, timeout: float
    ) -> tuple[Sequence[Event], Position]:
        """Wait for changes; see `Backend.changes`."""
        return await self.run(self._changes(requests.bounds(selection), after, timeout))

    async def _changes(
        self, selection: tuple[bytes, bytes], after: Position, timeout: float
    ) -> tuple[Sequence[Event], Position]:
        self.check_running()
        stream = self._stream
        subscription = None if stream is None else stream.resume(selection, after.revision)
        if stream is None or subscription is None:
            stream, subscription = await self._subscribe(selection, after.revision)
            try:
                await self._check_history(subscription, after)
            except BaseException:
                stream.cancel(subscription)
                raise
        position = after.revision
        try:
            if not subscription.events and subscription.end is None:
                await subscription.wait(timeout)
            events, position = subscription.take(), subscription.revision
        finally:
            if subscription.end is None:
                stream.park(subscription, position)
        if not events and subscription.is_compacted:
            raise WatchLost(f"changes after revision {after.revision} are compacted")
        if not events and subscription.end is not None:
            await asyncio.sleep(endpoints.RETRY_PAUSE / 10)
        return events, Position(position, frozenset({f"{subscription.header.cluster_id:x}"}))

    async def _check_history(self, subscription: Subscription, after: Position) -> None:
        """Raise `WatchLost` if a new watch would miss changes made since the position `after`.

        Changes are missed if etcd has compacted them, or if the cluster was replaced. A different
        cluster ID, or a current revision lower than that of `after`, indicates a replacement.
        """
        header = subscription.header
        if after.origin and f"{header.cluster_id:x}" not in after.origin:
            raise WatchLost(_REPLACED)
        if header.revision < after.revision and await self.revision() < after.revision:
            raise WatchLost(_REPLACED)
        if header.revision > after.revision > 0:
            # etcd accepts a watch that starts at the compacted revision, but loses its deletions.
            read = pb.RangeRequest(
                key=subscription.selection[0], revision=after.revision, serializable=True
            )
            try:
                await self._call(endpoints.RANGE, read)
            except RpcError as error:
                if isinstance(results.refusal(None, error), Compacted):
                    text = f"changes after revision {after.revision} are compacted"
                    raise WatchLost(text) from None

    def deletion_log(self, prefix: str, *, create: bool) -> DeletionLog | None:
        """Return a log of the keys deleted under `prefix`; see `Backend.deletion_log`."""
        log = self._deletion_logs.get(prefix)
        if log is None and create:
            bounds = requests.bounds(Range(prefix))
            subscribe = partial(self._subscribe, bounds, None, only_deletions=True)
            log = self._deletion_logs[prefix] = EtcdDeletionLog(subscribe)
        return log if log is not None and (create or log.is_open) else None

    async def wait_for_change(
        self,
        selection: Range,
        after: int,
        timeout: float,
        matches: Callable[[Event], bool] = lambda _: True,
    ) -> int | None:
        """Wait for a change; see `Backend.wait_for_change`.

        If a watch starts at a past revision, etcd may delay the first events by up to 100 ms. This
        delay would slow down the handoff of a lock to the next waiter. If `selection` is a single
        key, the watch therefore starts at the current revision. A separate read then detects
        changes between the revision `after` and the start of the watch.
        """
        bounds = requests.bounds(selection)
        if bounds[1] or selection.start is None:
            return await super().wait_for_change(selection, after, timeout, matches)
        with suppress(TimeoutError):
            async with timeouts.timeout(timeout):
                stream, subscription = await self._subscribe(bounds, None)
                try:
                    return await self._next_change(subscription, selection, after, timeout, matches)
                finally:
                    stream.cancel(subscription)
        return None

    async def _next_change(
        self,
        subscription: Subscription,
        selection: Range,
        after: int,
        timeout: float,
        matches: Callable[[Event], bool],
    ) -> int | None:
        assert selection.start is not None
        if subscription.header.revision > after:
            now = expect(await self.read(Get(selection.start), stale=True), GetOk)
            if now.revision < subscription.header.revision:
                return None
            past = await self._past_change(selection.start, now, after)
            if past is not None and matches(past):
                return past.revision
            if past is not None or now.entry is None:  # only the history can contain a match
                return await super().wait_for_change(selection, after, timeout, matches)
        while True:
            for each in subscription.take():
                if each.revision > after and matches(each):
                    return each.revision
            if subscription.end is not None:
                return None
            await subscription.wait(timeout)

    async def _past_change(self, key: str, now: GetOk, after: int) -> Event | None:
        """Return a put or delete event if `key` changed after the revision `after`, else None.

        `now` is the result of reading the key's current state. A key that was both created and
        deleted since `after` counts as unchanged. If the key is absent now and the revision `after`
        can no longer be read, the key is assumed to have been deleted.
        """
        if (entry := now.entry) is not None:
            if entry.mod_revision <= after:
                return None
            return Event("put", key, entry.mod_revision, entry, None, Cause.COMMAND)
        before = await self.read(Get(key, after), stale=True)
        if isinstance(before, GetOk) and before.entry is None:
            return None
        return Event("delete", key, now.revision, None, None, Cause.COMMAND)


def _is_plain(put: Put) -> bool:
    return put.cas is None and put.if_version is None and not isinstance(put.ttl, int)


def _only_reads(command: object) -> bool:
    return all(
        isinstance(each, Get | Range | Count | Keys | Check) for each in requests.walk(command)
    )
