"""What both sides of a connection share: TLS, the greeting, the timeouts and the warnings."""

from __future__ import annotations

import asyncio
import ssl
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import ClassVar, Final, cast

from memberlist import Address
from shoal.base.net.tls import HELLO, TlsStream
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.tcp_transport.frames import (
    MAGIC,
    FrameReader,
    Greeting,
    ProtocolError,
    read_greeting,
)
from shoal.drivers.tcp_transport.security import Security

#: The election timeouts for which a handshake may last, or a peer may be silent.
SILENCE_MAX: Final = 5
#: The unknown peers whose warnings have a rate limit of their own. All others share one.
_STRANGERS_MAX: Final = 64
#: A fatal TLS alert, `unexpected_message` (RFC 8446, section 6).
_ALERT: Final = b"\x15\x03\x03\x00\x02\x02\x0a"


class Endpoint:
    """The local server, as its connections see it during one `run`."""

    def __init__(
        self,
        name: str,
        addresses: Mapping[str, Address],
        security: Security,
        election_timeout: float,
    ) -> None:
        self.name = name
        self.addresses = addresses
        self.security = security
        self.election_timeout = election_timeout
        self.loop = asyncio.get_running_loop()
        self.log = ServerLog(name)
        self._strangers: set[str] = set()

    def warn(self, peer: str, kind: object, text: str, error: Exception | None = None) -> None:
        """Log a warning, at most once a minute for each peer and `kind`, which is a constant."""
        if peer not in self.addresses and len(self._strangers) < _STRANGERS_MAX:
            self._strangers.add(peer)
        is_known = peer in self.addresses or peer in self._strangers
        self.log.recurring((peer if is_known else None, kind), text, self.loop.time(), error)


class Connection(asyncio.Protocol, ABC):
    """One side of a TCP connection.

    Attributes:
        is_ready: Whether the peer's greeting was accepted, and the connection is still open.
        silence: The ticks since the last data; until the greeting, since the connection opened.
    """

    _ACCEPTS: ClassVar[bool]

    def __init__(self, endpoint: Endpoint) -> None:
        self.is_ready = self.is_closed = False
        self.silence = 0
        self._endpoint = endpoint
        self._stream: asyncio.Transport | None = None
        self._tls: TlsStream | None = None
        self._keys: frozenset[bytes] = frozenset()
        self._has_received = False
        self._greeting = b""
        self._reader = FrameReader()

    @abstractmethod
    def _on_open(self) -> None:
        """Any TLS handshake is complete."""

    @abstractmethod
    def _on_greeting(self, greeting: Greeting) -> None:
        """Accept the peer, or raise `ProtocolError`."""

    @abstractmethod
    def _on_frames(self, frames: list[tuple[int, bytes]]) -> None:
        """Handle frames, or raise `ProtocolError`."""

    @abstractmethod
    def _warn(self, cause: str, text: str) -> None: ...

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._stream, self.silence = cast("asyncio.Transport", transport), 0
        if self.is_closed:
            self._stream.abort()
            return
        security = self._endpoint.security
        try:
            self._tls, self._keys = security.stream(accepts=self._ACCEPTS), security.keys
            if self._tls is None:
                self._on_open()
            elif not self._ACCEPTS:
                self._tls.begin()
                self._write_raw(self._tls.take())
        except OSError as error:
            self.fail("TLS could not start", str(error))

    def data_received(self, data: bytes) -> None:
        try:
            if not self._has_received:
                self._has_received = True
                self._check_mode(data)
            if self._tls is not None:
                data = self._decrypt(self._tls, data)
            if not self.is_ready:
                data = self._read_greeting(data)
            if self.is_ready:
                self.silence = 0
                self._on_frames(self._reader.read(data))
        except ProtocolError as error:
            self._refuse(error)

    def _check_mode(self, data: bytes) -> None:
        """If only one side uses TLS, answer so that the other finds that out too."""
        if self._tls is None and data[0] in (HELLO, _ALERT[0]):
            self._write_raw(MAGIC)
            raise ProtocolError("it uses TLS, but this server has `plaintext=True`")
        if self._tls is not None and data[0] not in (HELLO, _ALERT[0]):
            self._write_raw(_ALERT)
            if MAGIC.startswith(data[: len(MAGIC)]):
                raise ProtocolError("it has `plaintext=True`, but this server uses TLS")
            raise ProtocolError("it is not a TcpTransport with TLS", f"it sent {data[:20]!r}")

    def _decrypt(self, tls: TlsStream, data: bytes) -> bytes:
        was_ready = tls.is_ready
        try:
            data = tls.receive(data)
        except ssl.SSLError as error:
            self._write_raw(tls.take())  # The alert tells the peer why.
            advice = "" if self.is_ready else f"; {self._endpoint.security.advice}"
            self.fail("TLS failed", f"{error}{advice}")
            return b""
        if reply := tls.take():
            self._write_raw(reply)
        if tls.is_ready and not was_ready:
            self._on_open()
        return data

    def _read_greeting(self, data: bytes) -> bytes:
        self._greeting += data
        if self.is_closed or (found := read_greeting(self._greeting)) is None:
            return b""
        self._greeting = b""
        self._on_greeting(found[0])
        return found[1]

    def _refuse(self, error: ProtocolError) -> None:
        self.fail(*error.args)

    def _write(self, data: bytes) -> None:
        if (tls := self._tls) is not None:
            tls.send(data)
            data = tls.take()
        self._write_raw(data)

    def _write_raw(self, data: bytes) -> None:
        stream = self._stream
        if stream is not None and not stream.is_closing():  # uvloop would raise.
            stream.write(data)

    def _unsent(self) -> int:
        return 0 if self._stream is None else self._stream.get_write_buffer_size()

    def tick(self) -> None:
        """Call this once each election timeout. A blocked loop thus never blames the peer."""
        self.silence += 1
        if self.silence > SILENCE_MAX:
            self._on_silence()
        elif not self._keys <= self._endpoint.security.keys:
            self.close()  # The peer may have only the key that was removed.

    def _on_silence(self) -> None:
        what = "it was silent for" if self.is_ready else "the handshake took"
        self.fail(f"{what} more than {SILENCE_MAX} election timeouts")

    def fail(self, cause: str, details: str = "") -> None:
        """Close with a warning. `cause` is a constant."""
        if not self.is_closed:
            self._warn(cause, f"{cause}: {details}" if details else cause)
            self.close()

    def close(self) -> None:
        self.is_ready, self.is_closed = False, True
        self._reader = FrameReader()
        if self._stream is not None and not self._stream.is_closing():
            if self._unsent():
                self._stream.abort()
            else:
                self._stream.close()
