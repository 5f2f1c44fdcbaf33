"""Certificates for connections between nodes, derived from the cluster key or read from files.

The cluster key is the gossip encryption key. Every holder of the cluster key derives the same
certificate authority (CA) from that key, and signs its own certificate with that CA. Nodes with the
same key therefore trust each other without any certificate files. During a key rotation, a node
signs its certificate with the CA of its primary key, and trusts the CAs of all keys in its keyring.

Source: RFC 8446 (TLS 1.3).
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Callable, Sequence
from os import PathLike
from pathlib import Path
from typing import Protocol, TypeAlias

from memberlist.wire.security import Keyring
from shoal.base.net.tls import TlsStream

LOGGER = logging.getLogger("shoal.drivers")

Files: TypeAlias = tuple[str | PathLike[str], str | PathLike[str], str | PathLike[str]]


class Certificates(Protocol):
    """A factory that creates a TLS stream for each new connection."""

    @property
    def allows_plain(self) -> bool:
        """Whether plaintext connections are accepted from all peers."""

    def accepting(self) -> TlsStream:
        """Return the TLS stream for an inbound connection."""

    def connecting(self) -> TlsStream | None:
        """Return the client-side `TlsStream` for an outgoing connection; None if TLS is off."""


class Pair:
    """Base class for certificates with two SSL contexts, for inbound and outbound connections."""

    allows_plain = False

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the current TLS contexts: one for inbound and one for outbound connections."""
        raise NotImplementedError

    def accepting(self) -> TlsStream:
        """Return the TLS stream for an inbound connection."""
        return TlsStream(self.contexts()[0], accepts=True)

    def connecting(self) -> TlsStream | None:
        """Return a new TLS stream for an outbound connection to a server."""
        return TlsStream(self.contexts()[1], accepts=False)


class KeyCertificates(Pair):
    """Certificates derived from the gossip encryption keys.

    Args:
        keys: A function that returns the current gossip encryption keys, with the primary key
            first.
    """

    def __init__(self, keys: Callable[[], Sequence[bytes]]) -> None:
        from shoal.base.net import authority  # noqa: PLC0415 - `cryptography` is slow to import

        self._authority = authority
        self._keys = keys
        self._made_for: tuple[bytes, ...] = ()
        self._contexts: tuple[ssl.SSLContext, ssl.SSLContext] | None = None

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the current TLS contexts for inbound and for outbound connections."""
        keys = tuple(self._keys())
        if self._contexts is None or keys != self._made_for:
            self._contexts = mutual_contexts()
            for context in self._contexts:
                self._authority.certify(context, keys[0])
                self._authority.trust(context, keys)
            self._made_for = keys
        return self._contexts


class ClientCertificates(KeyCertificates):
    """The certificates of a client outside the gossip pool, which is not told of key rotations.

    The client signs with the key that signed the latest server's certificate.
    """

    def __init__(self, keyring: Keyring) -> None:
        super().__init__(lambda: keyring.keys)
        self._keyring = keyring

    def connecting(self) -> TlsStream:
        """Return a new TLS stream for a connection to a server."""
        stream = TlsStream(self.contexts()[1], accepts=False)
        if len(self._keyring) > 1:
            stream.on_peer = self._follow
        return stream

    def _follow(self, certificate: bytes) -> None:
        for key in self._keyring.keys:
            if self._authority.is_signed_by(certificate, key):
                self._keyring.use(key)


class FileCertificates(Pair):
    """Certificates from files, which are read again when they have changed.

    Args:
        files: The CA certificate, this node's certificate, and its private key, as PEM files.

    Raises:
        OSError, ssl.SSLError: The files can't be read.
    """

    def __init__(self, files: Files) -> None:
        self._files = tuple(Path(file).absolute() for file in files)  # unaffected by `os.chdir`
        self._state = self._look()
        self._contexts = self._read()
        self._has_warned = False

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the inbound and outbound SSL contexts; reload them first if the files changed."""
        try:
            state = self._look()
            if state != self._state:
                self._contexts, self._state, self._has_warned = self._read(), state, False
        except OSError as error:  # The files may be half replaced; the next connection checks.
            if not self._has_warned:
                self._has_warned = True
                text = "tls: keeps the previous certificate until it can use %s: %s"
                LOGGER.warning(text, ", ".join(map(str, self._files)), error)
        return self._contexts

    def _look(self) -> tuple[tuple[int, int], ...]:
        found = [file.stat() for file in self._files]
        return tuple((each.st_mtime_ns, each.st_ino) for each in found)

    def _read(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        authority, certificate, key = self._files
        contexts = mutual_contexts()
        for context in contexts:
            context.load_verify_locations(authority)
            context.load_cert_chain(certificate, key, password="")  # never prompt for a password
        return contexts


class GivenContext(Pair):
    """An application's own SSL context, used for both inbound and outbound connections."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the SSL context that the application supplied, for both connection directions."""
        return self._context, self._context


def read_tls(tls: object, *, serves: bool) -> Pair:
    """Return the certificates that a node's `tls` argument specifies.

    Raises:
        TypeError: `tls` is neither an `ssl.SSLContext` nor a sequence of three paths (CA
            certificate, certificate, key).
        ValueError: A file cannot be loaded, or the context lacks `ssl.CERT_REQUIRED`. If `serves`
            is true, the context must also use `ssl.PROTOCOL_TLS`.
    """
    if isinstance(tls, ssl.SSLContext):
        if tls.verify_mode is not ssl.CERT_REQUIRED:
            raise ValueError("tls: the context must have verify_mode=ssl.CERT_REQUIRED")
        if serves and tls.protocol is not ssl.PROTOCOL_TLS:
            raise ValueError(
                "tls: a server both accepts and opens connections, so its context needs "
                "ssl.PROTOCOL_TLS; alternatively, pass three files (CA certificate, certificate, "
                "private key)"
            )
        return GivenContext(tls)
    if not isinstance(tls, Sequence) or isinstance(tls, str) or len(tls) != 3:
        raise TypeError(
            "tls: expected an ssl.SSLContext, or three files (CA certificate, certificate, "
            "private key)"
        )
    try:
        return FileCertificates((tls[0], tls[1], tls[2]))
    except ssl.SSLError as error:
        text = (
            "the files must be in PEM format without a BOM, and the private key must match the "
            "certificate and have no password"
        )
        raise ValueError(f"tls: can't use {', '.join(map(str, tls))}: {text}") from error
    except OSError as error:
        raise ValueError(f"tls: can't use {', '.join(map(str, tls))}: {error}") from error


def mutual_contexts() -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return inbound and outbound contexts that require mutual authentication."""
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in contexts:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False  # addresses change, and the CA signs only node certificates
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the CA may be an intermediate
    contexts[0].num_tickets = 0  # sessions are never resumed
    return contexts
