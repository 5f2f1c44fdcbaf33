"""Multiplexes all watches of an etcd client over one gRPC stream to the current endpoint.

Each call of `Backend.changes` returns the next changes after a given revision. An etcd watch
(`Subscription`) supplies the changes, and stays open for a few seconds after the call returns. If
the next call continues from the returned revision, that call reuses the watch. If the watch has
failed, the next call creates a new watch.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from google.protobuf.message import DecodeError

from kvstore.change import Event
from shoal.base.engine.mailbox import resolve
from shoal.runtime.etcd_api import pb
from shoal.runtime.remote.etcd.endpoints import Link
from shoal.runtime.remote.etcd.namespace import Namespace
from shoal.runtime.remote.etcd.results import event
from shoal.runtime.remote.etcd.transport import RpcError

WATCH: Final = "/etcdserverpb.Watch/Watch"

#: The time in seconds for which an etcd watch stays open after `Backend.changes` last used it.
IDLE_TIME: Final = 5.0

#: The maximum size of a subscription's event buffer, in bytes. If the buffer overflows, the
#: subscription is cancelled, and a later `Backend.changes` call fetches the remaining events
#: through a new watch.
BUFFER_MAX: Final = 16 << 20

_PROGRESS: Final[bytes] = pb.WatchRequest(progress_request={}).SerializeToString()


class Subscription:
    """One etcd watch.

    Attributes:
        selection: The watch's `key` and `range_end`.
        revision: The revision up to which all events were received.
        header: The header of etcd's response to the watch creation request; None until that
            response arrives.
        events: The events that were received and that `take` has not yet returned.
        end: The reason why the subscription ended; None while it is active.
        is_compacted: Whether the subscription ended because etcd compacted the requested revisions.
        on_response: An optional callback, which runs after each of etcd's responses to this watch,
            and when the stream ends.
    """

    def __init__(self, selection: tuple[bytes, bytes], revision: int) -> None:
        self.selection = selection
        self.revision = revision
        self.header: Any = None
        self.events: list[Event] = []
        self.end: RpcError | None = None
        self.is_compacted = False
        self.on_response: Callable[[], None] | None = None
        self.id: int | None = None
        self.size = 0
        self.progress = 0  # a revision that etcd has reported, and that is not yet trusted
        self._waiter: asyncio.Future[None] | None = None

    async def wait(self, timeout: float) -> None:
        """Wait for the next response, for at most `timeout` seconds."""
        loop = asyncio.get_running_loop()
        self._waiter = loop.create_future()
        timer = loop.call_later(timeout, self.wake)
        try:
            await self._waiter
        finally:
            timer.cancel()

    def wake(self) -> None:
        """Wake the task that is blocked in `wait`, and run the `on_response` callback, if set."""
        if self.on_response is not None:
            self.on_response()
        if self._waiter is not None:
            resolve(self._waiter)

    def take(self) -> list[Event]:
        events, self.events, self.size = self.events, [], 0
        return events


class WatchStream:
    """A gRPC stream that carries all of the client's watches to one etcd endpoint.

    Use the stream only on the background I/O thread.

    Attributes:
        link: The connection to the endpoint.
        end: Why the stream has ended; None while it is open.
    """

    def __init__(self, link: Link, namespace: Namespace) -> None:
        self._namespace = namespace
        self.link = link
        self.end: RpcError | None = None
        self._creating: deque[Subscription] = deque()  # etcd confirms them in order
        self._active: dict[int, Subscription] = {}
        self._idle: dict[tuple[tuple[bytes, bytes], int], list[tuple[Subscription, float]]] = {}
        self._loop = asyncio.get_running_loop()
        self._progress_at = 0.0
        self._was_used = False
        self._stream = link.channel.stream(WATCH, link.metadata, self._receive)

    def subscribe(
        self, selection: tuple[bytes, bytes], after: int | None, *, only_deletions: bool = False
    ) -> Subscription:
        """Watch a key range for changes after the revision `after`.

        If `after` is None, the watch reports the changes after the current revision. If
        `only_deletions` is true, puts are omitted.
        """
        subscription = Subscription(selection, after or 0)
        start = 0 if after is None else after + 1
        create = pb.WatchCreateRequest(
            key=selection[0],
            range_end=selection[1],
            start_revision=start,
            filters=["NOPUT"] if only_deletions else [],
        )
        self._creating.append(subscription)
        self._was_used = True
        self._stream.send(
            pb.WatchRequest(create_request=self._namespace.enter(create)).SerializeToString()
        )
        return subscription

    def park(self, subscription: Subscription, position: int) -> None:
        """Keep an idle subscription for `IDLE_TIME` seconds, so that `resume` can reuse it.

        `position` is the revision up to which the caller has consumed the subscription's events.
        """
        idle = self._idle.setdefault((subscription.selection, position), [])
        idle.append((subscription, self._loop.time() + IDLE_TIME))

    def resume(self, selection: tuple[bytes, bytes], position: int) -> Subscription | None:
        """Take an idle subscription for reuse; return None if no subscription matches.

        The subscription must have been passed to `park` with the same key range (`selection`) and
        the same revision (`position`).
        """
        if not (idle := self._idle.get((selection, position))):
            return None
        subscription = idle.pop()[0]
        if not idle:
            del self._idle[selection, position]
        return subscription

    def cancel(self, subscription: Subscription) -> None:
        """End a subscription. Events that are already buffered remain available from its `take`."""
        subscription.end = subscription.end or RpcError("CANCELLED", "the watch was cancelled")
        if subscription.id is not None and self._active.pop(subscription.id, None) is not None:
            cancel = pb.WatchRequest(cancel_request={"watch_id": subscription.id})
            self._stream.send(cancel.SerializeToString())

    def maintain(self) -> None:
        """Cancel idle etcd watches, and request a progress notification if any watch remains.

        A watch (`Subscription`) is cancelled once it has been idle for `IDLE_TIME` seconds. If no
        watch is left, and none was created since the previous call of this method, close the gRPC
        stream.
        """
        now = self._loop.time()
        for key, idle in tuple(self._idle.items()):
            while idle and idle[0][1] <= now:
                self.cancel(idle.pop(0)[0])
            if not idle:
                del self._idle[key]
        if self._active:
            self._stream.send(_PROGRESS)
        elif not self._creating and not self._was_used:  # the stream's threads slow other calls
            self.close(RpcError("CANCELLED", "the watch stream was closed because it was idle"))
        self._was_used = False

    def close(self, reason: RpcError) -> None:
        if self.end is None:
            self.end = reason
            self._stream.close()
            for subscription in (*self._creating, *self._active.values()):
                subscription.end = subscription.end or reason
                subscription.wake()
            self._creating.clear()
            self._active.clear()

    def _receive(self, message: bytes | RpcError) -> None:
        if self.end is not None:
            return
        if isinstance(message, RpcError):
            self.close(message)
            return
        try:
            response = self._namespace.leave(pb.WatchResponse.FromString(message))
        except DecodeError:
            self.close(RpcError("INTERNAL", "the response is not a valid etcd message"))
            return
        if response.created and self._creating:
            self._confirm(self._creating.popleft(), response)
        elif response.watch_id == -1:
            self._advance(response.header.revision)
        elif (subscription := self._active.get(response.watch_id)) is not None:
            self._deliver(subscription, response, len(message))

    def _confirm(self, subscription: Subscription, response: Any) -> None:
        subscription.header = response.header
        if response.canceled:
            subscription.end = RpcError("PERMISSION_DENIED", response.cancel_reason)
        else:
            subscription.id = response.watch_id
            self._active[response.watch_id] = subscription
            if subscription.end is not None:
                self.cancel(subscription)
        subscription.wake()

    def _deliver(self, subscription: Subscription, response: Any, size: int) -> None:
        subscription.progress = 0
        if response.events:
            subscription.events += map(event, response.events)
            subscription.revision = max(subscription.revision, subscription.events[-1].revision)
            subscription.size += size
        if response.compact_revision or response.canceled:
            subscription.is_compacted = bool(response.compact_revision)
            subscription.end = RpcError("CANCELLED", response.cancel_reason)
        if subscription.end is not None or subscription.size > BUFFER_MAX:
            self.cancel(subscription)
        subscription.wake()

    def _advance(self, revision: int) -> None:
        """Handle etcd's watch progress notification, which reports `revision`.

        In older etcd releases, a notification can arrive before events with lower revisions. The
        reported revision is therefore not trusted immediately. A subscription adopts the reported
        revision only when a second notification confirms it. The second notification must arrive at
        least one second later, with no event in between.
        """
        now = self._loop.time()
        if now >= self._progress_at + 1.0:
            self._progress_at = now
            for subscription in self._active.values():
                subscription.revision = max(subscription.revision, subscription.progress)
                subscription.progress = revision
