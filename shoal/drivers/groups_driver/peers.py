"""Detects failed and restarted hosts for the quiescent groups, which send no heartbeats.

Hosts that share a group exchange one heartbeat per election timeout. It is a frame without
messages or notices, which `Groups` ignores, followed by a tag, the sender, the ID of its run, and
whether it is a response. Silence is counted in ticks, so that a blocked loop suspects nobody.

A host with another driver sends no heartbeats. It is probed for a group that does not exist, to
which a managed `Groups` responds.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any, Final

import msgpack

from raft.codec import DecodeError, decode_batch, encode_batch
from raft.groups import Groups
from raft.groups.identity import check_host
from raft.groups.notices import Probe, decode_notices, encode_notices

_HEADER: Final = (*msgpack.unpackb(encode_batch([])), b"", b"", "heartbeat")
HEARTBEAT_PREFIX: Final[bytes] = msgpack.packb((*_HEADER, None, None, None))[:-3]
_NO_MESSAGES: Final = encode_batch([])[1:]
_PROBED_GROUP: Final = "#heartbeat"
_SIZE_MAX: Final = 1024
_SILENT_TICKS_MAX: Final = 3


class Peers:
    """The other hosts of this host's groups."""

    def __init__(self, name: str, groups: Groups[Any], send: Callable[[str, bytes], None]) -> None:
        self._name, self._groups, self._send = name, groups, send
        run = Random().getrandbits(63)
        self._request = msgpack.packb((*_HEADER, name, run, False))
        self._response = msgpack.packb((*_HEADER, name, run, True))
        self._silence: dict[str, int] = {}
        self._runs: dict[str, int] = {}
        self._heard: set[str] = set()  # the hosts that send heartbeats

    @property
    def down(self) -> list[str]:
        return [host for host, ticks in self._silence.items() if ticks >= _SILENT_TICKS_MAX]

    def set_hosts(self, hosts: set[str]) -> None:
        self._silence = {host: self._silence.get(host, 0) for host in sorted(hosts)}
        self._runs = {host: run for host, run in self._runs.items() if host in hosts}
        self._heard &= hosts

    def tick(self, now: float) -> None:
        for host in self._silence:
            self._silence[host] += 1
            self._send(host, self._request)
            if host not in self._heard:
                probe = Probe(_PROBED_GROUP, host, self._name, "", 0)
                self._send(host, encode_notices([probe], _SIZE_MAX)[0])
        for host in self.down:
            self._heard.discard(host)  # It may return with another driver.
            self._groups.unreachable(host, now)

    def observe(self, data: bytes) -> None:
        """Look for the response to a probe in a frame for `Groups`."""
        if data.startswith(_NO_MESSAGES, 1) and _PROBED_GROUP.encode() in data:
            with suppress(DecodeError):
                notices = () if decode_batch(data) else decode_notices(data)
                for host in self._silence.keys() & {notice.source for notice in notices}:
                    self._silence[host] = 0

    def receive(self, data: bytes, now: float) -> bool:
        """Handle a heartbeat, and return whether it was valid."""
        try:
            host, run, is_response = msgpack.unpackb(data[:_SIZE_MAX])[len(_HEADER) :]
            check_host(host)
        except (ValueError, TypeError):
            return False
        if host in self._silence:
            if self._runs.get(host) != run:  # It no longer leads, and may have lost its disk.
                self._groups.unreachable(host, now)
            self._silence[host], self._runs[host] = 0, run
            self._heard.add(host)
            self._groups.reachable(host, now)
        elif not is_response:  # A host that has lost its disk knows no peers.
            self._send(host, self._response)
        return True
