"""The requests and replies. Each is one JSON object in one datagram."""

import re
from typing import Annotated

import msgspec

DATAGRAM_SIZE = 8192  # macOS allows little more
LISTED_MAX = 20  # instances in a reply, so that it fits in a datagram
WAIT = 2.0  # seconds for which a server holds a look-up that waits for a change
# Servers ignore another registry's packets, so the sender can only list the possible causes.
CAUSES = "are down or unreachable, or use another --registry, other --servers or another key"
SILENCE = f"no server answers: the servers {CAUSES}"

Word = Annotated[str, msgspec.Meta(max_length=64)]
Address = Annotated[str, msgspec.Meta(max_length=128)]
Number = Annotated[int, msgspec.Meta(ge=0, le=2**53)]


def check_word(what: str, text: str) -> None:
    if not re.fullmatch(r"[A-Za-z0-9._+-]+", text):
        raise ValueError(f"a {what} must consist of letters, digits and '._+-', not {text!r}")


def named(registry: str | None) -> tuple[str, ...]:
    """Return `Header.servers` for a registry's name, or () if it has none."""
    if registry is None:
        return ()
    check_word("registry's name", registry)
    if len(registry) > 64:
        raise ValueError(f"a registry's name has at most 64 characters, not {len(registry)}")
    return (registry,)


def check_address(text: str) -> None:
    found = re.fullmatch(r"[A-Za-z0-9._-]+:([0-9]{1,5})", text)
    if not (found and 0 < int(found[1]) < 65536):
        raise ValueError(f"an address must be a host and a port, such as web1:80, not {text!r}")


class Header(msgspec.Struct, kw_only=True):
    """The fields that every message has.

    A reply has the `id` of its request. In a request, `servers` has the registry's name, or else
    its servers' addresses, so that another registry ignores it.
    """

    id: Number = 0
    servers: tuple[Address, ...] = ()


class Message(Header, tag=True, forbid_unknown_fields=True):
    """A request or a reply."""


class Register(Message):
    """List the sender's instance of a service at `address`, or remove it if that is None.

    The agent raises `version` with each change, so that a delayed request cannot undo a later one.
    """

    start_id: Word
    service: Word
    address: Address | None
    version: Number = 0

    def __post_init__(self) -> None:
        check_word("service", self.service)
        if self.address is not None:
            check_address(self.address)


class Forward(Message):
    """An agent's registration, which a follower passes to the leader."""

    agent: Address
    request: Register


class Lookup(Message):
    """List a service's instances, by their distance from the member `near` or from the server.

    With the `index` of an earlier listing, first wait up to `WAIT` seconds for a change.
    """

    service: Word
    near: Address | None = None
    index: Number | None = None

    def __post_init__(self) -> None:
        check_word("service", self.service)


class Deploy(Message):
    """Announce a version to all members."""

    version: Word

    def __post_init__(self) -> None:
        check_word("version", self.version)


class Instance(msgspec.Struct, forbid_unknown_fields=True):
    """An instance's address, and the estimated round-trip seconds to its agent, if known."""

    address: str
    rtt: float | None

    def __str__(self) -> str:
        return self.address if self.rtt is None else f"{self.address} ({self.rtt * 1000:.1f} ms)"


class Listing(Message):
    """The nearest of a service's `total` instances."""

    instances: list[Instance]
    total: int
    index: Number

    def __str__(self) -> str:
        text, more = ", ".join(map(str, self.instances)), self.total - len(self.instances)
        return f"{text} and {more} more" if more else text or "no instances"


class Done(Message):
    """The request succeeded."""


class Error(Message):
    """The request failed."""

    reason: str


Request = Register | Forward | Lookup | Deploy
Reply = Listing | Done | Error

encode = msgspec.json.encode
_decoder: "msgspec.json.Decoder[Request | Reply]" = msgspec.json.Decoder(Request | Reply)


def decode(data: bytes) -> Request | Reply:
    """Return a valid message, or raise `ValueError`."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"{error!s:.200}") from None


def decode_header(data: bytes) -> Header:
    """Return the header, even of a message of an unknown type, or else an empty header."""
    try:
        return msgspec.json.decode(data, type=Header)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return Header()


def validate(request: Request) -> None:
    """Raise `ValueError` for a request that a server could not decode."""
    decode(encode(request))
