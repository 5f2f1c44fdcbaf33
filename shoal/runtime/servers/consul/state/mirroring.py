"""Replicates the primary datacenter's tokens, policies and roles to a secondary datacenter.

Local tokens are not replicated.

Source: Consul agent/consul/acl_replication.go.
"""

from __future__ import annotations

from typing import Any, Final

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.access import WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.primary import COPIED
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.rights import ACL
from shoal.runtime.servers.consul.state.tokens import delete_token, put_token
from shoal.runtime.servers.consul.state.tree import Record

#: The tables that are replicated. Each table is listed after the tables that its records refer to.
TABLES: Final = ("policies", "roles", "tokens")

_INDEXES: Final = ("CreateIndex", "ModifyIndex")


def records(state: Reader) -> Found:
    """Return all ACL policies, roles and global tokens, each as `[table, ID, content]`."""
    need(state.access, "acl", "", WRITE)  # the records contain secrets
    shown = [
        [table, id_, {name: value for name, value in record.items() if name not in _INDEXES}]
        for table in TABLES
        for (id_,), record in state.items(table)
        if not record.get("Local")
    ]
    return state.found(shown, *TABLES)


def copied(state: Reader) -> Found:
    """List the table name and ID of each record that was copied from the primary datacenter."""
    need(state.access, "acl", "", WRITE)
    return Found([*state.names(COPIED)], 0)


def copy(state: Draft, written: list[list[Any]], deleted: list[list[str]]) -> None:
    """Apply ACL changes that were replicated from the primary datacenter.

    Each item of `written` is `[table, ID, record]`, and each item of `deleted` is `[table, ID]`.
    """
    need(state.access, "acl", "", WRITE)
    for table, id_ in deleted:
        _check_table(table)
        state.delete(COPIED, table, id_)
        if table == "tokens":
            delete_token(state, state.record(table, id_))
        else:
            state.delete(table, id_)
            state.touch(table)
    for table, id_, record in written:
        _check_table(table)
        state.put({}, COPIED, table, id_)
        if table == "tokens":
            _put_token(state, record)
        else:
            state.put(record, table, id_)
            state.touch(table)
    state.touch(ACL)


def _check_table(table: str) -> None:
    if table not in TABLES:
        raise ConsulError(500, f"no records of {table!r} are copied")


def _put_token(state: Draft, token: Record) -> None:
    """Store an ACL token that was replicated from the primary datacenter.

    Any other token with the same secret ID is deleted.
    """
    known = state.record("secrets", token["SecretID"])
    if known is not None and known["Accessor"] != token["AccessorID"]:
        delete_token(state, state.record("tokens", known["Accessor"]))
    put_token(state, token)


CALLS: Final = (records, copied, copy)
