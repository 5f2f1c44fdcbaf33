"""The certificates of the connections between nodes: from the cluster's key, or from files.

Who has the key can make the private key of an authority from it, the same everywhere, and with that
sign a certificate. So nodes with one key trust each other, and nobody handles a file. While keys
are being changed, a node has a certificate by the first of its keys, and trusts those by any.

Source: RFC 5869 (HKDF), RFC 8446 (TLS 1.3).
"""

from __future__ import annotations

import os
import ssl
import tempfile
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import NameOID

from shoal.node.wire.tls import TlsStream

if TYPE_CHECKING:
    from shoal.node.cluster.server_tag import ServerInfo

#: Separates this use of a key from all others.
_PURPOSE: Final = b"shoal: authority for connections between nodes"

#: Certificates are valid whatever the clock says: a key has no date either.
_FROM: Final = datetime(2000, 1, 1, tzinfo=UTC)
_UNTIL: Final = datetime(9999, 12, 31, tzinfo=UTC)

Files: TypeAlias = tuple[str | PathLike[str], str | PathLike[str], str | PathLike[str]]


class Certificates(Protocol):
    """What encrypts new connections."""

    @property
    def allows_plain(self) -> bool:
        """Whether anybody may connect without encryption."""

    def accepting(self) -> TlsStream:
        """Return what encrypts a connection that another node opens."""

    def connecting(self) -> TlsStream | None:
        """Return what encrypts a connection to a server; None for a plain one."""


class Pair:
    """Certificates as a pair of contexts, for connections from others and to them."""

    allows_plain = False

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the present contexts."""
        raise NotImplementedError

    def accepting(self) -> TlsStream:
        """Return what encrypts a connection that another node opens."""
        return TlsStream(self.contexts()[0], accepts=True)

    def connecting(self) -> TlsStream | None:
        """Return what encrypts a connection to a server."""
        return TlsStream(self.contexts()[1], accepts=False)


class KeyCertificates(Pair):
    """Certificates from the keys of gossip.

    Args:
        keys: Returns the present keys, the primary first.
    """

    def __init__(self, keys: Callable[[], Sequence[bytes]]) -> None:
        self._keys = keys
        self._made_for: tuple[bytes, ...] = ()
        self._contexts: tuple[ssl.SSLContext, ssl.SSLContext] | None = None

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the present contexts."""
        keys = tuple(self._keys())
        if self._contexts is None or keys != self._made_for:
            self._contexts = mutual_contexts()
            for context in self._contexts:
                certify(context, keys[0])
                trust(context, keys)
            self._made_for = keys
        return self._contexts


class FileCertificates(Pair):
    """Certificates from files, which are read again when they have changed.

    Args:
        files: The authority, our certificate, and its private key, in PEM.

    Raises:
        OSError, ssl.SSLError: They can't be read.
    """

    def __init__(self, files: Files) -> None:
        self._files = tuple(map(Path, files))
        self._state = self._look()
        self._contexts = self._read()

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the present contexts."""
        try:
            state = self._look()
            if state != self._state:
                self._contexts, self._state = self._read(), state
        except (OSError, ssl.SSLError):
            pass  # they are being replaced: the next connection looks again
        return self._contexts

    def _look(self) -> tuple[tuple[int, int], ...]:
        found = [file.stat() for file in self._files]
        return tuple((each.st_mtime_ns, each.st_ino) for each in found)

    def _read(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        authority, certificate, key = self._files
        contexts = mutual_contexts()
        for context in contexts:
            context.load_verify_locations(authority)
            context.load_cert_chain(certificate, key, password="")  # else it would ask for one
        return contexts


class GivenContext(Pair):
    """A context of the application's own, for both directions."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context

    def contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return it for both directions."""
        return self._context, self._context


def read_tls(tls: object, *, serves: bool) -> Certificates:
    """Return the certificates that the argument `tls` of a node stands for.

    Raises:
        ValueError, TypeError: It is neither a context that fits nor three files that can be read.
    """
    if isinstance(tls, ssl.SSLContext):
        if tls.verify_mode is not ssl.CERT_REQUIRED:
            raise ValueError("tls: the context must have verify_mode=ssl.CERT_REQUIRED")
        if serves and tls.protocol is not ssl.PROTOCOL_TLS:
            raise ValueError(
                "tls: a server also connects to others, so its context needs ssl.PROTOCOL_TLS; "
                "or pass three files"
            )
        return GivenContext(tls)
    if not isinstance(tls, Sequence) or isinstance(tls, str) or len(tls) != 3:
        raise TypeError(
            "tls: expected an ssl.SSLContext, or three files: CA certificate, certificate, key"
        )
    try:
        return FileCertificates((tls[0], tls[1], tls[2]))
    except ssl.SSLError as error:
        text = "they must be in PEM, as plain text without a BOM, and the key without a password"
        raise ValueError(f"tls: can't use {', '.join(map(str, tls))}: {text}") from error
    except OSError as error:
        raise ValueError(f"tls: can't use {', '.join(map(str, tls))}: {error}") from error


def encrypting(certificates: Certificates | None) -> Callable[[ServerInfo], TlsStream | None]:
    """Return what encrypts connections to the servers that take it; others get plain ones."""

    def encrypt(known: ServerInfo) -> TlsStream | None:
        takes = certificates is not None and known.server.takes_tls
        return certificates.connecting() if certificates is not None and takes else None

    return encrypt


def mutual_contexts() -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return contexts for both directions, in which each side has to prove who it is."""
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in contexts:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False  # addresses change; the authority signs nodes only
        context.verify_mode = ssl.CERT_REQUIRED
    contexts[0].num_tickets = 0  # nobody resumes a session
    return contexts


def certify(context: ssl.SSLContext, key: bytes) -> None:
    """Give a context a new certificate by a key's authority."""
    signed, private = _signed_by(key)
    password = os.urandom(32).hex().encode()
    with tempfile.TemporaryDirectory() as folder:  # `ssl` reads only files
        file = Path(folder) / "node.pem"
        file.write_bytes(_encrypted(private, password) + _text(signed).encode())
        context.load_cert_chain(file, password=password)
    context.set_ecdh_curve("X25519")  # a handshake takes a third of the time, by OpenSSL 3.0


def trust(context: ssl.SSLContext, keys: Sequence[bytes]) -> None:
    """Have a context trust the certificates by some keys' authorities."""
    context.load_verify_locations(cadata="".join(_text(_authority(key)) for key in keys))


# --- the authority of a key


def _private(key: bytes) -> Ed25519PrivateKey:
    seed = HKDF(algorithm=SHA256(), length=32, salt=None, info=_PURPOSE).derive(key)
    return Ed25519PrivateKey.from_private_bytes(seed)


def _authority(key: bytes) -> x509.Certificate:
    """Return the certificate of a key's authority."""
    private = _private(key)
    name = _name(private.public_key())
    return _certificate(name, private.public_key(), name, private, is_authority=True)


def _signed_by(key: bytes) -> tuple[x509.Certificate, Ed25519PrivateKey]:
    """Return a new certificate by a key's authority, and its private key."""
    own, authority = Ed25519PrivateKey.generate(), _private(key)
    issuer = _name(authority.public_key())
    subject = _name(own.public_key())
    return _certificate(subject, own.public_key(), issuer, authority, is_authority=False), own


def _name(public: Ed25519PublicKey) -> x509.Name:
    """Return a name that no other key has."""
    digest = x509.SubjectKeyIdentifier.from_public_key(public).digest
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"shoal {digest.hex()}")])


def _certificate(
    subject: x509.Name,
    public: Ed25519PublicKey,
    issuer: x509.Name,
    private: Ed25519PrivateKey,
    *,
    is_authority: bool,
) -> x509.Certificate:
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(_FROM)
        .not_valid_after(_UNTIL)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(private.public_key()),
            critical=False,
        )
    )
    return builder.sign(private, None)


def _text(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _encrypted(private: Ed25519PrivateKey, password: bytes) -> bytes:
    return private.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(password),
    )
