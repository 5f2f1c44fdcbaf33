"""Helpers for memberlist's tests, which refer to members by name and build messages concisely.

A member's address is derived from its name, so a test can write `"b"` instead of an address.
`drain` returns a state machine's outputs, with each datagram decoded into a `Sent`.

    a = machine("a", knows="bc")
    deliver(a, suspect("c", by="b"), source="b", now=1.0)

    assert drain(a) == [MemberSuspected(...)]

By default only the failure detector is enabled (`QUIET`). The member's initial alive message has
already been sent, so it is not piggybacked on any packet.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import Any

from attrs import frozen

from memberlist import (
    Address,
    Config,
    Evidence,
    Memberlist,
    Node,
    NodeState,
    OpenStream,
    Output,
    PingCompleted,
    ProbeRecord,
    SendDatagram,
)
from memberlist.errors import DecodeError
from memberlist.node import ALIVE, INCARNATION_MAX
from memberlist.wire.codec import (
    decode_ack,
    decode_compressed,
    decode_gossip,
    decode_indirect_ping,
    decode_nack,
    decode_ping,
    encode_ack,
    encode_alive,
    encode_dead,
    encode_indirect_ping,
    encode_nack,
    encode_ping,
    encode_suspect,
)
from memberlist.wire.messages import Ack, Dead, IndirectPing, Nack, Ping, Suspect
from memberlist.wire.packet import decode_compound, encode_compound

#: Only the failure detector runs; no packet is compressed.
QUIET: dict[str, Any] = {
    "gossip_interval": 0.0,
    "push_pull_interval": 0.0,
    "heal_interval": 0.0,
    "stream_pings": False,
    "compression": False,
}

#: The protocol versions announced with the default configuration, and by older members.
VERSIONS = Config.lan().versions
WITHOUT_CRC = bytes([1, 4, 2, 0, 0, 0])
WITHOUT_NACK = bytes([1, 3, 2, 0, 0, 0])
WITHOUT_STREAM_PING = bytes([1, 2, 2, 0, 0, 0])

#: Disables even the failure detector, so that nothing happens without an input.
IDLE: dict[str, Any] = {"probe_interval": 1e6}

TOP = INCARNATION_MAX

#: An address that no name stands for.
ELSEWHERE = ("10.9.9.9", 7946)


# --- members ---------------------------------------------------------------------------------


def address(name: str) -> Address:
    """Return a member's address: `a` is 10.0.0.1, `z` is 10.0.0.26, and `n300` is 10.1.1.44.

    A longer name without a number has the address of its first letter.
    """
    if not name[1:].isdigit():
        return f"10.0.0.{ord(name[0]) - 96}", 7946
    number = int(name[1:])
    return f"10.1.{number >> 8}.{number & 255}", 7946


def node(
    name: str,
    incarnation: int = 1,
    state: NodeState = ALIVE,
    *,
    at: Address | None = None,
    meta: bytes = b"",
    versions: bytes = VERSIONS,
) -> Node:
    """Return a member's record."""
    return Node(name, at or address(name), meta, versions, incarnation, state)


def machine(
    name: str = "a",
    *,
    knows: Iterable[str | Node] = (),
    seed: int = 1,
    now: float = 0.0,
    fresh: bool = False,
    preset: str = "lan",
    options: dict[str, Any] | None = None,
    **changes: Any,
) -> Memberlist:
    """Return a member with the `QUIET` configuration.

    Args:

        name: The member's name.
        knows: Names or records of the members that it initially considers alive.
        seed: The seed of its rng.
        now: The start time.
        fresh: Whether to leave its initial alive message in the broadcast queue.
        preset: The preset that its configuration starts from.
        options: Arguments of `Memberlist` (meta, incarnation, accept, ...).
        changes: Configuration fields, which override `QUIET`.
    """
    config: Config = getattr(Config, preset)(**(QUIET | changes))
    known = [node(who) if isinstance(who, str) else who for who in knows]
    rng = random.Random(seed)
    made = Memberlist(name, address(name), config, rng=rng, now=now, known=known, **(options or {}))
    if not fresh:
        tell_all(made, now)
    return made


# --- messages --------------------------------------------------------------------------------


@frozen
class User:
    """A payload of the application."""

    payload: bytes


Message = Ping | IndirectPing | Ack | Nack | Suspect | Dead | Node | User


def ping(sequence: int, to: str = "a", *, by: str = "b") -> Ping:
    return Ping(sequence, to, address(by), by)


def indirect_ping(sequence: int, target: str, *, by: str = "b", nack: bool = True) -> IndirectPing:
    return IndirectPing(sequence, target, address(target), nack, address(by), by)


def ack(sequence: int, payload: bytes = b"") -> Ack:
    return Ack(sequence, payload)


def nack(sequence: int) -> Nack:
    return Nack(sequence)


def alive(
    name: str,
    incarnation: int = 2,
    *,
    at: Address | None = None,
    meta: bytes = b"",
    versions: bytes = VERSIONS,
) -> Node:
    return node(name, incarnation, at=at, meta=meta, versions=versions)


def suspect(name: str, incarnation: int = 1, *, by: str) -> Suspect:
    return Suspect(incarnation, name, by)


def dead(name: str, incarnation: int = 1, *, by: str) -> Dead:
    return Dead(incarnation, name, by)


def killed(name: str, incarnation: int = 1, *, by: str) -> tuple[Suspect, Dead]:
    """Return a suspect and a dead message. A dead message alone would only start a suspicion."""
    return suspect(name, incarnation, by=by), dead(name, incarnation, by=by)


def left(name: str, incarnation: int = 1) -> Dead:
    return Dead(incarnation, name, name)


def encode(*messages: Message) -> bytes:
    """Return the packet of these messages: a compound, if there are several."""
    parts = [_encode(message) for message in messages]
    return parts[0] if len(parts) == 1 else encode_compound(parts)


def _encode(message: Message) -> bytes:
    match message:
        case Ping(sequence, name, source, source_name):
            return encode_ping(sequence, name, source or ("0.0.0.0", 0), source_name)
        case IndirectPing():
            return encode_indirect_ping(message)
        case Ack(sequence, payload):
            return encode_ack(sequence, payload)
        case Nack(sequence):
            return encode_nack(sequence)
        case Suspect(incarnation, name, sender):
            return encode_suspect(incarnation, name, sender)
        case Dead(incarnation, name, sender):
            return encode_dead(incarnation, name, sender)
        case User(payload):
            return b"\x08" + payload
        case Node():
            return encode_alive(message)


def decode(data: bytes) -> tuple[Message, ...]:
    """Return the messages of an unencrypted packet, in order.

    Raises:

        DecodeError: The data is encrypted or is not a packet.
    """
    kind = data[0]
    if kind == 12:
        return decode(data[5:])
    if kind == 9:
        return decode(decode_compressed(data, 1 << 20))
    if kind == 7:
        parts, lost = decode_compound(data[1:])
        assert not lost
        return tuple(message for part in parts for message in decode(part))
    if kind == 8:
        return (User(data[1:]),)
    readers: dict[int, Any] = {
        0: decode_ping,
        1: decode_indirect_ping,
        2: decode_ack,
        11: decode_nack,
    }
    return (readers.get(kind, decode_gossip)(data),)


# --- feeding and reading a machine -----------------------------------------------------------


@frozen
class Sent:
    """A decoded datagram: its destination and its messages."""

    to: Address
    messages: tuple[Message, ...]


def sent(to: str | Address, *messages: Message) -> Sent:
    """Return a datagram to a member (or an address) with these messages, in order."""
    return Sent(address(to) if isinstance(to, str) else to, messages)


def drain(machine: Memberlist) -> list[Output | Sent]:
    """Return all pending outputs, with decodable datagrams converted to `Sent`."""
    outputs: list[Output | Sent] = []
    while (output := machine.poll()) is not None:
        outputs.append(_read(output))
    return outputs


def _read(output: Output) -> Output | Sent:
    if not isinstance(output, SendDatagram):
        return output
    try:
        return Sent(output.to, decode(output.data))
    except DecodeError:
        return output


def deliver(
    machine: Memberlist, *messages: Message, source: str | Address = "b", now: float
) -> None:
    """Deliver one packet with these messages from a member or an address."""
    where = address(source) if isinstance(source, str) else source
    machine.receive_datagram(encode(*messages), where, now)


def ack_from(
    machine: Memberlist, name: str, sequence: int, *, now: float, payload: bytes = b""
) -> None:
    deliver(machine, ack(sequence, payload), source=name, now=now)


def nack_from(machine: Memberlist, name: str, sequence: int, *, now: float) -> None:
    deliver(machine, nack(sequence), source=name, now=now)


def hears(
    machine: Memberlist, *messages: Message, source: str | Address = "b", now: float
) -> list[Any]:
    """Deliver one packet and return the resulting outputs."""
    deliver(machine, *messages, source=source, now=now)
    return drain(machine)


def timeline(machine: Memberlist, until: float) -> list[tuple[float, Output | Sent]]:
    """Fire all timeouts up to `until`; return the outputs with their times."""
    line: list[tuple[float, Output | Sent]] = []
    while (due := machine.next_timeout()) is not None and due <= until:
        machine.handle_timeout(due)
        line += ((due, output) for output in drain(machine))
    return line


def run(machine: Memberlist, until: float) -> list[Output | Sent]:
    """Fire all timeouts up to `until`; return the outputs."""
    return [output for _, output in timeline(machine, until)]


def peace(
    machine: Memberlist, until: float, *, silent: str = ""
) -> list[tuple[float, Output | Sent]]:
    """Run to `until` while every member except those in `silent` acks each ping immediately.

    The result omits the pings and their `PingCompleted` events.
    """
    line: list[tuple[float, Output | Sent]] = []
    while (due := machine.next_timeout()) is not None and due <= until:
        machine.handle_timeout(due)
        for output in drain(machine):
            if not (isinstance(output, Sent) and isinstance(first := output.messages[0], Ping)):
                line.append((due, output))
            elif first.node not in silent:
                ack_from(machine, first.node, first.sequence, now=due)
        line += ((due, output) for output in drain(machine) if type(output) is not PingCompleted)
    return line


def of(kind: Any, outputs: Iterable[Any]) -> list[Any]:
    """Return the outputs of a kind (or of several, as a tuple)."""
    return [output for output in outputs if isinstance(output, kind)]


def tell_all(machine: Memberlist, now: float) -> None:
    """Drain the state machine's broadcasts by pinging it repeatedly; drop all outputs."""
    drain(machine)
    while len(news(machine, now)) > 0:
        pass


def news(machine: Memberlist, now: float) -> tuple[Message, ...]:
    """Ping the member, and return the broadcasts that it piggybacks on the ack."""
    deliver(machine, ping(0, machine.name, by="z"), source="z", now=now)
    for output in drain(machine):
        if isinstance(output, Sent) and output.messages[0] == ack(0):
            return output.messages[1:]
    raise AssertionError("the ping was not answered")


# --- probes ----------------------------------------------------------------------------------


@frozen
class Probed:
    """The direct ping of a probe: its time, target and sequence number."""

    at: float
    node: str
    sequence: int
    packet: Sent


def next_probe(machine: Memberlist) -> Probed:
    """Fire timeouts until the member sends a probe, discarding other outputs."""
    for _ in range(1000):
        due = machine.next_timeout()
        assert due is not None, "it never wakes again"
        machine.handle_timeout(due)
        for output in drain(machine):
            if isinstance(output, Sent) and isinstance(output.messages[0], Ping):
                first = output.messages[0]
                return Probed(due, first.node, first.sequence, output)
    raise AssertionError("it does not probe")


def evidence(
    by: str,
    *confirmed_by: str,
    since: float,
    timeout: float,
    probe: ProbeRecord | None = None,
    health: int = 0,
) -> Evidence:
    """Return the evidence of a suspicion."""
    return Evidence(by, confirmed_by, since, timeout, probe, health)


def prober(knows: Any = "bcd", **changes: Any) -> Memberlist:
    """Return member `a`, which knows the given members and has no queued broadcasts."""
    return machine("a", knows=knows, **changes)


def probing(name: str, knows: Any = "bcd", **changes: Any) -> tuple[Memberlist, Probed]:
    """Return a member whose first probe targets `name`, together with that probe."""
    for seed in range(100):
        a = prober(knows, seed=seed, **changes)
        if (probe := next_probe(a)).node == name:
            return a, probe
    raise AssertionError(f"nobody begins with {name}")


def helpers_of(line: list[tuple[float, Any]]) -> list[str]:
    """Return the names of the members that were sent indirect ping requests, in order."""
    names = {address(name): name for name in "abcdefgh"}
    return [
        names[output.to]
        for _, output in line
        if isinstance(output, Sent) and isinstance(output.messages[0], IndirectPing)
    ]


# --- members to begin with -------------------------------------------------------------------


def make(**options: Any) -> Memberlist:
    """Return a member with the default configuration; `options` override constructor arguments."""
    arguments: dict[str, Any] = {
        "name": "a",
        "address": address("a"),
        "config": Config.lan(),
        "rng": random.Random(1),
        "now": 0.0,
    }
    return Memberlist(**(arguments | options))


def finished(**changes: Any) -> Memberlist:
    """Return a member whose leave is complete."""
    a = machine("a", knows="bc", **(IDLE | changes))
    a.leave(1.0, timeout=1.0)
    run(a, 2.0)
    assert a.is_over
    return a


def joining(*seeds: str, **changes: Any) -> tuple[Memberlist, list[int]]:
    """Return a member that has just called `join`, and its streams."""
    a = machine("a", fresh=True, **changes)
    a.join([address(seed) for seed in seeds], 0.0)
    return a, [output.stream for output in of(OpenStream, drain(a))]


def listener(**changes: Any) -> Memberlist:
    """Return member `a`, which knows b, c and d and has no queued broadcasts."""
    changes.setdefault("knows", "bcd")
    return machine("a", **changes)


def state(member: Memberlist, name: str) -> tuple[NodeState, int] | None:
    """Return a state machine's view of a member: state and incarnation."""
    known = member.member(name)
    return None if known is None else (known.state, known.incarnation)
