"""Transfers of member state in pieces.

The receiver fetches each piece on a separate stream, and sizes the pieces so that a probe queued
after them does not time out. A response is identified by its hash, so an interrupted transfer
resumes from any peer that has the same bytes. Nothing here retries: rumours and anti-entropy offer
a missing state again.

Invariants of `Downloads`:

- An offered owner is in `queued` or `asked` of exactly one source, so no state is fetched twice at
  the same time.
- A source is active or waiting. At most `TRANSFERS_MAX` are active, and none waits for a free slot.
- An active source has a request in flight. Its end, even by timeout, starts the next request.
- Pieces are joined only if they have one hash, and are decoded only if the whole matches it.

Source: RFC 6817 (LEDBAT) for the delay target.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from typing import Final

from attrs import define, field

from memberlist.config import Config
from memberlist.core import Core
from memberlist.errors import DecodeError
from memberlist.exchange import Exchanges, Fetched
from memberlist.node import Node
from memberlist.state.copies import Copies, hash64
from memberlist.state.messages import (
    Fetch,
    Piece,
    Stamp,
    Want,
    decode,
    decode_deltas,
    encode_fetch,
    join_deltas,
)

#: The smallest, first and largest size of a piece, in bytes.
PIECE_MIN: Final = 2 << 10
PIECE_FIRST: Final = 8 << 10
PIECE_MAX: Final = 256 << 10
#: A member fetches from this many peers at once, and sends to as many.
TRANSFERS_MAX: Final = 4
#: The longest pause after failed transfers from one peer, in sync intervals.
BACKOFF_MAX: Final = 16

#: The response of a sender that has no room for another transfer.
BUSY: Final = Piece(0, 0, 0, 0, b"")


def _silence(config: Config) -> float:
    """Return the seconds without progress after which a transfer counts as interrupted."""
    return 4 * config.probe_timeout


@define
class _Upload:
    hash: int
    data: bytes
    active_until: float


class Uploads:
    """Serves pieces. A response is kept while it is fetched, because the state may change."""

    def __init__(
        self, core: Core, message_max: int, encode_wanted: Callable[[Want], bytes | None]
    ) -> None:
        self._core, self._message_max, self._encode_wanted = core, message_max, encode_wanted
        self._uploads: dict[str, _Upload] = {}

    def serve(self, peer: str, fetch: Fetch) -> Piece:
        limit, offset = min(fetch.limit, PIECE_MAX), fetch.offset
        upload = self._uploads.get(peer)
        if upload is None or upload.hash != fetch.hash:
            count, data = self._response(fetch.wants, min(limit, self._message_max))
            upload = _Upload(hash64(data), data, 0.0)
            if len(data) <= limit and upload.hash != fetch.hash:
                return Piece(count, upload.hash, len(data), 0, data)
            if not self._make_room(peer):
                return BUSY
            self._uploads[peer] = upload
            offset = offset if upload.hash == fetch.hash else 0
        end, size = offset + limit, len(upload.data)
        upload.active_until = self._core.now + (_silence(self._core.config) if end < size else 0)
        return Piece(1, upload.hash, size, offset, upload.data[offset:end])

    def _response(self, wants: tuple[Want, ...], room: int) -> tuple[int, bytes]:
        """Encode the deltas that fit `room`, or the first alone; count the wants they answer."""
        parts: list[bytes] = []
        count, room = 0, room - len(join_deltas(()))
        for want in wants:
            part = self._encode_wanted(want)
            room -= len(part) if part else 64
            if count and room < 0:
                break
            parts += [part] if part else []
            count += 1
        return count, join_deltas(parts)

    def _make_room(self, peer: str) -> bool:
        uploads = self._uploads
        if peer not in uploads and len(uploads) >= TRANSFERS_MAX:
            oldest = min(uploads, key=lambda name: uploads[name].active_until)
            if uploads[oldest].active_until > self._core.now:
                return False
            del uploads[oldest]
        return True

    def expire(self) -> None:
        since = self._core.now - BACKOFF_MAX * self._core.config.state_sync_interval
        self._uploads = {name: it for name, it in self._uploads.items() if it.active_until > since}


@define(eq=False)
class _Download:
    want: Want
    hash: int
    size: int
    asked: int  # the offset of the next piece to fetch
    prefix: bytearray = field(factory=bytearray)
    early: dict[int, bytes] = field(factory=dict)  # pieces after a gap, by offset


@define(eq=False)
class _Source:
    """A peer that has offered the states of the owners in `queued` and `asked`."""

    node: Node
    piece: int = 0
    base_delay: float = inf
    may_lack_udp: bool = False
    is_congested: bool = True
    inflight: int = 0
    queued: dict[str, None] = field(factory=dict)
    asked: list[str] = field(factory=list)
    download: _Download | None = None


@define
class _Offer:
    stamp: Stamp
    source: _Source
    is_rumour: bool


class Downloads:
    """Fetches the states that peers offer, and passes each to `apply(peer, delta, is_rumour=)`."""

    def __init__(
        self,
        core: Core,
        exchanges: Exchanges,
        copies: Copies,
        message_max: int,
        apply: Callable[..., object],
    ) -> None:
        self._core, self._exchanges, self._copies = core, exchanges, copies
        self._message_max, self._apply = message_max, apply
        self.offers: dict[str, _Offer] = {}  # by owner
        self._active: dict[str, _Source] = {}
        self._waiting: dict[str, _Source] = {}
        self._interrupted: dict[str, _Download] = {}  # by owner, oldest first
        # For each peer whose last transfer failed: until when to ignore it, and that pause.
        self._backoff: dict[str, tuple[float, float]] = {}
        # The shortest round trip since a source was alone, and so saw no other source's queue.
        self._base_delay = 0.0
        # A message transport drops a piece that overflows its queue, before any delay shows.
        self._piece_max = 6 * PIECE_FIRST

    def offer(
        self, peer: Node, stamps: Iterable[Stamp], *, is_rumour: bool, is_stream: bool = False
    ) -> None:
        """Queue states. Anti-entropy moves a queued state to `peer`, in case its source is slow."""
        if self._core.now < self._backoff.get(peer.name, (-inf, 0.0))[0]:
            return
        source = self._active.get(peer.name) or self._waiting.get(peer.name) or _Source(peer)
        source.may_lack_udp = is_stream
        for stamp in stamps:
            owner = stamp.owner
            old = self.offers.get(owner)
            if old is None or (not is_rumour and owner in old.source.queued):
                if old is not None and old.source is not source:
                    del old.source.queued[owner]
                self.offers[owner] = _Offer(stamp, source, is_rumour)
                source.queued[owner] = None
        if source.queued and peer.name not in self._active:
            self._waiting[peer.name] = source
            self._start_waiting()

    def forgotten(self, name: str) -> None:
        self._interrupted.pop(name, None)
        self._backoff.pop(name, None)
        if source := self._active.get(name) or self._waiting.get(name):
            self._drop(source)
            self._start_waiting()

    def stop(self) -> None:
        for table in (self.offers, self._active, self._waiting, self._interrupted, self._backoff):
            table.clear()

    # --- requests

    def _start_waiting(self) -> None:
        while self._waiting and len(self._active) < TRANSFERS_MAX:
            name = next(iter(self._waiting))
            is_first = not self._active and name not in self._backoff
            source = self._active[name] = self._waiting.pop(name)
            source.piece = source.piece or (PIECE_FIRST if is_first else PIECE_MIN)
            self._ask(source)

    def _ask(self, source: _Source) -> None:
        """Request as many of a source's queued states as may fit one piece."""
        wants: list[Want] = []
        room = min(source.piece, self._message_max)
        for owner in source.queued:
            growth = self.offers[owner].stamp.size - self._copies.size_of(owner)
            room -= max(growth, 0) + 64 + len(owner.encode())
            if wants and (room < 0 or owner in self._interrupted):
                break
            wants.append(self._copies.want(owner))
            download = self._interrupted.pop(owner, None)
            if download is not None and download.want == wants[0]:
                source.download = download
                break
        source.asked = [want.owner for want in wants]
        for owner in source.asked:
            del source.queued[owner]
        if source.download is not None:
            self._ask_pieces(source, source.download)
        elif wants:
            self._fetch(source, tuple(wants), 0, 0)
        else:
            self._drop(source)

    def _ask_pieces(self, source: _Source, download: _Download) -> None:
        # A second piece keeps the link busy during the next handshake.
        while download.asked < download.size and source.inflight < 2 - source.is_congested:
            download.asked += self._fetch(source, (download.want,), download.hash, download.asked)

    def _fetch(self, source: _Source, wants: tuple[Want, ...], hash_: int, offset: int) -> int:
        core, node = self._core, source.node
        fetch = Fetch(wants, min(source.piece, self._message_max), hash_, offset)
        silence = _silence(core.config) + self._backoff.get(node.name, (0.0, 0.0))[1]
        source.inflight += 1
        ended = partial(self._ended, source, source.download, fetch)
        self._exchanges.fetch_state(node, encode_fetch(core.name, fetch), silence, ended)
        return fetch.limit

    # --- responses

    def _ended(
        self, source: _Source, download: _Download | None, fetch: Fetch, fetched: Fetched | None
    ) -> None:
        source.inflight -= 1
        if self._active.get(source.node.name) is not source:
            return
        try:
            if download is not source.download:  # The source has since begun another response.
                pass
            elif fetched is None or (piece := decode(fetched.data)[1]) == BUSY:
                if fetched is None and fetch.limit > PIECE_FIRST:
                    self._piece_max = max(PIECE_FIRST, fetch.limit // 4)
                self._interrupt(source, is_busy=fetched is not None)
            elif isinstance(piece, Piece) and self._is_valid(piece, fetch, download):
                self._backoff.pop(source.node.name, None)
                self._resize(source, len(piece.data), fetched)
                self._store(source, fetch, piece)
            else:
                raise DecodeError("bad-member-state", "a piece does not match its request")  # noqa: TRY301
        except DecodeError as error:
            self._core.reject(source.node.address, error.reason, str(error))
            source.download = None
            self._interrupt(source, is_busy=False)
        if source.download is not None:
            self._ask_pieces(source, source.download)
        self._start_waiting()

    def _is_valid(self, piece: Piece, fetch: Fetch, download: _Download | None) -> bool:
        if download is not None and piece.hash == download.hash:
            fits = piece.offset == fetch.offset and piece.size == download.size
        else:
            fits = piece.offset == 0 and piece.size <= self._message_max
        return (
            fits
            and len(piece.data) == min(fetch.limit, piece.size - piece.offset)
            and 0 < piece.answered <= (len(fetch.wants) if len(piece.data) == piece.size else 1)
        )

    def _resize(self, source: _Source, size: int, fetched: Fetched) -> None:
        """Adapt the size of a piece to the time that one of `size` bytes took."""
        delay, timeout = fetched.delay, self._core.config.probe_timeout
        if sample := fetched.handshake or (delay if size <= PIECE_MIN else 0.0):
            source.base_delay = min(source.base_delay, sample)
            if len(self._active) == 1:
                self._base_delay = min(source.base_delay, timeout)
            elif fetched.handshake:
                self._base_delay = min(sample, self._base_delay or timeout)
        base = min(source.base_delay, self._base_delay)
        # A TCP ping waits in the queue twice: for the handshake, and for the ack.
        target = max((0.4 if source.may_lack_udp else 0.6) * timeout - base, 0.3 * timeout)
        fitting = int(size * target / max(delay - base, target / 3))
        piece = max(source.piece, fitting) if fitting >= size else min(source.piece, fitting)
        if size > 2 * max(fitting, PIECE_FIRST):  # The transport has probably resent the piece.
            self._piece_max = min(self._piece_max, size // 2)
        self._piece_max = min(self._piece_max + PIECE_MIN // 4, PIECE_MAX)
        limit = PIECE_MAX if fetched.handshake else self._piece_max
        source.piece = max(PIECE_MIN, min(piece, limit))
        source.is_congested = piece < 2 * PIECE_MIN

    def _store(self, source: _Source, fetch: Fetch, piece: Piece) -> None:
        download = source.download
        if download is None or download.hash != piece.hash:
            download = _Download(fetch.wants[0], piece.hash, piece.size, len(piece.data))
            source.download = download
            source.queued |= dict.fromkeys(source.asked[piece.answered :])
            del source.asked[piece.answered :]
        download.early[piece.offset] = piece.data
        while data := download.early.pop(len(download.prefix), None):
            download.prefix += data
        if len(download.prefix) == download.size:
            self._complete(source, bytes(download.prefix), download.hash)

    def _complete(self, source: _Source, data: bytes, expected: int) -> None:
        if hash64(data) != expected:
            raise DecodeError("bad-member-state", "a state does not match its hash")
        deltas, name = decode_deltas(data), source.node.name
        rumours = {owner for owner in source.asked if self.offers.pop(owner).is_rumour}
        source.asked, source.download = [], None
        self._waiting[name] = self._active.pop(name)  # Other sources get their turn.
        for delta in deltas:
            self._apply(name, delta, is_rumour=delta.stamp.owner in rumours)

    def _interrupt(self, source: _Source, *, is_busy: bool) -> None:
        """Back off from a source, and keep what has arrived."""
        interval, name = self._core.config.state_sync_interval, source.node.name
        pause = 0.0 if is_busy else self._backoff.get(name, (0.0, 0.0))[1]
        pause = min(2 * pause or interval, BACKOFF_MAX * interval)
        self._backoff[name] = self._core.now + pause, pause
        self._drop(source)

    def _drop(self, source: _Source) -> None:
        self._active.pop(source.node.name, None)
        self._waiting.pop(source.node.name, None)
        for owner in (*source.asked, *source.queued):
            del self.offers[owner]
        download, source.download = source.download, None
        if download is not None:
            download.asked, download.early = len(download.prefix), {}
            self._interrupted[download.want.owner] = download
            if len(self._interrupted) > TRANSFERS_MAX:
                del self._interrupted[next(iter(self._interrupted))]

    def check_invariants(self) -> None:
        sources = [*self._active.values(), *self._waiting.values()]
        owners = [owner for source in sources for owner in (*source.asked, *source.queued)]
        assert sorted(owners) == sorted(self.offers)
        assert len(self._active) == min(len(sources), TRANSFERS_MAX)
        assert all(source.inflight for source in self._active.values())
