"""`shoal postgresql`: administer a store in a PostgreSQL database."""

from __future__ import annotations

import os
from collections.abc import Sequence

from shoal.base.process.arguments import Parser
from shoal.base.process.menu import choose
from shoal.remote.postgresql_url import DEFAULT_SCHEMA, PostgresqlUrl
from shoal.remote.url import parse_url
from shoal.runtime.remote.postgresql.schema import grant_sql, install_sql

COMMANDS = {
    "sql": "print the SQL that creates or upgrades the store's schema",
    "mark-restored": "revoke holds and advance fencing tokens after a restore",
}

ABOUT = {
    "sql": "Print the SQL that creates or upgrades the store's schema, for an administrator to run "
    "with psql. Clients may keep running. A client with the privileges does this automatically.",
    "mark-restored": "Run this after restoring the database from a backup, before clients "
    "reconnect. Holds are lost, watches raise WatchLost, and revisions and fencing tokens continue "
    "above those that the backup lacks. Running it twice is harmless.",
}


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""

    def call(name: str, rest: Sequence[str]) -> int:
        parser = Parser(prog=f"{program} {name}", description=ABOUT[name])
        return (_print_sql if name == "sql" else _mark_restored)(parser, rest)

    about = "Administer a store in a PostgreSQL database."
    return choose(arguments, program, about, COMMANDS, call)


def _print_sql(parser: Parser, arguments: Sequence[str]) -> int:
    add = parser.add_argument
    add("--schema", default=DEFAULT_SCHEMA, metavar="NAME", help="(default: %(default)s)")
    about = "grant this role the use of the store; may be repeated"
    add("--role", action="append", default=[], metavar="NAME", help=about)
    options = parser.parse_args(arguments)
    try:
        grants = "".join(grant_sql(options.schema, role) for role in options.role)
        script = install_sql(options.schema)
        print(f"BEGIN ISOLATION LEVEL READ COMMITTED;\n\n{script}\n{grants}COMMIT;")
    except ValueError as error:
        parser.error(str(error))
    return 0


def _mark_restored(parser: Parser, arguments: Sequence[str]) -> int:
    from shoal.base.process.run import run  # noqa: PLC0415 - `sql` starts faster without these
    from shoal.remote.client import connect  # noqa: PLC0415

    about = "the postgresql:// URL that the clients use (default: $SHOAL_AT)"
    parser.add_argument("--at", default=os.environ.get("SHOAL_AT"), metavar="URL", help=about)
    url = parser.parse_args(arguments).at
    try:
        if not url or not isinstance(parse_url(url), PostgresqlUrl):
            parser.error("--at needs a postgresql:// URL")
        client = connect(url)
    except ValueError as error:
        parser.error(str(error))

    async def mark() -> int:
        from shoal.runtime.remote.postgresql.backend import PostgresqlBackend  # noqa: PLC0415

        backend = client._backend  # noqa: SLF001 - not part of the public API
        assert isinstance(backend, PostgresqlBackend)
        backend.creates_schema = False  # a mistyped name must not look like a success
        async with client:
            print(f"marked as restored; revisions continue after {await backend.mark_restored()}")
        return 0

    return run(mark())
