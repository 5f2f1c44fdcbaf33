"""Authenticates a client connection, and tracks the identities that ACL checks use.

Source: ZooKeeper's AuthenticationProviders; OpenJDK AVA.java (toRFC2253String).
"""

from __future__ import annotations

import re
import ssl
from contextlib import suppress
from typing import Any, Final

from cryptography import x509

from shoal.runtime.servers.zookeeper.settings import Security
from shoal.runtime.servers.zookeeper.state.access import FORMER_X509, SUPER, digest_of

#: The maximum number of identities of a connection, and the maximum length of a `digest` identity.
#: The limits are needed because every log entry that a connection writes contains its identities.
IDENTITIES_MAX, USER_SIZE_MAX = 256, 4096

#: The attributes of a certificate subject that Java's `X500Principal` formats by name. Java formats
#: every other attribute as an OID and hexadecimal DER.
_KEYWORDS: Final = frozenset({"CN", "C", "L", "ST", "O", "OU", "STREET", "DC", "UID"})


class Authentication:
    """The identities that a client has proven.

    Args:
        security: The server's authentication and authorization settings.
        host: The client's IP address.
        tls: The connection's TLS state, or None.

    Attributes:
        identities: The client's `(scheme, ID)` pairs; the list is updated in place.
        size: The number of characters in the schemes and IDs of `identities`.
        is_sufficient: True if the client has authenticated with a scheme in `enforce.auth.schemes`,
            or if the server requires no authentication.
    """

    def __init__(self, security: Security, host: str, tls: ssl.SSLObject | None) -> None:
        self._security = security
        self.identities: list[tuple[str, str]] = [SUPER] if security.skips_acls else []
        self.size = sum(len(scheme) + len(name) for scheme, name in self.identities)
        self.is_sufficient = not security.required_schemes
        self._add("ip", host)
        if tls is not None and (der := tls.getpeercert(binary_form=True)):
            with suppress(ValueError):  # OpenSSL accepts some malformed certificates
                self._add("x509", principal(x509.load_der_x509_certificate(der).subject))
            fields: Any = tls.getpeercert()
            pairs = (f"{key}={value}" for part in fields["subject"] for key, value in part)
            self._add(FORMER_X509, ",".join(pairs))

    def authenticate(self, scheme: str, credentials: bytes) -> bool:
        """Handle an authentication request; return whether it succeeded."""
        security = self._security
        if scheme == "digest" and security.digest_algorithm is not None:
            name = digest_of(credentials, security.digest_algorithm)
            if len(self.identities) >= IDENTITIES_MAX or len(name) > USER_SIZE_MAX:
                return False
            self._add("digest", name)
            return True
        if scheme == "ensemble":
            names = security.ensemble_names
            return not (names and credentials) or credentials.decode(errors="replace") in names
        return scheme in {"ip", "x509"} and any(own == scheme for own, _ in self.identities)

    def _add(self, scheme: str, name: str) -> None:
        is_super = (scheme, name) in self._security.super_users
        for identity in [(scheme, name), SUPER] if is_super else [(scheme, name)]:
            if identity not in self.identities:
                self.identities.append(identity)
                self.size += sum(map(len, identity))
        self.is_sufficient = self.is_sufficient or scheme in self._security.required_schemes


def principal(subject: x509.Name) -> str:
    """Return a certificate's subject as Java's `X500Principal.getName` does (RFC 2253).

    >>> principal(x509.Name.from_rfc4514_string("CN=app,O=Example"))
    'CN=app,O=Example'
    """
    return ",".join("+".join(map(_attribute, part)) for part in reversed(subject.rdns))


def _attribute(attribute: x509.NameAttribute[Any]) -> str:
    keyword, value = attribute.rfc4514_attribute_name, attribute.value
    if keyword in _KEYWORDS and isinstance(value, str):
        escaped = re.sub(r'[,=+<>#;"\\]|^ +| +\Z', lambda found: _escape(found[0]), value)
        return f"{keyword}={escaped}"
    # The DER of a name with one attribute: SEQUENCE { SET { SEQUENCE { OID, value } } }.
    der = x509.Name([attribute]).public_bytes()
    for _ in range(3):
        der = der[2 + (der[1] & 0x7F if der[1] & 0x80 else 0) :]
    return f"{attribute.oid.dotted_string}=#{der[2 + der[1] :].hex()}"


def _escape(text: str) -> str:
    return "".join(f"\\{character}" for character in text)
