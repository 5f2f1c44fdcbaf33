"""The call `renew`, with which the sessions of many clients share a command.

A request is `[session, actor, interval]`, and the answer tells whether the session exists. The
command is submitted after the request has arrived, so the session lasts at least its TTL from the
moment at which the client sent it. A repeat only prolongs it, so the client needs no Raft session.
"""

from __future__ import annotations

from typing import Final

import msgpack

EXISTS, MISSING = bytes(msgpack.packb(True)), bytes(msgpack.packb(False))
#: A renewal that may wait no longer than this has its own command. That recurs exactly, and so can
#: use the part of the urgent window that the shared commands of a crowd cannot fill.
HURRIED: Final = 0.1


def encode_request(session: str, actor: str | None, interval: float) -> bytes:
    """The renewal may wait for others for `interval` seconds."""
    return bytes(msgpack.packb((session, actor, interval)))
