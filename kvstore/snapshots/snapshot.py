"""Snapshots: serialising the whole state of a store to bytes, and restoring it.

The module `export` converts the state to rows, and groups the rows into sections such as "entries".
The module `row_forms` encodes each row. This module packs the encoded rows into checksummed frames,
which the module `frames` defines. A snapshot has three parts:

1. The header frame contains (name, value) pairs, sorted by name.
2. Each following frame contains concatenated rows of one section. The sections are in the order of
   `SECTIONS`.
3. The footer frame contains (name, value) pairs. The pairs give the number of rows in each
   non-empty section, the size of the stream before the footer ("bytes"), and the state's digest
   ("digest").

Two replicas that have applied the same log index write byte-identical uncompressed snapshots,
because rows have a canonical order and frame boundaries depend only on the sizes of the rows. A
compressed snapshot also depends on the version of zlib.

`SnapshotWriter` yields a snapshot in pieces, each a byte string. The store can apply commands
between two pieces.

Reading a full snapshot builds a new store, which is returned only if the footer is valid. Reading
an incremental snapshot updates an existing store in place. The reader first checks that the
resulting digest (a hash of the whole state) would equal the digest of the store that wrote the
snapshot. If the digests differ, the snapshot is rejected and the existing store is left unchanged.
`SnapshotReader` lists the cases in which this check is skipped.

A full snapshot contains the whole state. An incremental snapshot omits the keys and the change
history that the receiving store already has. Both kinds of snapshot can be written while the store
continues to change, and can be read in pieces of any size:

>>> from kvstore import Put, SnapshotReader, SnapshotWriter, Store
>>> store = Store()
>>> for key in ("a", "b"):
...     last = store.apply(Put(key, b"1"))
>>> reader = SnapshotReader(Store.importer)
>>> with SnapshotWriter(store.view()) as pieces:
...     for piece in pieces:
...         reader.feed(piece)
>>> copy = reader.finish()
>>> last = store.apply(Put("b", b"2"))
>>> reader = SnapshotReader(copy.continuation)
>>> with SnapshotWriter(store.view(), since=copy.applied_index) as pieces:
...     for piece in pieces:
...         reader.feed(piece)
>>> copy = reader.finish()
>>> copy.get("b").value, copy.digest() == store.digest()
(b'2', True)

Format evolution: a later minor version may add names to the header and footer, fields at the end of
rows, and new sections that are flagged as optional. A reader ignores the additions that it does not
know, so such additions must not affect the result of any command. An addition that an older reader
cannot safely ignore requires a new `Config.feature_level`. A reader rejects a snapshot whose
feature level is higher than the reader supports, with an error that names the level. A new major
version has a different magic number, which a reader rejects with `DecodeError("unsupported")`.

The current version is 1.1. The major version is the magic number's last byte, and the minor version
is in the header. Minor version 1 added the digest. A reader skips the digest of a newer one.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from typing import Any, Final, Generic, Protocol, Self, TypeVar, cast, runtime_checkable

from kvstore.codec.packing import pack_list, unpack_list
from kvstore.errors import DecodeError, ImportRefused
from kvstore.snapshots.export import SECTIONS, Batch, Scalar, View
from kvstore.snapshots.frames import FOOTER, OPTIONAL, FrameReader, FrameWriter
from kvstore.snapshots.row_forms import decode_rows, encode_rows
from kvstore.state.digest import LEFT_OUT, header_hash, packed_rows_hash, rows_hash, total
from kvstore.steps import Steps, complete

Restored = TypeVar("Restored")
Restored_co = TypeVar("Restored_co", covariant=True)

#: The minor version of the snapshot format that this release writes.
MINOR: Final = 1
#: The size threshold in bytes at which buffered rows are written as a frame, and at which
#: `SnapshotWriter` yields its buffered frames as one byte string (a piece).
PIECE_SIZE: Final = 96 * 1024
#: Maximum number of row batches in one piece.
PIECE_BATCHES: Final = 4

HEADER: Final = 1
_NAMES: Final = {tag: name for name, tag in SECTIONS.items()}

_MINOR_NAME: Final = "snapshot.minor"
_SINCE_NAME: Final = "snapshot.since"
_BYTES_NAME: Final = "bytes"
_DIGEST_NAME: Final = "digest"
_SCALARS: Final = frozenset({int, str, bool, type(None)})


@runtime_checkable
class Source(Protocol):
    """A view of a store, from which a snapshot is written."""

    @property
    def header(self) -> Mapping[str, Scalar]:
        """The (name, value) pairs to write in the snapshot's header frame."""

    def batches(self, since: int | None = None) -> Iterable[Batch]:
        """Yield pairs of a section name and a batch of its rows; see `View.batches`."""

    def close(self) -> None:
        """Close this view of the store, so that the history kept for the view can be freed."""


class Sink(Protocol[Restored_co]):
    """An importer, which builds a store from the rows of a snapshot."""

    def add(self, section: str, rows: list[Any]) -> None:
        """Import rows of a snapshot section. Raise `ImportRefused` if a row is malformed."""

    def finish(self, digest: int | None) -> Restored_co:
        """Return the store, after checking `digest` if given; or raise `ImportRefused`."""


# --- writing


class SnapshotWriter:
    """An iterator that yields a snapshot as a series of byte strings, called pieces.

    Pieces are about `PIECE_SIZE` bytes. A piece may exceed that size, because rows are never split
    between pieces. If the writer scans many keys and finds little to write, the writer may yield
    small or empty pieces, to shorten each `next` call.

    Close the writer, or use it in a `with` statement. Until the writer is closed or exhausted, the
    store cannot free the old changes that `view` needs. You can close the writer early to abandon
    the snapshot.

    Args:
        view: The view to write. The writer closes the view, so each writer needs a new view.
        since: For an incremental snapshot, the last log index that the receiving store has applied;
            only later changes are written, with all sessions, TTLs and tokens. None requests a full
            snapshot.
        compress: Whether to compress the frames with zlib; see `FrameWriter`.

    Raises:
        TypeError: `view` is not a view, or `since` is neither an integer nor None.
        ValueError: The view is already closed. Iteration also raises this error if the writer is
            closed before the last piece, or if the view is closed while rows remain to be read.
        Exception: `view.batches(since)` raised an exception, such as `CompactedRevision` if `since`
            is too old or revisions are consecutive. The writer closes the view and re-raises it.
    """

    def __init__(self, view: Source, *, since: int | None = None, compress: bool = False) -> None:
        if not isinstance(view, Source):
            raise TypeError(f"view must be the result of `Store.view()`, not {type(view).__name__}")
        if since is not None and type(since) is not int:
            raise TypeError(f"since must be an index or None, not {type(since).__name__}")
        self._view = view
        try:
            batches = view.batches(since)
        except BaseException:
            view.close()
            raise
        writer = FrameWriter(compress=compress)
        hashes = view.entries_hashes() if since is not None and isinstance(view, View) else None
        self._pieces = _pieces(writer, _frames(writer, dict(view.header), since, batches, hashes))
        self._is_complete = self._is_closed = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        if self._is_closed and not self._is_complete:
            # StopIteration would make a truncated snapshot look complete to the caller.
            raise ValueError("the snapshot writer was closed before the whole snapshot was written")
        try:
            return next(self._pieces)
        except BaseException as error:
            # No further piece follows, whether the snapshot ended or an error occurred.
            self._is_complete = isinstance(error, StopIteration)
            self.close()
            raise

    def close(self) -> None:
        """Close the writer and its read view of the store, even if the snapshot is incomplete."""
        self._is_closed = True
        self._pieces.close()
        self._view.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _pieces(writer: FrameWriter, frames: Iterable[bytes | None]) -> Generator[bytes, None, None]:
    """Join the magic number and `frames` into byte strings of about `PIECE_SIZE` bytes.

    Each None in `frames` marks one batch of processed rows. After `PIECE_BATCHES` batches, this
    generator yields the buffered bytes even if there are fewer than `PIECE_SIZE`. This limits the
    time that one `next` call takes.
    """
    parts, size, batches_since = [writer.begin()], 0, 0
    for frame in frames:
        if frame is None:
            batches_since += 1
        else:
            parts.append(frame)
            size += len(frame)
        if size >= PIECE_SIZE or batches_since >= PIECE_BATCHES:
            yield b"".join(parts)
            parts, size, batches_since = [], 0, 0
    yield b"".join(parts)


def _frames(
    writer: FrameWriter,
    header: dict[str, Scalar],
    since: int | None,
    batches: Iterable[Batch],
    hashes: Iterable[int] | None,
) -> Iterator[bytes | None]:
    """Yield the encoded frames of a snapshot, from the header to the footer.

    The generator also yields None before each batch of rows, so that the caller can pause.

    The digest in the footer covers all key-value entries, but an incremental snapshot contains only
    the changes to those entries. The caller therefore passes the entries' hashes in `hashes`. If
    `hashes` is None, the footer of an incremental snapshot has no digest.
    """
    written = header | {_MINOR_NAME: MINOR, _SINCE_NAME: since}
    yield writer.frame(HEADER, pack_list(sorted(written.items())))
    # The digest of the state is accumulated from the rows as they are written. Names that begin
    # with "snapshot." are not part of the state.
    digest = header_hash(
        {name: header[name] for name in header if not name.startswith("snapshot.")}
    )
    for part in hashes or ():
        digest += part
        yield None
    counts: dict[str, int] = {}
    # Rows that are not in a frame yet, and their size. Frame boundaries depend only on the sizes of
    # rows, not on batches or pieces.
    rows: list[bytes] = []
    size = 0
    section = ""
    for name, batch in batches:
        yield None
        if not batch:
            continue
        if name != section and rows:
            yield writer.frame(SECTIONS[section], b"".join(rows))
            rows, size = [], 0
        section = name
        counts[name] = counts.get(name, 0) + len(batch)
        encoded = list(encode_rows(name, batch))
        if name not in LEFT_OUT:  # Entries are hashed in the form in which they are written.
            digest += (
                packed_rows_hash(name, encoded) if name == "entries" else rows_hash(name, batch)
            )
        for row in encoded:
            rows.append(row)
            size += len(row)
            if size >= PIECE_SIZE:
                yield writer.frame(SECTIONS[name], b"".join(rows))
                rows, size = [], 0
    if rows:
        yield writer.frame(SECTIONS[section], b"".join(rows))
    footer = [*sorted(counts.items()), (_BYTES_NAME, writer.size)]
    if since is None or hashes is not None:
        footer.append((_DIGEST_NAME, total(digest)))
    yield writer.end(pack_list(footer))


# --- reading


class SnapshotReader(Generic[Restored]):
    """Builds a store from the bytes of a snapshot, which may arrive in pieces of any size.

    Args:
        make: A function that starts the import, such as `Store.importer`. The function is called as
            `make(header, since)` with the snapshot's header. `since` is the log index from which an
            incremental snapshot continues, or None for a full snapshot.
        verify: Whether to compute the digest of the restored store, and to reject the store if the
            snapshot's digest differs. Verification makes a restore about 50% slower. Checksums
            detect corruption regardless of this option; verification additionally checks that the
            restored state equals the state that was written. An incremental snapshot is verified
            even if `verify` is false. Verification is always skipped if the snapshot has no digest.
            Verification is also skipped if the snapshot's minor format version is newer than
            `MINOR`, because the snapshot's rows may then have unknown fields.

    Raises:
        DecodeError: The bytes are corrupt or are not a snapshot, or the snapshot cannot be
            imported. For example, the import fails if an incremental snapshot does not continue
            from the store's current state. After the first such error, every call to `feed` or
            `finish` raises it again.
    """

    def __init__(
        self,
        make: Callable[[Mapping[str, Scalar], int | None], Sink[Restored]],
        *,
        verify: bool = False,
    ) -> None:
        self._make = make
        self._verify = verify
        self._frames = FrameReader()
        self._sink: Sink[Restored] | None = None
        self._tag = HEADER
        self._counts: dict[str, int] = {}
        self._is_whole = False
        self._is_later = False
        self._digest: int | None = None
        self._failed: DecodeError | None = None
        self._is_finished = False

    @property
    def complete(self) -> bool:
        """Whether the footer has been read, so that `finish` can be called."""
        return self._frames.ended

    @property
    def digest(self) -> int | None:
        """The `Store.digest` of the store from which the snapshot was taken.

        The value is None until the footer has been read. The value is also None if the snapshot has
        no digest. For example, minor version 0 of the format has no digest, and an incremental
        snapshot may omit it.
        """
        return self._digest

    def feed(self, data: bytes) -> None:
        """Decode and import `data`, the next chunk of the snapshot, which may have any size.

        Raises:
            TypeError: `data` is not of type bytes. The reader is unchanged, and reading can
                continue.
        """
        if type(data) is not bytes:
            raise TypeError(f"snapshot data must be bytes, not {type(data).__name__}")
        if self._failed is not None:
            raise self._failed
        try:
            for tag, payload in self._frames.feed(data):
                self._read(tag, payload)
        except (DecodeError, ImportRefused) as error:
            raise self._fail(error) from None

    def finish(self) -> Restored:
        """Finish reading the snapshot, and return the restored store.

        Raises:
            DecodeError: The snapshot is incomplete or malformed, or cannot be imported.
            ValueError: An earlier call to `finish` has already returned the store.
        """
        return complete(self.finishing())

    def finishing(self) -> Steps[Restored]:
        """Like `finish`, but yield between short steps if the importer has `finishing`."""
        if self._failed is not None:
            raise self._failed
        if self._is_finished:
            raise ValueError("the reader has already returned its store: use a new SnapshotReader")
        self._is_finished = True
        verify = (self._verify or not self._is_whole) and not self._is_later
        try:
            self._frames.finish()
            assert self._sink is not None  # a footer without a header is rejected
            digest = self._digest if verify else None
            if (finishing := getattr(self._sink, "finishing", None)) is None:
                return self._sink.finish(digest)
            return cast("Restored", (yield from finishing(digest)))
        except (DecodeError, ImportRefused) as error:
            raise self._fail(error) from None

    def _fail(self, error: Exception) -> DecodeError:
        self._failed = (
            error if isinstance(error, DecodeError) else DecodeError("bad-state", str(error))
        )
        # A partially restored store must not be used.
        self._sink = None
        return self._failed

    def _read(self, tag: int, payload: bytes) -> None:
        if tag & OPTIONAL:
            return
        if self._sink is None:
            if tag != HEADER:
                raise DecodeError("malformed", "the snapshot has no header at its start")
            self._sink = self._begin(payload)
            return
        if tag == FOOTER:
            self._end(payload)
            return
        section = _NAMES.get(tag)
        if section is None:
            raise DecodeError("unsupported", f"no section has the tag {tag}")
        if tag < self._tag:
            raise DecodeError("malformed", f"{section} come too late")
        self._tag = tag
        rows = decode_rows(section, payload)
        self._counts[section] = self._counts.get(section, 0) + len(rows)
        self._sink.add(section, rows)

    def _begin(self, payload: bytes) -> Sink[Restored]:
        header: dict[str, Scalar] = {}
        for name, value in _read_pairs(payload):
            if type(value) not in _SCALARS:
                raise DecodeError("bad-field", "a header value is not an int, str, bool or None")
            header[name] = value
        since = header.pop(_SINCE_NAME, None)
        if since is not None and type(since) is not int:
            raise DecodeError("bad-field", "snapshot.since is not a valid index")
        minor = header.pop(_MINOR_NAME, None)
        self._is_later = isinstance(minor, int) and minor > MINOR
        self._is_whole = since is None
        return self._make(header, since)

    def _end(self, payload: bytes) -> None:
        footer = dict(_read_pairs(payload))
        counts = {name: count for name, count in footer.items() if name in SECTIONS}
        if counts != self._counts:
            raise DecodeError("damaged", "the footer counts a different number of rows")
        digest = footer.get(_DIGEST_NAME)
        if digest is not None and type(digest) is not int:
            raise DecodeError("bad-field", "the digest is not an integer")
        self._digest = digest


def _read_pairs(payload: bytes) -> list[tuple[str, Any]]:
    pairs = unpack_list(payload)
    if not all(type(pair) is tuple and len(pair) == 2 and type(pair[0]) is str for pair in pairs):
        raise DecodeError("malformed", "a header or footer item is not a (name, value) pair")
    return pairs
