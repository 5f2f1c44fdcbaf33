"""Dispatch each message of a packet to the handler for the message's type.

This module maps each message type to its handler, and limits the number of pings that are handled
from one packet. Packet decoding is in packet.py, and the protocol rules are in membership.py and
detector.py.

Source: memberlist `net.go` (handleCommand).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from memberlist.core import Core
from memberlist.detector import FailureDetector
from memberlist.errors import DecodeError
from memberlist.membership import Membership
from memberlist.node import Address, Node
from memberlist.outputs import MessageReceived
from memberlist.wire.codec import (
    decode_gossip,
    decode_indirect_ping,
    decode_nack,
)
from memberlist.wire.messages import STATE_PREFIX, Dead, MessageType, Suspect
from memberlist.wire.packet import PacketCodec

#: The maximum number of direct and indirect pings served per packet. Each ping makes this member
#: send a packet, filled with gossip, to an address that the ping specifies.
ASKED_MAX: Final = 16

#: A function that handles one message, given the message (including its type byte) and the packet's
#: source address. The function returns True if the rest of the packet was meant for another member.
Handler: TypeAlias = Callable[[bytes, Address], bool | None]


class Inbox:
    """Dispatches each message of a packet to the handler for the message's type."""

    def __init__(
        self, core: Core, packets: PacketCodec, membership: Membership, detector: FailureDetector
    ) -> None:
        self._core = core
        self._split = packets.split
        self._membership = membership
        self._detector = detector
        self.handlers: dict[int, Handler] = {
            MessageType.PING.value: detector.answer,
            MessageType.INDIRECT_PING.value: self._on_indirect_ping,
            MessageType.ACK.value: detector.acked,
            MessageType.NACK.value: self._on_nack,
            MessageType.SUSPECT.value: self._on_gossip,
            MessageType.ALIVE.value: self._on_gossip,
            MessageType.DEAD.value: self._on_gossip,
            MessageType.USER.value: self._on_user_message,
            MessageType.COMPOUND.value: self._on_parts,
            MessageType.COMPRESS.value: self._on_parts,
        }
        # Pings that share a packet with other messages count towards the per-packet limit.
        pings = (MessageType.PING.value, MessageType.INDIRECT_PING.value)
        self._part_handlers = self.handlers | dict.fromkeys(pings, self._on_ping_among_others)
        self._asked = 0

    def _on_parts(self, message: bytes, source: Address) -> None:
        """Handle the parts of a compound or compressed message, and skip malformed parts.

        If a part is a ping or an ack that was meant for another member, the remaining parts are
        dropped. Such a message was probably sent to an earlier user of this member's address, which
        may belong to another cluster.
        """
        parts, lost = self._split(message)
        core = self._core
        if lost:
            core.reject(
                source, "truncated", f"{lost} parts of a compound message are empty or truncated"
            )
        handlers = self._part_handlers
        self._asked = 0
        for part in parts:
            handler = handlers.get(part[0])
            if handler is None:
                core.reject(source, "unknown-type", str(part[0]))
                continue
            try:
                if handler(part, source):
                    return
            except DecodeError as error:
                core.reject(source, error.reason, str(error))
                if error.reason == "wrong-node":
                    return

    def _on_nack(self, message: bytes, source: Address) -> None:
        if not message.startswith(STATE_PREFIX):
            self._detector.nacked(decode_nack(message), source)
        elif self._core.state is not None:
            self._core.state.receive(message, source)

    def _on_indirect_ping(self, message: bytes, source: Address) -> None:
        self._detector.relay(decode_indirect_ping(message), source)

    def _on_ping_among_others(self, message: bytes, source: Address) -> None:
        """Handle a direct or indirect ping that is part of a compound message.

        At most `ASKED_MAX` pings in one packet are handled, and the rest are rejected. The limit
        does not affect a correct peer, which puts at most one ping in a packet.
        """
        self._asked += 1
        if self._asked > ASKED_MAX:
            self._core.reject(
                source, "too-many-pings", f"the packet contains more than {ASKED_MAX} pings"
            )
        else:
            self.handlers[message[0]](message, source)

    def _on_gossip(self, message: bytes, source: Address) -> None:
        claim = decode_gossip(message)
        if type(claim) is Node:
            self._membership.alive(claim, source)
        elif type(claim) is Suspect:
            self._membership.suspect(claim, source)
        else:
            assert type(claim) is Dead
            self._membership.dead(claim, source)

    def _on_user_message(self, message: bytes, source: Address) -> None:
        self._core.emit(MessageReceived(source, message[1:], reliable=False))
