"""Reads key stores and trust stores in the PEM, PKCS12 and JKS formats.

Source: OpenJDK JavaKeyStore.java and KeyProtector.java, for the JKS format.
"""

from __future__ import annotations

import hashlib
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

from attrs import field, frozen
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12

from shoal.errors import CannotStart, describe_os_error
from shoal.runtime.servers.zookeeper.wire.jute import JuteError, Reader

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

_JKS_MAGIC: Final = bytes.fromhex("feedfeed00000002")
_JKS_KEY_ENTRY: Final = 1
_JKS_SALT: Final = b"Mighty Aphrodite"
_SHA1_SIZE: Final = 20
_PEM_KEY: Final = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?PRIVATE KEY-----", re.DOTALL)


@frozen
class KeyStore:
    """A file with certificates and possibly a private key.

    Attributes:
        setting: The name of the setting, such as `ssl.keyStore`.
        path: The file.
        password: The file's password; "" if the file has no password.
    """

    setting: str
    path: Path
    password: str = field(default="", repr=False)

    def read(self) -> tuple[PrivateKeyTypes | None, list[x509.Certificate]]:
        """Return the private key, if any, and the certificates.

        For PKCS12 and JKS, the key's certificate is first. For PEM, the order is the file's order.

        Raises:
            CannotStart: The file is missing or invalid, or the password is wrong.
        """
        try:
            data = self.path.read_bytes()
            if data.startswith(_JKS_MAGIC):
                return _read_jks(data, self.password)
            if b"-----BEGIN" in data:
                return _read_pem(data, self.password)
            key, own, others = pkcs12.load_key_and_certificates(
                data, self.password.encode() or None
            )
        except OSError as error:
            raise self.error(describe_os_error(error)) from error
        except (ValueError, TypeError, IndexError, JuteError, UnsupportedAlgorithm) as error:
            text = f"the file is not valid PEM, PKCS12 or JKS, or {self.setting}.password is wrong"
            raise self.error(text) from error
        return key, others if own is None else [own, *others]

    def error(self, reason: str) -> CannotStart:
        """Return a `CannotStart` error that names the setting, the key store file and `reason`."""
        return CannotStart(f"can't use {self.setting}.location {self.path}: {reason}")


def _read_pem(data: bytes, password: str) -> tuple[PrivateKeyTypes | None, list[x509.Certificate]]:
    key = None
    if match := _PEM_KEY.search(data):
        secret = password.encode() if b"ENCRYPTED" in match[0] else None
        key = serialization.load_pem_private_key(match[0], secret)
    return key, x509.load_pem_x509_certificates(data)


def _read_jks(data: bytes, password: str) -> tuple[PrivateKeyTypes | None, list[x509.Certificate]]:
    secret = password.encode("utf-16-be")
    if password and _sha1(secret + _JKS_SALT + data[:-_SHA1_SIZE]) != data[-_SHA1_SIZE:]:
        raise ValueError("wrong password")
    reader = Reader(data, len(_JKS_MAGIC))

    def skip_name() -> None:
        reader.raw(int.from_bytes(reader.raw(2), "big"))

    def certificate() -> x509.Certificate:
        skip_name()
        return x509.load_der_x509_certificate(reader.buffer() or b"")

    key = None
    chain: list[x509.Certificate] = []
    trusted: list[x509.Certificate] = []
    for _ in range(reader.int()):
        kind = reader.int()
        skip_name()
        reader.long()  # the creation date
        if kind == _JKS_KEY_ENTRY:
            protected, certificates = reader.buffer() or b"", reader.vector(certificate)
            if key is None:
                key, chain = _decrypt_jks_key(protected, secret), certificates
        else:
            trusted.append(certificate())
    return key, chain + trusted


def _decrypt_jks_key(der: bytes, secret: bytes) -> PrivateKeyTypes:
    """Decrypt the private key of a JKS entry.

    `der` has the structure
    `SEQUENCE { algorithm, OCTET STRING { salt, encrypted key, checksum } }`. The encrypted key is
    the private key XORed with a keystream that SHA-1 derives from the salt and the password
    `secret`.
    """
    body, _ = _der_value(der)
    _, rest = _der_value(body)
    protected, _ = _der_value(rest)
    block, encrypted = protected[:_SHA1_SIZE], protected[_SHA1_SIZE:-_SHA1_SIZE]
    stream = b""
    while len(stream) < len(encrypted):
        block = _sha1(secret + block)
        stream += block
    plain = bytes(a ^ b for a, b in zip(encrypted, stream, strict=False))
    return serialization.load_der_private_key(plain, None)


def _der_value(der: bytes) -> tuple[bytes, bytes]:
    """Return the content of the first DER element, and the bytes after the element."""
    start, size = 2, der[1]
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(der[2:start], "big")
    return der[start : start + size], der[start + size :]


def _sha1(data: bytes) -> bytes:
    return hashlib.sha1(data).digest()  # noqa: S324 - the JKS format requires it
