"""Encodes and decodes DNS messages. Responses are truncated to the client's size limit.

`dnspython` parses queries. This module encodes responses itself, because encoding with
`dnspython` took most of the response time.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from functools import lru_cache
from ipaddress import ip_address
from typing import Any, Final

import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype
from attrs import evolve, frozen

from shoal.runtime.servers.consul.rules.dns_answers import Answer, Record
from shoal.runtime.servers.consul.rules.dns_config import DnsConfig

#: The maximum size of a UDP response in bytes, unless the client advertises a larger size with
#: EDNS.
_UDP_SIZE: Final = 512
_TCP_SIZE: Final = 65_535
_UDP_HEADER: Final = 8
#: The maximum size of a query in bytes, which is far more than any valid query needs. TCP allows 64
#: KiB, but parsing a query of that size takes a quarter of a second.
_QUESTION_MAX: Final = 4096
_HEADER: Final = 12
#: `_POINTERS_END` is the smallest offset that a compression pointer cannot encode. `_POINTER` holds
#: the two bits that mark a pointer.
_POINTERS_END: Final = 0x4000
_POINTER: Final = 0xC000
_LABEL_MAX, _NAME_MAX = 63, 255
_TEXT_MAX: Final = 255

_TYPES: Final = {
    kind: int(dns.rdatatype.from_text(kind))
    for kind in ("A", "AAAA", "CNAME", "NS", "PTR", "SOA", "SRV", "TXT")
}


@frozen
class Question:
    """A DNS query for one name.

    Attributes:
        message: The whole message.
        name: The name as it was sent, with a trailing dot.
        type: The query type, such as "A" or "SRV".
    """

    message: dns.message.Message
    name: str
    type: str


def read_question(data: bytes) -> Question | None:
    """Return the question in a DNS message, or None if the message is not an acceptable query.

    An acceptable query is well-formed, has the opcode QUERY and exactly one question, and is at
    most `_QUESTION_MAX` bytes long.
    """
    if len(data) > _QUESTION_MAX:
        return None
    try:
        message = dns.message.from_wire(data, ignore_trailing=True)
    except (dns.exception.DNSException, ValueError, struct.error):
        return None
    if message.flags & dns.flags.QR:
        return None
    if message.opcode() != dns.opcode.QUERY or len(message.question) != 1:
        return None
    asked = message.question[0]
    name = ".".join(label.decode("utf-8", "replace") for label in asked.name.labels)
    return Question(message, name, dns.rdatatype.to_text(asked.rdtype))


def refuse(data: bytes) -> bytes | None:
    """Return a FORMERR or NOTIMP response to a DNS message that `read_question` rejected.

    Return None if the message must be dropped without a response.
    """
    if len(data) < _HEADER:
        return None
    id_, flags = struct.unpack_from("!HH", data)
    if flags & dns.flags.QR:  # otherwise two servers could reply to each other forever
        return None
    operation = dns.opcode.from_flags(flags)
    kept = dns.opcode.to_flags(operation) | flags & dns.flags.RD
    code = dns.rcode.FORMERR if operation == dns.opcode.QUERY else dns.rcode.NOTIMP
    return struct.pack("!6H", id_, dns.flags.QR | kept | code, 0, 0, 0, 0)


def write_answer(
    question: Question, answer: Answer, config: DnsConfig, *, recurses: bool, is_tcp: bool
) -> bytes:
    """Encode the DNS response to `question`, truncated to the client's size limit.

    Unless `config.udp_answer_limit` is 0, truncation keeps at least one record, even if that record
    exceeds the size limit. `recurses` sets the "recursion available" flag.
    """
    asked = question.message
    kept = asked.flags & (dns.flags.RD | dns.flags.CD)
    flags = dns.flags.QR | kept | dns.rcode.from_text(answer.code)
    if answer.is_ours:
        flags |= dns.flags.AA
    if recurses:
        flags |= dns.flags.RA
    options = _options(question, answer) if answer.is_ours or recurses else b""
    size = _TCP_SIZE if is_tcp else max(_UDP_SIZE, asked.payload if asked.edns >= 0 else 0)
    answer = evolve(
        answer,
        records=[*filter(_is_writable, answer.records)],
        additional=[*filter(_is_writable, answer.additional)],
    )
    compress = not config.disable_compression
    # A CNAME is useless without the addresses of its target.
    is_chain = any(record.type == "CNAME" for record in answer.records)
    is_short = is_chain or len(answer.records) <= config.udp_answer_limit
    if is_tcp or size > _UDP_SIZE or is_short:
        whole = _render(question, answer, flags, options, compress=compress)
        if len(whole) <= size - _UDP_HEADER or len(answer.records) <= 1:
            return whole
        cut = _fitting(question, answer, size, compress=compress)
    else:
        # Clients with this size limit may also lack support for name compression.
        cut = _first(answer, config.udp_answer_limit)
        cut = _fitting(question, cut, size, compress=False)
    if config.enable_truncate or is_chain:
        flags |= dns.flags.TC
    # Consul omits the OPT record from truncated responses.
    return _render(question, cut, flags, b"", compress=compress)


def _fitting(question: Question, answer: Answer, size: int, *, compress: bool) -> Answer:
    """Truncate an answer to the records that fit in `size` bytes.

    The first record is kept even if it does not fit.
    """
    low, high = 0, len(answer.records)
    while low < high:
        middle = (low + high + 1) // 2
        size_now = len(_render(question, _first(answer, middle), 0, b"", compress=compress))
        if size_now <= size - _UDP_HEADER:
            low = middle
        else:
            high = middle - 1
    return _first(answer, max(1, low))


def _first(answer: Answer, count: int) -> Answer:
    """Return a copy of `answer` whose answer section has only the first `count` records.

    Authority records are dropped. Additional records are kept only for the targets of the remaining
    SRV and CNAME records.
    """
    records = answer.records[:count]
    wanted = {record.data[-1] for record in records if record.type in {"SRV", "CNAME"}}
    additional = [record for record in answer.additional if record.name in wanted]
    return evolve(answer, records=records, authority=(), additional=additional)


def _options(question: Question, answer: Answer) -> bytes:
    """Return the response's EDNS OPT record, or b"" if the query has no OPT record."""
    asked = question.message
    if asked.edns < 0:
        return b""
    data = b""
    for option in asked.options:
        if isinstance(option, dns.edns.ECSOption):
            scope = option.srclen if answer.for_subnet else 0
            content = dns.edns.ECSOption(option.address, option.srclen, scope).to_wire() or b""
            data += struct.pack("!HH", dns.edns.OptionType.ECS, len(content)) + content
    return struct.pack("!BHHIH", 0, dns.rdatatype.OPT, asked.payload, 0, len(data)) + data


# --- bytes


class _Writer:
    """Encodes a message; with `compress`, most repeated names become compression pointers."""

    def __init__(self, *, compress: bool) -> None:
        self.out = bytearray()
        self._compress = compress
        self._places: dict[str, int] = {}

    def name(self, name: str, *, compress: bool = True) -> None:
        """Write a domain name, and record its labels' offsets for later compression pointers."""
        out, places = self.out, self._places
        while name:
            key = name.lower()
            place = places.get(key)
            if place is not None and compress and self._compress:
                out += (_POINTER | place).to_bytes(2)
                return
            if place is None and len(out) < _POINTERS_END:
                places[key] = len(out)
            label, _, name = name.partition(".")
            encoded = label.encode()
            out.append(len(encoded))
            out += encoded
        out.append(0)

    def records(self, records: Sequence[Record]) -> None:
        """Append DNS resource records to the message."""
        for record in records:
            self.name(record.name)
            self.out += struct.pack("!HHIH", _TYPES[record.type], 1, _clamp_seconds(record.ttl), 0)
            start = len(self.out)
            self._data(record.type, record.data)
            self.out[start - 2 : start] = (len(self.out) - start).to_bytes(2)

    def _data(self, kind: str, data: tuple[Any, ...]) -> None:
        """Append the RDATA field of a resource record whose type is `kind`."""
        match kind:
            case "A" | "AAAA":
                self.out += _packed(data[0])
            case "TXT":
                text = data[0].encode()
                for at in range(0, len(text) or 1, _TEXT_MAX):
                    piece = text[at : at + _TEXT_MAX]
                    self.out.append(len(piece))
                    self.out += piece
            case "SRV":
                self.out += struct.pack("!HHH", *data[:3])
                self.name(data[3], compress=False)  # old clients don't expect pointers here
            case "SOA":
                self.name(data[0])
                self.name(data[1])
                self.out += struct.pack("!IIIII", data[2], *map(_clamp_seconds, data[3:]))
            case _:
                self.name(data[0])


def _clamp_seconds(seconds: int) -> int:
    """Limit a TTL or an SOA timer to the range of its unsigned 32-bit field."""
    return min(max(seconds, 0), 0xFFFF_FFFF)


def _render(
    question: Question, answer: Answer, flags: int, options: bytes, *, compress: bool
) -> bytes:
    """Encode a DNS message."""
    writer = _Writer(compress=compress)
    counts = len(answer.records), len(answer.authority), len(answer.additional) + bool(options)
    writer.out += struct.pack("!HHHHHH", question.message.id, flags, 1, *counts)
    asked = question.message.question[0]
    if _is_name(question.name) and "\ufffd" not in question.name:
        writer.name(question.name)
    else:  # a name may contain any bytes, so echo them unchanged
        writer.out += asked.name.to_wire() or b""
    writer.out += struct.pack("!HH", asked.rdtype, asked.rdclass)
    for section in (answer.records, answer.authority, answer.additional):
        writer.records(section)
    return bytes(writer.out) + options


@lru_cache(maxsize=4096)
def _packed(address: str) -> bytes:
    return ip_address(address).packed


@lru_cache(maxsize=4096)
def _is_writable(record: Record) -> bool:
    """Return whether the domain names in a record are within DNS's length limits.

    A long node name can make a domain name too long. TXT records are not checked.
    """
    names = record.name, *(field for field in record.data if isinstance(field, str))
    return record.type == "TXT" or all(map(_is_name, names))


def _is_name(name: str) -> bool:
    labels = name.encode().removesuffix(b".").split(b".")
    return len(name.encode()) < _NAME_MAX and all(0 < len(label) <= _LABEL_MAX for label in labels)
