"""`shoal consul tls`: creates a private CA, and certificates for agents and clients.

The files have Consul's names and formats: P-256 keys and certificates in PEM.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import Final, NoReturn, TypeAlias

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from shoal.runtime.serf.files import replace
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

ABOUT: Final = "Creates certificates for agents and their clients."

_WARNING: Final = """==> WARNING: anyone with a server certificate can act as a server, and read
    and change all data, including all tokens. Keep it only on server hosts,
    and protect it like the CA's key."""

#: The supported types of CA keys.
_Signing: TypeAlias = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey

#: The default validity of a CA and of a certificate, in days.
_CA_DAYS: Final = 1825
_CERT_DAYS: Final = 365
_READABLE: Final = 0o644
_PRIVATE: Final = 0o600

_SERVER, _CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
#: The extended key usages of each kind of certificate. Agents are both TLS clients and TLS servers.
_USES: Final = {"server": (_SERVER, _CLIENT), "client": (_CLIENT, _SERVER), "cli": ()}


def ca_create(line: Line) -> int:
    """Create a CA."""
    domain = line.get("domain", "consul")
    files = Path(f"{domain}-agent-ca.pem"), Path(f"{domain}-agent-ca-key.pem")
    for file in files:
        if file.exists():
            raise CommandError(f"{file} already exists.")
    serial = x509.random_serial_number()
    name = _name(line.get("common-name") or f"Consul Agent CA {serial}")
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(line, name, name, key.public_key(), _CA_DAYS).serial_number(serial)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
    builder = builder.add_extension(_usage(is_ca=True), True)
    if line.has("name-constraint"):
        allowed = [*line.values.get("additional-name-constraint", ()), domain, "localhost"]
        names = x509.NameConstraints([x509.DNSName(each) for each in allowed], None)
        builder = builder.add_extension(names, True)
    if cluster := line.get("cluster-id"):
        place = x509.UniformResourceIdentifier(f"spiffe://{cluster}.{domain}")
        builder = builder.add_extension(x509.SubjectAlternativeName([place]), False)
    own = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    _save(files, builder.add_extension(own, False).sign(key, hashes.SHA256()), key)
    return 0


def cert_create(line: Line) -> int:
    """Create a certificate."""
    kinds = [kind for kind in _USES if line.has(kind)]
    if len(kinds) != 1:
        raise CommandError("Please provide either -server, -client, or -cli")
    (kind,), domain = kinds, line.get("domain", "consul")
    if line.get("node") and kind != "server":
        raise CommandError("-node requires -server")
    place = f"{line.get('dc', 'dc1')}.{domain}"
    names = [*line.values.get("additional-dnsname", ()), f"{kind}.{place}", "localhost"]
    if line.get("node"):
        names.insert(0, f"{line.get('node')}.server.{place}")
    ca_file = line.get("ca") or f"{domain}-agent-ca.pem"
    key_file = line.get("key") or f"{domain}-agent-ca-key.pem"
    ca, ca_key = _load(ca_file, key_file)
    _check_names(ca, names)
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _name(f"{kind}.{place}")
    builder = _builder(line, subject, ca.subject, key.public_key(), _CERT_DAYS)
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), True)
    builder = builder.add_extension(_usage(is_ca=False), True)
    if uses := _USES[kind]:
        builder = builder.add_extension(x509.ExtendedKeyUsage(uses), False)
    every = [*map(x509.DNSName, names), *_addresses(line, has_own=kind != "cli")]
    builder = builder.add_extension(x509.SubjectAlternativeName(every), False)
    signed = builder.add_extension(_issuer(ca), False).sign(ca_key, hashes.SHA256())
    if kind == "server":
        print(_WARNING)
    print(f"==> Using {ca_file} and {key_file}")
    _save(_free_files(f"{line.get('dc', 'dc1')}-{kind}-{domain}"), signed, key)
    return 0


# --- the parts of a certificate


def _name(text: str) -> x509.Name:
    try:
        return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])
    except ValueError as error:
        raise CommandError(f"Error creating the certificate: {error}") from None


def _builder(
    line: Line, subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, days: int
) -> x509.CertificateBuilder:
    """Return a certificate builder with the fields that all certificates share."""
    now = datetime.now(UTC)
    try:
        until = now + timedelta(days=line.number("days", days))
        builder = x509.CertificateBuilder(issuer, subject, key)
        builder = builder.not_valid_before(now).not_valid_after(until)
    except (OverflowError, ValueError) as error:
        raise CommandError(f"Error creating the certificate: -days: {error}") from None
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key), False)


def _usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=not is_ca,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )


def _addresses(line: Line, *, has_own: bool) -> list[x509.IPAddress]:
    given = [*line.values.get("additional-ipaddress", ()), *(["127.0.0.1"] if has_own else [])]
    try:
        return [x509.IPAddress(ip_address(text.strip())) for text in given]
    except ValueError as error:
        raise CommandError(f"-additional-ipaddress: {error}") from None


def _issuer(ca: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    """Return the authority key identifier, which verifiers use to find the CA."""
    try:
        own = ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.public_key())  # type: ignore[arg-type]
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)


def _check_names(ca: x509.Certificate, names: Sequence[str]) -> None:
    """If the CA's name constraints list permitted domains, reject DNS names in other domains."""
    try:
        known = ca.extensions.get_extension_for_class(x509.NameConstraints).value
    except x509.ExtensionNotFound:
        return
    allowed = [
        tree.value for tree in known.permitted_subtrees or () if isinstance(tree, x509.DNSName)
    ]
    for name in names if allowed else ():
        if not any(f".{name}".endswith(f".{each.lstrip('.')}") for each in allowed):
            raise CommandError(f'DNS name "{name}" is not permitted by any constraint of the CA')


# --- files


def _load(ca_file: str, key_file: str) -> tuple[x509.Certificate, _Signing]:
    """Read a CA certificate and its private key from PEM files, and check that they match."""
    try:
        ca = x509.load_pem_x509_certificate(Path(ca_file).read_bytes())
    except (OSError, ValueError) as error:
        _refuse_file("CA", ca_file, error)
    try:
        key = serialization.load_pem_private_key(Path(key_file).read_bytes(), None)
    except (OSError, TypeError, ValueError) as error:
        _refuse_file("CA key", key_file, error)
    if not isinstance(key, _Signing):
        raise CommandError(f"Error reading CA key: {key_file}: the key must be an RSA or ECDSA key")
    if key.public_key() != ca.public_key():
        raise CommandError(f"The key in {key_file} does not match the CA certificate {ca_file}")
    return ca, key


def _refuse_file(what: str, file: str, error: Exception) -> NoReturn:
    reason = (
        (error.strerror or "").lower()
        if isinstance(error, OSError)
        else "the content is not valid, unencrypted PEM"
    )
    raise CommandError(f"Error reading {what}: open {file}: {reason}") from None


def _free_files(prefix: str) -> tuple[Path, Path]:
    """Return the first unused pair of file names `PREFIX-N.pem` and `PREFIX-N-key.pem`."""
    every = ((Path(f"{prefix}-{each}.pem"), Path(f"{prefix}-{each}-key.pem")) for each in count())
    return next(files for files in every if not any(file.exists() for file in files))


def _save(
    files: tuple[Path, Path], certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
) -> None:
    written = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    replace(files[0], certificate.public_bytes(serialization.Encoding.PEM), _READABLE)
    print(f"==> Saved {files[0]}")
    replace(files[1], written, _PRIVATE)
    print(f"==> Saved {files[1]}")


_DOMAIN: Final = Option("domain", "Consul's DNS domain; consul by default.", "domain")

COMMANDS: Final = {
    "ca create": Command(
        run=ca_create,
        about="Creates a CA and its key, named DOMAIN-agent-ca.pem and DOMAIN-agent-ca-key.pem.",
        options=(
            _DOMAIN,
            Option(
                "additional-name-constraint",
                "An additional DNS name for -name-constraint.",
                "domain",
            ),
            Option("cluster-id", "The cluster ID for the CA's SPIFFE URI.", "id"),
            Option("common-name", "The CA's name.", "name"),
            Option("days", f"The validity period; {_CA_DAYS} days by default.", "number"),
            Option("name-constraint", "Restrict the CA to names in the domain, and localhost."),
        ),
        asks=False,
    ),
    "cert create": Command(
        run=cert_create,
        about="Creates a certificate and its key, in files such as dc1-server-consul-0.pem "
        "and dc1-server-consul-0-key.pem.",
        options=(
            _DOMAIN,
            Option(
                "additional-dnsname", "An additional DNS name; may be given several times.", "name"
            ),
            Option(
                "additional-ipaddress",
                "An additional IP address; may be given several times.",
                "address",
            ),
            Option("ca", "The CA's certificate file; DOMAIN-agent-ca.pem by default.", "file"),
            Option("cli", "Create a certificate for command-line clients."),
            Option("client", "Create a certificate for a client agent."),
            Option("days", f"The validity period; {_CERT_DAYS} days by default.", "number"),
            Option("dc", "The datacenter; dc1 by default.", "name"),
            Option("key", "The CA's key; DOMAIN-agent-ca-key.pem by default.", "file"),
            Option(
                "node",
                "With -server: add the DNS name NODE.server.DC.DOMAIN for this node.",
                "name",
            ),
            Option("server", "Create a certificate for a server agent."),
        ),
        asks=False,
    ),
}
