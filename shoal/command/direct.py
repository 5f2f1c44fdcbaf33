"""The store by plain sockets, for short commands: one question to the first server that we find.

Nearly always that is all there is to do, and then no event loop is needed, which takes longer to
load than such a command runs. This is only a first attempt. It waits for nobody and tells nothing:
whatever is not as usual is `Unusual`, and `VisitedStore` begins anew, or goes on with a change that
may have been made.
"""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack
from time import monotonic
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias, cast

from memberlist.node import Address, Node
from raft.sessions.client import Session
from raft.sessions.requests import Close, Register
from raft.sessions.requests import encode_request as encode_session_request
from shoal.drivers.shared import CHUNK
from shoal.errors import Unreachable
from shoal.member.asking import Question, described
from shoal.member.unreachable import explained, members_in
from shoal.node.answers import Answer, Done, Opened, Retry
from shoal.node.frames import FrameParser, WireError
from shoal.node.protocol import Ask, Greeting, decode_reply, encode_greeting, encode_request
from shoal.node.servers import Known, known_servers

if TYPE_CHECKING:
    from collections.abc import Callable

    from shoal.node.tls import Session as Encryption

#: Seconds that a server may take for anything. One that needs longer is busy, paused or gone.
PATIENCE: Final = 1.0

#: The most bytes of a change that is made at once.
CHANGE_MAX: Final = 1 << 16

#: Returns what encrypts a connection to a server; None for a plain one.
Encrypt: TypeAlias = "Callable[[Known], Encryption | None]"

#: What goes wrong with a connection, and with what comes from it.
_FAULTS: Final = (OSError, Unreachable, WireError)


class Begun(NamedTuple):
    """A change that may have been made, as `Requests.repeat` takes it."""

    session: Session
    serial: int
    entry: bytes


class Unusual(Exception):
    """The store did not answer at once.

    Attributes:
        begun: The change that may have been made; None if there is none.
    """

    def __init__(self, begun: Begun | None = None) -> None:
        super().__init__()
        self.begun = begun


def read_at_once(at: Address, key: bytes | None, question: bytes, *, stale: bool) -> bytes:
    """Return the answer to an encoded read.

    Args:
        at: The address of any member.
        key: The cluster's key, if it encrypts.
        question: The read.
        stale: Whether any copy will do.

    Raises:
        Unusual: There is none yet.
    """
    with ExitStack() as connections:
        try:
            server = _Server(_choose(_find_servers(at, key)), encrypting_by(key), connections)
            return _result(server.ask(Ask.STALE if stale else Ask.READ, question))
        except _FAULTS as error:
            raise Unusual from error


def change_at_once(at: Address, key: bytes | None, request: bytes) -> bytes:
    """Have an encoded command executed, once, and return the encoded result.

    Raises:
        Unusual: There is none yet.
    """
    if len(request) > CHANGE_MAX:
        raise Unusual
    begun = None
    with ExitStack() as connections:
        try:
            server, id_ = _open_session(_find_servers(at, key), encrypting_by(key), connections)
            session = Session(id_)
            serial, entry = session.command(request)
            begun = Begun(session, serial, entry)
            result = _result(server.ask(Ask.EXECUTE, entry))
            server.send(Ask.EXECUTE, encode_session_request(Close(id_)))  # nobody needs the answer
        except (*_FAULTS, Unusual) as error:
            raise Unusual(begun) from error
    return result


def ask_for_members(at: Address, *, key: bytes | None, patience: float = 5.0) -> tuple[Node, ...]:
    """Return all members that the member at an address knows, as `push_pull` does on a loop."""
    question, until = Question(key, os.urandom), monotonic() + patience
    with explained(at, key, patience), _connect(at, patience) as connection:
        connection.sendall(question.data)
        answer = None
        while answer is None:
            connection.settimeout(max(until - monotonic(), 0.001))
            if not (data := connection.recv(CHUNK)):
                break
            answer = question.feed(data)
        return members_in(answer, at, key)


def _find_servers(at: Address, key: bytes | None) -> dict[str, Known]:
    return known_servers(map(described, ask_for_members(at, key=key, patience=PATIENCE)))


def _choose(servers: dict[str, Known]) -> Known:
    """Return a server; commands choose different ones."""
    living = [known for known in servers.values() if known.is_alive]
    if not living:
        raise Unusual
    return living[os.getpid() % len(living)]


def _open_session(
    servers: dict[str, Known], encrypt: Encrypt, connections: ExitStack
) -> tuple[_Server, int]:
    """Return the leader, and the id of a new session."""
    known = _choose(servers)
    for _ in range(2):  # the first server may know the leader
        server = _Server(known, encrypt, connections)
        answer = server.ask(Ask.EXECUTE, encode_session_request(Register()))
        if isinstance(answer, Opened):
            return server, answer.session
        if not isinstance(answer, Retry) or answer.leader not in servers:
            break
        known = servers[answer.leader]
    raise Unusual


def encrypting_by(key: bytes | None) -> Encrypt:
    """Return what encrypts connections to servers by the cluster's key."""
    if key is None:
        return lambda _: None
    # They take longer to load than a short command takes to run.
    from shoal.node.certificates import KeyCertificates, encrypting  # noqa: PLC0415

    return encrypting(KeyCertificates(lambda: [key]))


class _Server:
    """A connection to a server, until `connections` is closed."""

    def __init__(self, known: Known, encrypt: Encrypt, connections: ExitStack) -> None:
        self._connection = connections.enter_context(_connect(known.address, PATIENCE))
        self._parser = FrameParser()
        self._count = 0
        name = f"{socket.gethostname()}-{os.getpid()}"
        self._greeting = encode_greeting(Greeting("client", name))
        self._session = encrypt(known)
        if self._session is not None:
            self._session.begin()
            while not self._session.is_ready:
                self._connection.sendall(self._session.take())
                self._receive()

    def _receive(self) -> bytes:
        if not (data := self._connection.recv(CHUNK)):
            raise Unusual
        return data if self._session is None else self._session.receive(data)

    def send(self, kind: Ask, data: bytes) -> None:
        """Send a request, the first one together with the greeting."""
        self._count += 1
        data = self._greeting + encode_request(kind, self._count, data)
        self._greeting = b""
        if self._session is not None:
            self._session.send(data)
            data = self._session.take()
        self._connection.sendall(data)

    def ask(self, kind: Ask, data: bytes) -> Answer:
        """Send a request and return its answer."""
        self.send(kind, data)
        while True:
            for body in self._parser.feed(self._receive()):
                return decode_reply(body)[1]  # a part of a long answer is malformed here


def _result(answer: Answer) -> bytes:
    if isinstance(answer, Done):
        return answer.result
    raise Unusual


def _connect(address: Address, patience: float) -> socket.socket:
    host, port = address
    # As bytes, since a text is taken for an international name, whose rules take a while to load.
    name = cast("str", host.encode()) if host.isascii() else host
    return socket.create_connection((name, port), patience)
