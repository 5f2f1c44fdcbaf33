"""The URL of a store: `SCHEME://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]...][/PATH]`.

Either every host has a port, or none.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from memberlist.node import Address, parse_address
from shoal.base.net.addresses import format_address
from shoal.remote import postgresql_url as postgresql

#: The default port of each scheme.
PORTS: Final = {"https": 443, "http": 80, "shoal": 7946, "etcd": 2379, "etcds": 2379}

#: etcd's own tools take these schemes, so an error with one of them gives this advice.
FOR_ETCD: Final = {"http": "for etcd, write etcd://", "https": "for etcd with TLS, write etcds://"}

_SCHEMES: Final = "the URL must begin with https://, shoal://, etcd://, etcds:// or postgresql://"
_NO_QUERY: Final = "expected HOST or HOST:PORT, with no query string or fragment"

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
    path = ""
    if scheme in {"etcd", "etcds"} and (found := _PATH.fullmatch(hosts)):
        hosts, path = found[1], unquote(found[2], errors="surrogateescape")
    addresses, have_ports = [], set()
    for part in hosts.split(","):
        host = re.sub(f"(?i)^{scheme}://", "", part.strip()).removesuffix("/")
        try:
            if not re.fullmatch(r"[\w.:%\[\]-]+", host):
                raise ValueError(f"expected HOST or HOST:PORT, not {host!r}")  # noqa: TRY301
            addresses.append(address := parse_address(host, PORTS[scheme]))
            have_ports.add(address == parse_address(host, PORTS[scheme] + 1))
        except ValueError as error:
            # The reason quotes the host, which may be a part of a query or connection string.
            reason = _NO_QUERY if re.search("[?#=]", rest) else error
            raise ValueError(f"invalid URL {shown!r}: {reason}") from None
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


def _redact(text: str) -> str:
    """Return a possibly invalid URL without its credentials, query string and fragment.

    >>> _redact("http://root:secret@db1/v3?token=secret")
    'http://db1/v3?...'
    """
    match = re.match(r"[\w+.-]*://", text)
    scheme = match[0] if match else ""
    credentials, _, hosts = text.removeprefix(scheme).rpartition("@")
    if re.search("[?#]", credentials) or re.search(r"(?i)^[^?#]*password\s*=", text):
        # The password contains "?" or "#", the query string contains "@", or the text is in
        # libpq's keyword format.
        return f"{scheme}..."
    return scheme + re.sub(r"(?s)([?#]).*", r"\1...", hosts)
