"""Detects failed and restarted hosts for the quiescent groups, which send no heartbeats.

Hosts that share a group exchange one heartbeat per election timeout. It is a frame without
messages or notices, which `Groups` ignores, followed by a tag, the sender, the ID of its run, and
whether it is a response. Silence is counted in ticks, so that a blocked loop suspects nobody.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any, Final

import msgpack

from raft.codec import encode_batch
from raft.groups import Groups
from raft.groups.identity import check_host

_HEADER: Final = (*msgpack.unpackb(encode_batch([])), b"", b"", "heartbeat")
HEARTBEAT_PREFIX: Final[bytes] = msgpack.packb((*_HEADER, None, None, None))[:-3]
_SIZE_MAX: Final = 1024
_SILENT_TICKS_MAX: Final = 3


class Peers:
    """The other hosts of this host's groups."""

    def __init__(self, name: str, groups: Groups[Any], send: Callable[[str, bytes], None]) -> None:
        self._groups, self._send = groups, send
        run = Random().getrandbits(63)
        self._request = msgpack.packb((*_HEADER, name, run, False))
        self._response = msgpack.packb((*_HEADER, name, run, True))
        self._silence: dict[str, int] = {}
        self._runs: dict[str, int] = {}

    @property
    def down(self) -> list[str]:
        return [host for host, ticks in self._silence.items() if ticks >= _SILENT_TICKS_MAX]

    def set_hosts(self, hosts: set[str]) -> None:
        self._silence = {host: self._silence.get(host, 0) for host in sorted(hosts)}
        self._runs = {host: run for host, run in self._runs.items() if host in hosts}

    def tick(self, now: float) -> None:
        for host in self._silence:
            self._silence[host] += 1
            self._send(host, self._request)
        for host in self.down:
            self._groups.unreachable(host, now)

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
            self._groups.reachable(host, now)
        elif not is_response:  # A host that has lost its disk knows no peers.
            self._send(host, self._response)
        return True
