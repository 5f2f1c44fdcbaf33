"""The generic `read`, `list` and `delete` subcommands of `shoal consul acl`.

Each function takes a record type, such as "token", "policy" or "role".
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from shoal.runtime.servers.consul.command.acl.options import PLURALS, id_of
from shoal.runtime.servers.consul.command.acl.output import (
    Describe,
    describe_listed,
    describe_method,
    describe_policy,
    describe_role,
    describe_rule,
    describe_token,
    listed,
    show,
)
from shoal.runtime.servers.consul.command.line import Line

Run: TypeAlias = Callable[[Line], int]

#: For each record type: the formatter for one record, the formatter for a list item, and the
#: separator between list items.
_DESCRIBE: Final[dict[str, tuple[Describe, Describe, str]]] = {
    "auth-method": (describe_method, listed(describe_method), "\n"),
    "binding-rule": (describe_rule, listed(describe_rule), "\n"),
    "policy": (describe_policy, partial(describe_listed, describe=describe_policy), "\n"),
    "role": (describe_role, partial(describe_listed, describe=describe_role), "\n"),
    "token": (describe_token, partial(describe_token, is_listed=True), "\n\n"),
}


def reader(kind: str) -> Run:
    """Return the function that runs the `read` subcommand for the record type `kind`."""

    def read(line: Line) -> int:
        id_ = "self" if line.has("self") else id_of(line, kind)
        return show(line, line.client.get(f"/v1/acl/{kind}/{id_}"), _DESCRIBE[kind][0])

    return read


def lister(kind: str) -> Run:
    """Return the function that runs the `list` subcommand for the record type `kind`."""

    def list_(line: Line) -> int:
        options = {"authmethod": line.get("method")} if line.get("method") else {}
        found = line.client.get(f"/v1/acl/{PLURALS[kind]}", **options)
        return show(line, found, *_DESCRIBE[kind][1:])

    return list_


def deleter(kind: str) -> Run:
    """Return the function that runs the `delete` subcommand for the record type `kind`."""

    def delete(line: Line) -> int:
        id_ = id_of(line, kind)
        line.client.ask("DELETE", f"/v1/acl/{kind}/{id_}")
        title = "Binding rule" if kind == "binding-rule" else kind.capitalize()
        print(f'{title} "{id_}" deleted successfully')
        return 0

    return delete
