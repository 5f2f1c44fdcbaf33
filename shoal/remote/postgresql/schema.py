"""The SQL that creates or upgrades the schema."""

from __future__ import annotations

import re
from importlib.resources import files
from typing import Final

from shoal.remote.postgresql.url import check_schema

#: The value of `head.version`. Clients refuse any other, so it changes only to lock them out.
VERSION: Final = 1

#: The value of `head.level`, which grows with each compatible change.
LEVEL: Final = 2

_TABLES: Final = (
    *("head", "recovered", "status", "keys", "history", "leases", "receipts"),
    *("cursors", "incoming", "commits", "guards"),
)


def qualify(script: str, schema: str) -> str:
    """Return `script` for the objects in `schema`, instead of those in "shoal"."""
    return script.replace('"shoal"', f'"{check_schema(schema)}"')


def install_sql(schema: str) -> str:
    """Return the statement that creates or upgrades the tables and routines in `schema`."""
    script = re.sub(r"(?m)^-- include (\S+)\n", lambda it: _read(it[1]), _read("schema.sql"))
    return qualify(script, schema)


def _read(name: str) -> str:
    return files(__package__).joinpath(name).read_text(encoding="utf-8")


def grant_sql(schema: str, role: str) -> str:
    """Return the statements that let `role` use the store in `schema`."""
    schema, role = f'"{check_schema(schema)}"', '"' + role.replace('"', '""') + '"'
    names = ", ".join(f"{schema}.{table}" for table in _TABLES)
    return (
        f"GRANT USAGE ON SCHEMA {schema} TO {role};\n"
        f"GRANT SELECT, INSERT, UPDATE, DELETE ON {names} TO {role};\n"
        f"GRANT EXECUTE ON ALL ROUTINES IN SCHEMA {schema} TO {role};\n"
    )
