"""libpq's connection URLs, with the additional parameter `schema`."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple, TypeAlias
from urllib.parse import unquote

from shoal.base.process.redaction import refuse_secret

SCHEMES: Final = ("postgresql", "postgres")

DEFAULT_SCHEMA: Final = "shoal"

#: libpq's `user` and `password`, if given as arguments.
Login: TypeAlias = Mapping[str, str | Callable[[], str]]

# As in libpq, the credentials end at the first "@" unless a "/" precedes it.
_PARTS: Final = re.compile(r"(?s)(?:([^@/]*)@)?([^?]*)(?:\?(.*))?")


class PostgresqlUrl(NamedTuple):
    """A parsed URL. Its string form has only the hosts, the database and the schema.

    Attributes:
        location: The hosts and the database.
        conninfo: The URL for libpq, which may contain a password.
    """

    location: str
    schema: str
    conninfo: str
    scheme: str = "postgresql"

    def __repr__(self) -> str:
        query = "" if self.schema == DEFAULT_SCHEMA else f"?schema={self.schema}"
        return f"postgresql://{self.location}{query}"


def parse(rest: str) -> PostgresqlUrl:
    """Parse the text after `postgresql://`.

    >>> parse("app:secret@db1,db2:5433/shop?sslmode=require&schema=locks")
    postgresql://db1,db2:5433/shop?schema=locks
    """
    match = _PARTS.fullmatch(rest)
    assert match is not None
    credentials, location, query = match.groups("")
    # libpq would take a part of the password for a host or a database, and quote it in errors.
    hosts = re.sub(r"\[[^]]*]", "", location.partition("/")[0])
    is_misread = "@" in location or re.search(r":\d*[^\d,]", hosts)
    if is_misread or "\0" in rest or ("?" in credentials and "password=" in credentials):
        raise ValueError(
            "invalid PostgreSQL URL: a port must be a number, and special characters in the user, "
            "the password and the database must be percent-encoded (%40 for @, %2F for /)"
        )
    refuse_secret(location)
    parameters = list(filter(None, query.split("&")))
    pairs = (each.partition("=") for each in parameters)
    quotable = (location, *(value for name, _, value in pairs if not name.endswith("password")))
    if any(re.search(r"(?i)password\s*=", unquote(each)) for each in quotable):
        raise ValueError(
            "invalid PostgreSQL URL: the parameters must follow a ? and be separated by &"
        )
    schema, kept = DEFAULT_SCHEMA, []
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name == "schema":
            schema = check_schema(unquote(value))
        else:
            kept.append(parameter)
    base = rest[: match.end(2)] + ("?" if kept else "")
    return PostgresqlUrl(location, schema, f"postgresql://{base}{'&'.join(kept)}")


def check_schema(name: str) -> str:
    """Return `name` if it can appear in SQL, also inside strings and routines, without escaping."""
    if not re.fullmatch(r"(?!pg_)[A-Za-z0-9_-]{1,63}", name):
        raise ValueError(
            "the schema's name must have 1 to 63 ASCII letters, digits, underscores or hyphens, "
            "and must not begin with pg_"
        )
    return name
