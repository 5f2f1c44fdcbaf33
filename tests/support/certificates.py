"""A certificate authority, and a TLS handshake in memory."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

PEM = serialization.Encoding.PEM


class Authority:
    """Signs certificates, and writes them to files."""

    def __init__(self, directory: Path, parent: Authority | None = None, serial=1) -> None:
        self.directory = directory
        self.key = ec.generate_private_key(ec.SECP256R1())
        common_name = directory.name if parent else "authority"
        self.name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
        signed = (parent or self).sign(self.name, self.key, is_authority=True, serial=serial)
        self.file = self.write("ca.crt", signed)

    def write(self, name: str, data: bytes) -> str:
        (self.directory / name).write_bytes(data)
        return str(self.directory / name)

    def sign(
        self,
        name: x509.Name,
        key: ec.EllipticCurvePrivateKey,
        *,
        is_authority=False,
        days=1,
        purposes=(),
        serial=1,
    ) -> bytes:
        now = datetime.now(UTC)
        names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
        builder = x509.CertificateBuilder(
            self.name, name, key.public_key(), serial, now - timedelta(1), now + timedelta(days)
        )
        builder = builder.add_extension(names, critical=False)
        builder = builder.add_extension(
            x509.BasicConstraints(ca=is_authority, path_length=None), critical=True
        )
        # Python 3.13 and later verify certificates strictly by default.
        usage = x509.KeyUsage(True, *[False] * 4, is_authority, is_authority, False, False)
        for extension in (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
            usage,
        ):
            builder = builder.add_extension(extension, critical=extension is usage)
        if purposes:
            builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(PEM)

    def issue(self, common_name: str, days=1, purposes=()) -> Mapping[str, str]:
        """Return the files of a new certificate and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
        form = serialization.PrivateFormat.PKCS8
        secret = key.private_bytes(PEM, form, serialization.NoEncryption())
        signed = self.sign(name, key, days=days, purposes=purposes)
        return {
            "cert_file": self.write(f"{common_name}.crt", signed),
            "key_file": self.write(f"{common_name}.key", secret),
        }


def handshake(listener: ssl.SSLContext, files: Mapping[str, str]) -> str:
    """Return why `listener` refuses the client certificate in `files`, or "" if it does not."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(files["cert_file"], files["key_file"])
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = context.wrap_bio(down, up), listener.wrap_bio(up, down, server_side=True)
    try:
        for side in (client, server) * 3:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    assert server.getpeercert()
    return ""
