"""Detects failed and restarted hosts for the quiescent groups, which send no heartbeats.

Hosts that share a running group exchange a heartbeat in each election timeout.

- A host that is silent for three of the receiver's ticks is unreachable. Silence is counted in
  ticks, so that a host that was blocked suspects nobody.
- A new run ID shows a restart, and wakes the shared groups.
- A host responds to a sender that shares no group with it, unless the heartbeat is a response. Its
  peers thus notice a lost disk.
- A silent host is also probed for the group `#heartbeat`. Any `Groups` with `make` responds, which
  counts as a heartbeat.

The format is released. A heartbeat is a msgpack array of at most 1,024 bytes. It begins like an
empty frame, so a host without a monitor ignores it.

    1       integer  1, the version of `raft.codec`
    2 to 7  binary   empty
    8       string   `heartbeat`
    9       string   the sender's name
    10      integer  the sender's run ID: 63 random bits, drawn at each start
    11      boolean  whether the heartbeat is a response

A frame of an unknown version is dropped, and reported with `FrameRejected`.

The first eight elements must have their shortest encoding. Host `a`, with the run ID 7, sends:

    9b 01 c4 00 c4 00 c4 00 c4 00 c4 00 c4 00 a9 68 65 61 72 74 62 65 61 74 a1 61 07 c2
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final, Protocol

import msgpack

from raft.codec import encode_batch
from raft.groups.identity import check_host
from raft.groups.notices import Notice, Probe, encode_notices
from raft.groups.outputs import FrameRejected, Output, SendFrame

_EMPTY_BATCH: Final = encode_batch([])
_HEADER: Final = (*msgpack.unpackb(_EMPTY_BATCH), b"", b"", "heartbeat")
HEARTBEAT_PREFIX: Final[bytes] = msgpack.packb((*_HEADER, None, None, None))[:-3]
#: A host without heartbeats is probed for this group, and responds that it has no replica.
_PROBED_GROUP: Final = "#heartbeat"
_SIZE_MAX: Final = 1024
_SILENT_TICKS_MAX: Final = 3


class _Groups(Protocol):
    def unreachable(self, peer: str, now: float) -> None: ...
    def reachable(self, peer: str, now: float) -> None: ...


def is_heartbeat(frame: bytes) -> bool:
    """Return whether a frame is a heartbeat, or has a probe that replaces one or its response."""
    if frame.startswith(HEARTBEAT_PREFIX):
        return True
    return frame.startswith(_EMPTY_BATCH[1:], 1) and _PROBED_GROUP.encode() in frame


class Heartbeats:
    """The other hosts of this host's groups."""

    def __init__(
        self, name: str, groups: _Groups, emit: Callable[[Output], None], rng: Random
    ) -> None:
        self._name, self._groups, self._emit = name, groups, emit
        run = rng.getrandbits(63)
        self._request = msgpack.packb((*_HEADER, name, run, False))
        self._response = msgpack.packb((*_HEADER, name, run, True))
        self._silence: dict[str, int] = {}
        self._runs: dict[str, int] = {}
        self._heard: set[str] = set()  # the hosts that send heartbeats

    @property
    def down(self) -> list[str]:
        return [host for host, ticks in self._silence.items() if ticks >= _SILENT_TICKS_MAX]

    def set_hosts(self, hosts: set[str], abandoned: set[str], now: float) -> None:
        """Watch `hosts` from now on. `abandoned` shared a group that has ended on this host."""
        for host in self.down:
            # Its return would go unnoticed, so the notice of a drop must keep trying it.
            if host in abandoned and host not in hosts:
                self._groups.reachable(host, now)
        self._silence = {host: self._silence.get(host, 0) for host in sorted(hosts)}
        self._runs = {host: run for host, run in self._runs.items() if host in hosts}
        self._heard &= hosts

    def tick(self, now: float) -> None:
        for host in self._silence:
            self._silence[host] += 1
            self._emit(SendFrame(host, self._request))
            if host not in self._heard:
                probe = Probe(_PROBED_GROUP, host, self._name, "", 0)
                self._emit(SendFrame(host, encode_notices([probe], _SIZE_MAX)[0]))
        for host in self.down:
            self._heard.discard(host)  # It may return without heartbeats.
            self._groups.unreachable(host, now)

    def on_notice(self, notice: Notice) -> None:
        """Look for the response to a probe."""
        if notice.group == _PROBED_GROUP and notice.source in self._silence:
            self._silence[notice.source] = 0

    def receive(self, data: bytes, now: float) -> None:
        """Handle a frame that begins with `HEARTBEAT_PREFIX`."""
        try:
            host, run, is_response = msgpack.unpackb(data[:_SIZE_MAX])[len(_HEADER) :]
            check_host(host)
        except (ValueError, TypeError):
            self._emit(FrameRejected("malformed"))
            return
        if host in self._silence:
            if self._runs.get(host) != run:  # It no longer leads, and may have lost its disk.
                self._groups.unreachable(host, now)
            self._silence[host], self._runs[host] = 0, run
            self._heard.add(host)
        elif not is_response:  # A host that has lost its disk knows no peers.
            self._emit(SendFrame(host, self._response))
        self._groups.reachable(host, now)
