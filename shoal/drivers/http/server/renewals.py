"""Answers the call `renew`, whose format `wire.renewals` states."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgpack

from kvstore.acl.credentials import Actor, Credential, pack_credential
from kvstore.applying.fields import NAME_SIZE_MAX, texts_fault
from kvstore.codec.codec import decode_result, encode_command
from kvstore.commands import SessionRenew
from kvstore.results import RenewOk
from raft.statemachine.overload.urgency import URGENT_SIZE_MAX
from shoal.drivers.http.server.gathering import Group, run_all
from shoal.drivers.http.server.served_call import StreamCall
from shoal.drivers.http.wire.frames import OK, REFUSED
from shoal.drivers.http.wire.renewals import EXISTS, HURRIED, MISSING
from shoal.drivers.raft_driver.driver import RaftDriver

#: The most seconds between two commands of one server.
_INTERVAL_MAX: Final = 0.5
#: More than the bytes that a command adds to its actor, and to each ID.
_OVERHEAD, _ID_OVERHEAD = 32, 3


class _Request(NamedTuple):
    interval: float
    session: str
    actor: str | None


def read_request(data: bytes) -> tuple[_Request, float]:
    """Return the request, and the interval for `Gatherer`."""
    match msgpack.unpackb(data):
        case [str(session), (str() | None) as actor, (int() | float()) as wait, *_] if wait >= 0:
            # The store would refuse a longer name, but only after it has cost a log entry.
            if texts_fault("names", (session, actor or ""), NAME_SIZE_MAX) is None:
                return _Request(wait, session, actor), min(wait, _INTERVAL_MAX)
    raise ValueError("the request is malformed")


async def renew(server: RaftDriver[Any], group: Group) -> None:
    await run_all([_submit(server, group, calls) for calls in _commands(group)])


def _commands(group: Group) -> Iterator[list[StreamCall]]:
    """Yield the calls that share a command, the shortest TTLs first.

    A larger command would not be urgent, and would wait behind the writes of an overloaded server.
    """
    actors = defaultdict[Actor, list[StreamCall]](list)
    for call in sorted(group.calls, key=lambda each: each.request.interval):
        if call.request.interval <= HURRIED:
            yield [call]
        else:
            actors[_actor(call)].append(call)
    for actor, calls in actors.items():
        packed = pack_credential(actor) if isinstance(actor, Credential) else (actor or "").encode()
        room, first, size = URGENT_SIZE_MAX - _OVERHEAD - len(packed), 0, 0
        for at, call in enumerate(calls):
            size += (own := len(call.request.session.encode()) + _ID_OVERHEAD)
            if size > room and at > first:
                yield calls[first:at]
                first, size = at, own
        yield calls[first:]


def _actor(call: StreamCall) -> Actor:
    named: str | None = call.request.actor
    return call.credential or named


async def _submit(server: RaftDriver[Any], group: Group, calls: list[StreamCall]) -> None:
    command = SessionRenew(tuple(each.request.session for each in calls))
    data = encode_command(command, actor=_actor(calls[0]))
    if isinstance(result := decode_result(await server.submit(data)), RenewOk):
        group.respond([it for it in calls if it.request.session in result.missing], OK, MISSING)
        group.respond(calls, OK, EXISTS)
    elif len(calls) > 1:  # One session that is denied refuses the whole command.
        await run_all(_submit(server, group, [each]) for each in calls)
    else:
        group.respond(calls, REFUSED, str(result)[:1000].encode())
