"""Prepares a new connection: checks the schema, and creates or upgrades it."""

from __future__ import annotations

import json
import shlex
from contextlib import suppress
from typing import Final, NamedTuple

from shoal.errors import Refused
from shoal.runtime.remote.postgresql import schema
from shoal.runtime.remote.postgresql.connection import Connection
from shoal.runtime.remote.postgresql.link import Failure

#: The errors for a missing schema or table.
_MISSING: Final = ("3F000", "42P01")

_HEAD: Final = """
SELECT json_build_array(version, ({level}), channel, pg_backend_pid(),
    (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = h.tableoid))
FROM "shoal".head h
"""

# A dump creates its indexes last, so one that is still being loaded does not count as empty.
_INITIALISE: Final = """
LOCK "shoal".head IN SHARE ROW EXCLUSIVE MODE;
INSERT INTO "shoal".head (version, revision, compacted, changes, channel)
SELECT 1, 1, 0, 0, 'shoal_' || md5(gen_random_uuid()::text)
WHERE EXISTS (SELECT FROM pg_index WHERE indrelid = '"shoal".keys'::regclass) AND NOT EXISTS (
    SELECT FROM "shoal".head UNION ALL SELECT FROM "shoal".keys
    UNION ALL SELECT FROM "shoal".history UNION ALL SELECT FROM "shoal".leases)
"""

_HIDDEN: Final = """
SELECT relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE nspname = '{name}' AND relname = ANY ('{{{tables}}}') AND row_security_active(c.oid)
    AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid)
"""

_IS_NEAR_LIMIT: Final = """
SELECT true FROM pg_roles r WHERE rolname = session_user AND rolconnlimit >= 0
    AND rolconnlimit <= 2 * (SELECT count(*) FROM pg_stat_activity WHERE usesysid = r.oid)
"""


class Head(NamedTuple):
    """The state of a schema, as one connection sees it."""

    version: int
    level: int
    channel: str
    pid: int
    is_owner: bool


async def prepare(connection: Connection, name: str, *, create: bool) -> Head:
    """Check the schema `name`. If `create` is true, create a missing schema.

    Raises:
        Failure: No primary is available.
        Refused: The schema is unusable.
    """
    try:
        await _check_row_security(connection, name)
        try:
            head = await read_head(connection, name)
        except Failure as error:
            if not create or error.state not in _MISSING:
                raise
            head = await _create(connection, name)
    except Failure as error:
        if error.is_transient:
            raise
        raise Refused(
            f"cannot use the schema {name!r}: {error}. `shoal postgresql sql --schema {name} "
            f"--role {shlex.quote(connection.user)}` prints the SQL with which an administrator "
            "can create it"
        ) from None
    connection.is_direct = head.pid == connection.pid
    if connection.is_direct:  # the timeout would cancel a commit's wait for a standby
        await connection.run("SET statement_timeout = 0")
    return head


async def _check_row_security(connection: Connection, name: str) -> None:
    """Without a policy, a table would look empty."""
    if table := await connection.run(_HIDDEN.format(name=name, tables=",".join(schema.TABLES))):
        raise Refused(
            f"row-level security hides the table {table.decode()!r} of the schema {name!r}: "
            "disable it, or add a policy that allows all rows"
        )


async def read_head(connection: Connection, name: str) -> Head:
    """Read the table `head`, and add its row if the database comes from a schema-only dump."""
    query = schema.qualify(_HEAD, name).format(level=schema.level_sql(name))
    found = await connection.run(query)
    found = found or await connection.run(f"{schema.qualify(_INITIALISE, name)}; {query}")
    if not found:
        raise Refused(f"the schema {name!r} has lost its data: the table `head` is empty")
    head = Head(*json.loads(found))
    if head.version != schema.VERSION:
        raise Refused(
            f"the schema {name!r} has version {head.version}, but this release of Shoal supports "
            f"only version {schema.VERSION}"
        )
    connection.advice = "" if head.level >= schema.LEVEL else schema.upgrade_advice(name)
    return head


async def _create(connection: Connection, name: str) -> Head:
    try:
        await connection.run(schema.install_sql(name))
    except Failure:
        # If another client has created the schema, its transaction has committed by now.
        with suppress(Failure):
            return await read_head(connection, name)
        raise
    return await read_head(connection, name)


async def is_near_limit(connection: Connection) -> bool:
    """Return whether the role uses at least half of its `CONNECTION LIMIT`."""
    try:
        return connection.is_direct and await connection.run(_IS_NEAR_LIMIT) is not None
    except Failure as error:
        if error.is_transient:
            raise
        return False  # the views are not readable
