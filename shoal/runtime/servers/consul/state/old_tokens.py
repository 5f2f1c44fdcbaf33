"""Legacy tokens (before Consul 1.4), which clients identify by secret, as in `/v1/acl/create`.

Source: Consul agent/consul/acl_endpoint_legacy.go.
"""

from __future__ import annotations

from typing import Final, NoReturn

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.policies import BadRules, read_rules
from shoal.runtime.servers.consul.state.access import WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.primary import check_home
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.rights import GLOBAL_MANAGEMENT, token_of
from shoal.runtime.servers.consul.state.tokens import EMPTY, delete_token, put_token
from shoal.runtime.servers.consul.state.tree import Record


def put(state: Draft, token: Record, accessor: str) -> str:
    """Write a legacy token; return its secret."""
    need(state.access, "acl", "", WRITE)
    if token["Type"] not in {"client", "management"}:
        _refuse("Invalid ACL Type")
    try:
        read_rules(token["Rules"], legacy=True, capitals=state.checks_records)
    except BadRules as error:
        _refuse(f"ACL rule compilation failed: {error}")
    known = token_of(state, token["ID"])
    check_home(state, "tokens", "" if known is None else known["AccessorID"])
    fields = {
        "AccessorID": accessor if known is None else known["AccessorID"],
        "SecretID": token["ID"],
        "Description": token["Name"],
        "Type": token["Type"],
        "Rules": token["Rules"],
        "Created": state.at if known is None else known["Created"],
    }
    put_token(state, EMPTY | fields)
    return str(token["ID"])


def delete(state: Draft, secret: str) -> bool:
    """Delete a token by its secret."""
    need(state.access, "acl", "", WRITE)
    if secret == "anonymous":  # noqa: S105 - Consul's name for no token
        _refuse("Cannot delete anonymous token")
    known = token_of(state, secret)
    if known is not None:
        check_home(state, "tokens", known["AccessorID"])
        delete_token(state, known)
    return True


def token(state: Reader, secret: str) -> Found:
    """Return a token in the format of Consul's legacy ACL API.

    `Found.value` is None if the token is unknown, or cannot be represented in that format.
    """
    record = token_of(state, secret)
    if record is None or not _is_old(record):
        return state.found(None, "tokens")
    return state.found(_describe(record), "tokens")


def tokens(state: Reader) -> Found:
    """List tokens in the legacy format, which Consul used before version 1.4.

    The list contains the legacy tokens and the tokens that have the global management policy. ACL
    write permission is required, because the legacy format contains each token's secret.
    """
    need(state.access, "acl", "", WRITE)
    shown = [_describe(record) for record in state.records("tokens") if _is_old(record)]
    return state.found(shown, "tokens")


def _is_old(record: Record) -> bool:
    """Return whether a token is a legacy token or has the global management policy.

    The legacy ACL API shows only these tokens.
    """
    return bool(record["Type"]) or GLOBAL_MANAGEMENT in record["Policies"]


def _describe(record: Record) -> Record:
    return {
        "ID": record["SecretID"],
        "Name": record["Description"],
        "Type": record["Type"] or "management",
        "Rules": record["Rules"],
        "CreateIndex": record["CreateIndex"],
        "ModifyIndex": record["ModifyIndex"],
    }


def _refuse(text: str) -> NoReturn:
    raise ConsulError(500, text)


CALLS: Final = (put, delete, token, tokens)
