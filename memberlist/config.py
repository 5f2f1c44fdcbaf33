"""`Config`, the settings of a cluster member, with their defaults and validation.

A `Config` is validated on construction. `Memberlist` also checks the size limits that depend on the
member's name.

Source: memberlist `config.go`; the presets are its LAN, WAN and local profiles. If the SWIM or
Lifeguard paper has a different name for a setting, the field's description gives that name.
"""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from attrs import Attribute, evolve, field, frozen

#: The range of memberlist protocol versions that this package supports.
PROTOCOL_VERSION_MAX = 5
PROTOCOL_VERSION_MIN = 1

#: Maximum size of any member's metadata in bytes: memberlist's MetaMaxSize.
META_SIZE_MAX = 512

_Check = Callable[[Any, "Attribute[Any]", Any], None]


def _number(low: float, high: float, *, kind: type = float) -> _Check:
    """Return a validator for a finite number within [low, high]."""
    allowed, expected = ((int,), "an integer") if kind is int else ((int, float), "a number")

    def check(_: object, attribute: Attribute[Any], value: object) -> None:
        if isinstance(value, bool) or not isinstance(value, allowed):
            raise TypeError(f"{attribute.name} must be {expected}, not {value!r}")
        assert isinstance(value, (int, float))
        if not (math.isfinite(value) and low <= value <= high):
            raise ValueError(f"{attribute.name} must be within [{low}, {high}], not {value!r}")

    return check


def _flag(_: object, attribute: Attribute[Any], value: object) -> None:
    """Reject a value that does not equal True or False, such as the truthy string "false"."""
    if value not in (False, True):
        raise TypeError(f"{attribute.name} must be a bool, not {value!r}")


def _seconds(low: float = 0.001, high: float = 1e6) -> _Check:
    return _number(low, high)


def _period() -> _Check:
    """Return a validator for an interval in seconds, where 0 disables the periodic task."""
    number = _seconds()

    def check(instance: object, attribute: Attribute[Any], value: object) -> None:
        if value != 0 or isinstance(value, bool):
            number(instance, attribute, value)

    return check


def _count(low: int, high: int) -> _Check:
    return _number(low, high, kind=int)


@frozen(kw_only=True)
class Config:
    """The settings of one member. Durations are in seconds, and sizes are in bytes.

    Use a preset and override single fields: `Config.lan(probe_interval=2.0, probe_timeout=0.8)`.

    Attributes:
        probe_interval: Interval between probes (the protocol period T' in SWIM). At most one probe
            starts in each period.
        probe_timeout: Time to wait for a direct ack before sending indirect pings through other
            members (helpers). The timeout must be less than `probe_interval`. Unless `slow_helpers`
            is set, the timeout must be at most half of `probe_interval`, so that indirect acks can
            arrive within the period.
        slow_helpers: Whether `probe_timeout` may exceed half of `probe_interval`. With such a long
            timeout, little of the period remains for indirect pings, so a lost direct ack is more
            likely to lead to a suspicion.
        indirect_checks: Number of members that are asked to ping the target indirectly when a
            direct ping times out (k in SWIM).
        stream_pings: Whether a ping is also sent over TCP when the indirect pings are sent.
        awareness_max: The exclusive upper bound of the local health score, which ranges from 0 to
            `awareness_max` - 1. A higher score means a less healthy member. The Lifeguard paper
            calls the maximum score S, and uses S = 8.
        suspicion_mult: The multiplier of the suspicion timeout (alpha in Lifeguard). In a cluster
            of n members, the minimum suspicion timeout is `suspicion_mult` x `probe_interval` x
            max(1, log10(n)).
        suspicion_timeout_max_mult: Ratio of the maximum to the minimum suspicion timeout (beta in
            Lifeguard).
        buddy_system: Whether a probe of a suspected member also carries the suspect message about
            that member, so that the member can refute the suspicion sooner.
        scale_probe_timeout: Whether the probe timeout and the protocol period are multiplied by the
            local health score plus 1, as in the Lifeguard paper. If False, only the probe's overall
            time limit, which covers the direct and indirect pings, is multiplied, as in Go's
            memberlist.
        blame_lateness: Whether a timeout that fires late can still cause a peer to be suspected or
            declared dead. A timeout is late if `handle_timeout` is called more than `probe_timeout`
            after the deadline, for example because this process was paused. If True, a probe that
            fails late starts a suspicion, as in memberlist, and suspicions expire as usual. If
            False, a probe that fails late only worsens the local health score, and a suspicion
            whose timeout is late is extended once by the minimum suspicion timeout.
        gossip_interval: Interval between gossip rounds while broadcasts are queued. 0 disables
            gossip rounds, but broadcasts are still piggybacked on pings and acks.
        gossip_nodes: Maximum number of members that receive each gossip round; 0 disables gossip
            rounds.
        gossip_to_the_dead_time: How long a member that is dead or has left stays in the member
            table. During this time, gossip rounds may notify a member that it was declared dead, so
            that the member can refute the claim.
        retransmit_mult: The multiplier of the retransmit limit (lambda in SWIM). In a cluster of n
            members, each broadcast is sent `retransmit_mult` x ceil(log10(n + 1)) times. A
            broadcast can exceed this limit in its last gossip round, because all receivers of a
            round get the same packet.
        push_pull_interval: The base interval between full state exchanges (push/pulls). Large
            clusters use a multiple of this interval. 0 disables the periodic exchanges.
        dead_reclaim_time: After a member has been dead this long, it may rejoin at another address
            immediately, if it announces a higher incarnation number. Before that time, a member in
            the member table can change its address only if a ping to the old address gets no
            response. 0 means that the ping is required for as long as the dead member stays in the
            member table.
        heal_interval: Maximum interval between healing rounds. Each interval is a random 50 to 100
            percent of this value. In a healing round, this member picks some of the dead members
            that it remembers and some of the seeds of earlier joins, and tries to contact them.
            These attempts heal a partition that lasts longer than `gossip_to_the_dead_time`. 0
            disables healing.
        remembered_max: Maximum number of dead members that are remembered for healing after their
            removal from the member table.
        remembered_time: How long a dead member is remembered after its removal from the table.
        stream_timeout: Maximum time from opening a stream to closing it. A stream ping instead
            times out at the deadline of its probe.
        datagram_size: Maximum size of an outgoing packet, including the label and the encryption
            overhead, but not the UDP and IP headers.
        message_size: Maximum size of the data in a `SendMessage` effect. Only a member without an
            address (`address=None`), which peers reach by name, uses that effect. The size must be
            at least `datagram_size` plus the size of the member's name plus 3. A request or
            response that exceeds `message_size` is split into several messages.
        protocol_version: The version of the memberlist protocol that this member speaks, 1 to 5.
            Version 1 uses padded encryption (encryption version 0).
        app_versions: The minimum, maximum and current version of the application's protocol; 0 to
            255 each.
        label: Cluster label, 0 to 255 bytes; packets and streams with another label are rejected.
        label_check_skipped: Whether a proxy removes the label from incoming packets and streams.
            With encryption, `label` is still required, because the label is authenticated with the
            data.
        verify_incoming: Whether a member that has encryption keys rejects unencrypted input.
        verify_outgoing: Whether a member that has encryption keys encrypts its output.
        compression: Whether to compress with LZW. If True, a packet is compressed only if that
            makes the packet smaller, as in memberlist. A stream frame is compressed, except for a
            user's message that looks random, a large state exchange that does not shrink, and a
            frame that is within `frame_size_max` and `stream_decompressed_max` only when it is
            uncompressed. A member keeps its last large state exchange in memory, and compresses
            only what has changed.
        compression_size_min: Minimum size of a packet to compress. This minimum does not apply to
            streams.
        allowed_networks: CIDR networks that member addresses received from peers must lie in; None
            allows all.
        meta_size_max: Maximum size of this member's metadata, at most 512. The limit for other
            members' metadata is always 512 (memberlist's `MetaMaxSize`).
        members_max: Maximum number of members in the table, including dead members.
        user_broadcasts_max: Maximum number of queued user broadcasts of each priority.
        user_broadcast_share: Fraction of the packets, 0 to 1, in which user broadcasts have
            priority while membership updates are also queued. In each packet, the kind of broadcast
            that has priority is packed first, and the other kind fills the remaining space.
        streams_max: Maximum number of concurrent inbound streams. The default equals memberlist's
            limit on concurrent push/pulls.
        outbound_streams_max: Number of concurrent outbound streams at which `join` and reliable
            `message` calls raise `QueueFull`. The protocol's own streams, and the streams of a join
            that has started, can exceed this number.
        requests_remembered_max: Maximum number of received requests (joins, state exchanges and
            reliable messages) that are remembered in order to detect duplicates. The setting
            applies only to a member without an address. Each request is remembered for twice
            `stream_timeout`. At the limit, new requests are dropped.
        pending_pings_max: Maximum number of pings awaiting an ack: the application's pings,
            indirect pings for other members, and pings that verify a member's address. The periodic
            probe is sent even at the limit.
        parts_max: Maximum number of messages in one received packet, including nested messages.
        nesting_max: Maximum nesting depth of compound and compressed messages in a packet.
        packet_decompressed_max: Maximum decompressed size of one packet. The default is 64 KiB,
            about the maximum size of a UDP datagram, because senders normally compress only
            messages that would also fit in a packet uncompressed.
        streams_buffered_max: Maximum bytes of incomplete messages buffered across all streams.
        frame_size_max: Maximum size of an encrypted or compressed stream frame.
        stream_decompressed_max: Maximum decompressed size of one stream frame.
        push_pull_nodes_max: Maximum number of member records in one received push/pull.
        user_state_size_max: Maximum size of the application state in one push/pull.
        user_message_size_max: Maximum size of one reliable message.
        state_size_max: Maximum size of one member's map in a `MemberState`. A key counts its name,
            its value and 64 bytes. A map is also limited to about half of `user_message_size_max`,
            `frame_size_max` and `stream_decompressed_max`. All records of deleted keys together
            have the same limit as one map.
        states_size_max: Maximum size of all maps in a `MemberState`, including the member's own.
        state_sync_interval: How often a `MemberState` compares its copies with one peer's.
    """

    probe_interval: float = field(default=1.0, validator=_seconds())
    probe_timeout: float = field(default=0.5, validator=_seconds())
    slow_helpers: bool = field(default=False, validator=_flag)
    indirect_checks: int = field(default=3, validator=_count(0, 64))
    stream_pings: bool = field(default=True, validator=_flag)
    awareness_max: int = field(default=8, validator=_count(1, 1000))
    suspicion_mult: float = field(default=4, validator=_number(1, 1000))
    suspicion_timeout_max_mult: float = field(default=6, validator=_number(1, 1000))
    buddy_system: bool = field(default=True, validator=_flag)
    scale_probe_timeout: bool = field(default=False, validator=_flag)
    blame_lateness: bool = field(default=False, validator=_flag)
    gossip_interval: float = field(default=0.2, validator=_period())
    gossip_nodes: int = field(default=3, validator=_count(0, 1000))
    gossip_to_the_dead_time: float = field(default=30.0, validator=_seconds(0))
    retransmit_mult: int = field(default=4, validator=_count(1, 1000))
    push_pull_interval: float = field(default=30.0, validator=_period())
    dead_reclaim_time: float = field(default=0.0, validator=_seconds(0))
    heal_interval: float = field(default=60.0, validator=_period())
    remembered_max: int = field(default=128, validator=_count(0, 1_000_000))
    remembered_time: float = field(default=86400.0, validator=_seconds(0))
    stream_timeout: float = field(default=10.0, validator=_seconds())
    datagram_size: int = field(default=1400, validator=_count(512, 65507))
    message_size: int = field(default=65536, validator=_count(512, 1 << 30))
    protocol_version: int = field(
        default=2, validator=_count(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX)
    )
    app_versions: tuple[int, int, int] = (0, 0, 0)
    label: bytes = b""
    label_check_skipped: bool = field(default=False, validator=_flag)
    verify_incoming: bool = field(default=True, validator=_flag)
    verify_outgoing: bool = field(default=True, validator=_flag)
    compression: bool = field(default=True, validator=_flag)
    compression_size_min: int = field(default=512, validator=_count(0, 1 << 20))
    allowed_networks: tuple[str, ...] | None = None
    meta_size_max: int = field(default=META_SIZE_MAX, validator=_count(0, META_SIZE_MAX))
    members_max: int = field(default=100_000, validator=_count(1, 1 << 20))
    user_broadcasts_max: int = field(default=4096, validator=_count(1, 1 << 20))
    user_broadcast_share: float = field(default=0.5, validator=_number(0.0, 1.0))
    streams_max: int = field(default=128, validator=_count(1, 1 << 16))
    outbound_streams_max: int = field(default=1024, validator=_count(1, 1 << 16))
    requests_remembered_max: int = field(default=65536, validator=_count(1, 1 << 24))
    pending_pings_max: int = field(default=1024, validator=_count(1, 1 << 20))
    parts_max: int = field(default=1024, validator=_count(1, 1 << 16))
    nesting_max: int = field(default=4, validator=_count(1, 16))
    packet_decompressed_max: int = field(default=1 << 16, validator=_count(1 << 10, 1 << 24))
    streams_buffered_max: int = field(default=64 << 20, validator=_count(1 << 10, 1 << 34))
    frame_size_max: int = field(default=20 << 20, validator=_count(1 << 10, 1 << 30))
    stream_decompressed_max: int = field(default=40 << 20, validator=_count(1 << 10, 1 << 30))
    push_pull_nodes_max: int = field(default=1 << 20, validator=_count(1, 1 << 20))
    user_state_size_max: int = field(default=20 << 20, validator=_count(0, 1 << 30))
    user_message_size_max: int = field(default=20 << 20, validator=_count(0, 1 << 30))
    state_size_max: int = field(default=1 << 20, validator=_count(0, 1 << 30))
    states_size_max: int = field(default=64 << 20, validator=_count(0, 1 << 40))
    state_sync_interval: float = field(default=1.0, validator=_seconds())

    def __attrs_post_init__(self) -> None:
        if 2 * self.probe_timeout > self.probe_interval and not self.slow_helpers:
            raise ValueError(
                f"probe_timeout {self.probe_timeout} is more than half of probe_interval "
                f"{self.probe_interval}: indirect acks would arrive after the probe has ended, so "
                "reachable members would be suspected; lower probe_timeout, or accept that risk "
                "with slow_helpers=True"
            )
        if self.probe_timeout >= self.probe_interval:
            raise ValueError(
                f"probe_timeout {self.probe_timeout} must be less than probe_interval "
                f"{self.probe_interval}: no time is left for indirect pings"
            )
        if 0 < self.gossip_to_the_dead_time < self.gossip_interval:
            raise ValueError(
                f"gossip_to_the_dead_time {self.gossip_to_the_dead_time} is less than "
                f"gossip_interval {self.gossip_interval}: a member that is declared dead would be "
                "forgotten before that member could refute the declaration"
            )
        if self.frame_size_max > self.streams_buffered_max:
            raise ValueError(
                f"frame_size_max {self.frame_size_max} exceeds streams_buffered_max "
                f"{self.streams_buffered_max}: a frame of that size could never arrive"
            )
        self._check_encodings()

    def _check_encodings(self) -> None:
        if not isinstance(self.app_versions, tuple | list) or len(self.app_versions) != 3:
            raise TypeError(f"app_versions must be three numbers, not {self.app_versions!r}")
        low, high, current = self.app_versions
        if not 0 <= low <= current <= high <= 255:
            raise ValueError(
                f"app_versions {self.app_versions} must be (minimum, maximum, current) with "
                "0 <= minimum <= current <= maximum <= 255"
            )
        if not isinstance(self.label, bytes) or len(self.label) > 255:
            raise ValueError(
                f"label must be a bytes object of at most 255 bytes, not {self.label!r}"
            )
        networks = () if self.allowed_networks is None else self.allowed_networks
        if isinstance(networks, str | bytes) or not isinstance(networks, Iterable):
            raise TypeError(f"allowed_networks must be a tuple of networks, not {networks!r}")
        if isinstance(networks, Iterator):  # Validation would exhaust the iterator.
            raise TypeError("allowed_networks must be a tuple of networks, not an iterator")
        for network in networks:
            ipaddress.ip_network(network)
        # Reject only sizes that can never work. `Memberlist` checks the exact size, which depends
        # on the member's name.
        room = self.datagram_size - 64 - len(self.label)
        if room < self.meta_size_max // 2:
            raise ValueError(
                f"datagram_size {self.datagram_size} leaves {room} bytes after label and "
                "encryption: too few for an alive message with its metadata"
            )

    @property
    def versions(self) -> bytes:
        """The six version bytes that this member announces.

        The first three bytes are the minimum, maximum and current memberlist protocol version. The
        last three bytes are `app_versions`.
        """
        low, high, current = self.app_versions
        return bytes(
            (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, self.protocol_version, low, high, current)
        )

    @property
    def encryption_version(self) -> int:
        """The version of the encryption format: 0 if `protocol_version` is 1, and otherwise 1.

        Encryption version 0 pads the plaintext, and version 1 does not.

        Source: memberlist `encryptionVersion`.
        """
        return 0 if self.protocol_version == 1 else 1

    @classmethod
    def lan(cls, **changes: Any) -> Config:
        """Return memberlist's LAN profile, for hosts with a latency of about a millisecond.

        >>> Config.lan().probe_interval, Config.lan(gossip_nodes=5).gossip_nodes
        (1.0, 5)
        """
        return cls(**changes)

    @classmethod
    def wan(cls, **changes: Any) -> Config:
        """Return memberlist's WAN profile, with longer intervals and timeouts for distant sites."""
        preset: dict[str, Any] = {
            "probe_interval": 5.0,
            "probe_timeout": 3.0,
            "slow_helpers": True,
            "suspicion_mult": 6,
            "gossip_interval": 0.5,
            "gossip_nodes": 4,
            "gossip_to_the_dead_time": 60.0,
            "push_pull_interval": 60.0,
            "stream_timeout": 30.0,
            "heal_interval": 120.0,
            "state_sync_interval": 5.0,
        }
        return cls(**(preset | changes))

    @classmethod
    def local(cls, **changes: Any) -> Config:
        """Return memberlist's local profile, with short timeouts for members on one host."""
        preset: dict[str, Any] = {
            "probe_timeout": 0.2,
            "indirect_checks": 1,
            "suspicion_mult": 3,
            "retransmit_mult": 2,
            "gossip_interval": 0.1,
            "gossip_to_the_dead_time": 15.0,
            "push_pull_interval": 15.0,
            "stream_timeout": 1.0,
            "heal_interval": 30.0,
        }
        return cls(**(preset | changes))

    def changed(self, **changes: Any) -> Config:
        """Return a validated copy with some fields changed."""
        return evolve(self, **changes)
