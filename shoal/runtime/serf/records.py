"""Builds the response bodies of Serf's RPC protocol, with Serf's field names and field order.

Source: serf's cmd/serf/command/agent/ipc.go; the bodies match Serf 0.9.4.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from typing import Any

from serfevents import KeysAnswered, Member, MembersChanged, QueryReceived, UserEventReceived
from shoal.runtime.serf.event_filters import Happening, kind_of
from vivaldi import Coordinate

Body = dict[str, Any]


def members(known: Iterable[Member]) -> Body:
    """Return the response body for the RPC commands `members` and `members-filtered`."""
    return {"Members": [member(peer) for peer in known]}


def member(known: Member) -> Body:
    """Return the RPC representation of one member."""
    host, port = known.address
    lowest, highest, spoken, delegate_lowest, delegate_highest, delegate_spoken = known.versions
    return {
        "Addr": ipaddress.ip_address(host).packed,
        "DelegateCur": delegate_spoken,
        "DelegateMax": delegate_highest,
        "DelegateMin": delegate_lowest,
        "Name": known.name,
        "Port": port,
        "ProtocolCur": spoken,
        "ProtocolMax": highest,
        "ProtocolMin": lowest,
        "Status": known.status.name.lower(),
        "Tags": dict(known.tags),
    }


def happening(happened: Happening, number: int = 0) -> Body:
    """Return the body of the RPC message that delivers one event to a `stream` subscriber.

    Args:
        happened: The event.
        number: For a query, the ID that the RPC client must use to respond to the query.
    """
    match happened:
        case MembersChanged(_, changed):
            return {"Event": kind_of(happened)} | members(changed)
        case UserEventReceived(ltime, name, payload, coalesce):
            return {
                "Coalesce": coalesce,
                "Event": "user",
                "LTime": ltime,
                "Name": name,
                "Payload": payload,
            }
        case QueryReceived(ltime=ltime, name=name, payload=payload):
            return {
                "Event": "query",
                "ID": number,
                "LTime": ltime,
                "Name": name,
                "Payload": payload,
            }


def log(line: str) -> Body:
    """Return the body of the RPC message that delivers one log line to a `monitor` subscriber."""
    return {"Log": line}


def joined(contacted: int) -> Body:
    """Return the response body for the RPC command `join`, with the number of seeds reached."""
    return {"Num": contacted}


def query(kind: str, sender: str = "", payload: bytes | None = None) -> Body:
    """Return the body of an RPC message that reports a query's progress to the querying client.

    `kind` is `ack`, `response` or `done`.
    """
    return {"From": sender, "Payload": payload, "Type": kind}


#: The empty result of a gossip keyring command that was rejected before any member was queried.
NOBODY = KeysAnswered(0, "", 0, 0, 0, (), (), ())


def keys(answered: KeysAnswered = NOBODY) -> Body:
    """Return the response body for an RPC command that lists or changes gossip encryption keys.

    Only the response to `list-keys` contains the encryption keys.
    """
    return {
        "Keys": dict(answered.keys) if answered.name == "list-keys" else None,
        "Messages": dict(answered.messages),
        "NumErr": answered.errors,
        "NumNodes": answered.members,
        "NumResp": answered.responses,
    }


def coordinate(known: Coordinate | None) -> Body:
    """Return the response body for the RPC command `get-coordinate`.

    `known` is the node's network coordinate, or None if the coordinate is unknown.
    """
    nothing = {"Adjustment": 0.0, "Error": 0.0, "Height": 0.0, "Vec": None}
    return {"Coord": nothing if known is None else known.to_json(), "Ok": known is not None}
