"""The URL of a store: `SCHEME://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]...][/PATH]`.

Either every host has a port, or none.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from memberlist.node import Address, is_ip, parse_address
from shoal.base.net.addresses import format_address
from shoal.base.process.redaction import redact, refuse_secret
from shoal.remote import postgresql_url as postgresql

#: The default port of each scheme.
PORTS: Final = {"https": 443, "http": 80, "shoal": 7946, "etcd": 2379, "etcds": 2379}

#: etcd's own tools take these schemes, so an error with one of them gives this advice.
FOR_ETCD: Final = {"http": "for etcd, write etcd://", "https": "for etcd with TLS, write etcds://"}

_SCHEMES: Final = "the URL must begin with https://, shoal://, etcd://, etcds:// or postgresql://"
_EXPECTED: Final = (
    "expected HOST or HOST:PORT, with a port from 1 to 65535, and no query string, fragment or path"
)

#: A host, with its port if that is a number.
_HOST: Final = r"(?:\[[\da-fA-F:.]+\]|[\w.-]+)(?::\d{1,5}(?![\w-]))?"
#: The beginning of a list of hosts, as far as it is well-formed.
_HOSTS: Final = re.compile(rf"(?:{_HOST}(?:,{_HOST})*)?")

# `(?!)` never matches. It avoids a bug in `*+` before Python 3.11.5 (python/cpython#100061).
#: The hosts and the path. Each host may repeat the scheme, and may end with a slash.
_PATH: Final = re.compile(r"((?:://|[^/]|/(?=\s*,)|(?!))*+)/([^,?#]+)")


class Url(NamedTuple):
    """A parsed URL. Its string form never contains the user or the password."""

    scheme: str
    addresses: tuple[Address, ...]
    user: str | None = None
    password: str | None = None
    path: str = ""

    def __str__(self) -> str:
        path = self.path and f"/{quote(self.path, errors='surrogateescape')}"
        return f"{self.scheme}://{','.join(map(format_address, self.addresses))}{path}"

    def __repr__(self) -> str:
        return str(self)


def parse_url(text: str) -> Url | postgresql.PostgresqlUrl:
    """Parse the URL of a store.

    >>> parse_url("etcd://root:secret@db1:2379,[::1]:4001/")
    etcd://db1:2379,[::1]:4001
    """
    if not isinstance(text, str):
        raise TypeError(
            f"url must be a string such as 'etcd://db1:2379', not {type(text).__name__}"
        )
    scheme, separator, rest = text.strip().partition("://")
    if not separator:
        scheme, rest = "", scheme
    credentials, _, hosts = rest.rpartition("@")
    shown = _redact(text.strip())
    scheme = scheme.lower()
    if scheme in postgresql.SCHEMES:
        return postgresql.parse(rest)
    if scheme not in PORTS:
        raise ValueError(f"{shown!r} has {'an unknown' if scheme else 'no'} scheme: {_SCHEMES}")
    refuse_secret(hosts)
    path = ""
    if scheme in {"etcd", "etcds"} and (found := _PATH.fullmatch(hosts)):
        hosts, path = found[1], unquote(found[2], errors="surrogateescape")
    addresses, have_ports = [], set()
    for part in hosts.split(","):
        host = re.sub(f"(?i)^{scheme}://", "", part.strip()).removesuffix("/")
        if (address := _read_host(host, PORTS[scheme])) is None:
            raise ValueError(f"invalid URL {shown!r}: {_EXPECTED}")
        addresses.append(address)
        have_ports.add(address == _read_host(host, PORTS[scheme] + 1))
    if len(have_ports) > 1:  # `a,b,c:7103` looks as if the port applied to all.
        raise ValueError(f"invalid URL {shown!r}: give every host a port, or none")
    user, colon, password = credentials.partition(":")
    return Url(
        scheme,
        tuple(dict.fromkeys(addresses)),
        unquote(user) if credentials else None,
        unquote(password) if colon else None,
        path,
    )


def _read_host(text: str, port: int) -> Address | None:
    """Return None for an invalid host. The error of `parse_address` could quote a secret."""
    if re.fullmatch(r"[\w.:%\[\]-]+", text):
        with suppress(ValueError):
            host, port = parse_address(text, port)
            if ":" not in host or is_ip(host.partition("%")[0]):
                return host, port
    return None


def _redact(text: str) -> str:
    """Return only the scheme, the hosts and the ports of a possibly invalid URL.

    >>> _redact("http://root:secret@db1/v3?token=secret"), _redact("http://root:secret")
    ('http://db1/...', 'http://root:...')
    """
    match = re.match(r"[\w+.-]*://", text)
    scheme = match[0] if match else ""
    credentials, _, rest = text.removeprefix(scheme).rpartition("@")
    if re.search("[/?#]", credentials) or re.search(r"(?i)^[^?#]*password\s*=", text):
        # The "@" may belong to the path or the query string, or the text is in libpq's keyword
        # format.
        return redact(f"{scheme}...")
    hosts = _HOSTS.match(rest)
    assert hosts is not None
    kept = rest[: hosts.end() + 1]
    return redact(scheme + kept + ("" if kept == rest else "..."))
