"""The SQL that creates the schema."""

from __future__ import annotations

from importlib.resources import files
from typing import Final

from shoal.remote.postgresql.url import check_schema

#: The value of `head.version` in schema.sql.
VERSION: Final = 1


def create_sql(schema: str) -> str:
    """Return the statements that create the tables and routines in `schema`."""
    script = files(__package__).joinpath("schema.sql").read_text(encoding="utf-8")
    return script.replace('"shoal"', f'"{check_schema(schema)}"')


def grant_sql(schema: str, role: str) -> str:
    """Return the statements that let `role` use the store in `schema`."""
    schema, role = f'"{check_schema(schema)}"', '"' + role.replace('"', '""') + '"'
    tables = ("head", "recovered", "status", "keys", "history", "leases", "receipts")
    names = ", ".join(f"{schema}.{table}" for table in tables)
    return (
        f"GRANT USAGE ON SCHEMA {schema} TO {role};\n"
        f"GRANT SELECT, INSERT, UPDATE, DELETE ON {names} TO {role};\n"
        f"GRANT EXECUTE ON ALL ROUTINES IN SCHEMA {schema} TO {role};\n"
    )
