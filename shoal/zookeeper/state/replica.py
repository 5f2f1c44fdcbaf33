"""One server's copy of the nodes: it runs clients' requests where they stand in the log.

request    number of the kind, and its fields, by msgpack
snapshot   length of the first part (8 bytes), passwords and access lists, the base's snapshot
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final, TypeAlias

import msgpack

from kvstore.codec.codec import encode_result, read_command
from kvstore.commands import Noop, SessionClose, SessionRenew, Tick
from kvstore.dialects.zookeeper import CONFIG, Zookeeper
from kvstore.dialects.zookeeper.nodes import session_id
from kvstore.dialects.zookeeper.values import Code, ErrorResult, ZookeeperError
from kvstore.results import TickOk
from shoal.frontend.replica import REQUEST, FrontendReplica
from shoal.node.state.replica import CannotRestore
from shoal.zookeeper.state.access import AccessLists, Identities, Permits
from shoal.zookeeper.state.loading import Row, load
from shoal.zookeeper.wire.jute import JuteError, Reader, pack_stat
from shoal.zookeeper.wire.requests import (
    LAST_PART,
    Change,
    Op,
    pack_part,
    pack_result,
    read_acl,
    read_change,
    read_parts,
)

OPEN, ATTACH, RENEW, CHANGE, CLOSE, EXPIRE, LOAD = range(7)

#: Nodes that are there from the beginning.
FIRST_NODES: Final = ("/zookeeper", "/zookeeper/config", "/zookeeper/quota")

_LENGTH: Final = 8

_Write: TypeAlias = Callable[[list[Change]], list[bytes | ErrorResult]]


def encode_request(kind: int, *fields: object) -> bytes:
    """Return a request for the log."""
    return REQUEST + bytes(msgpack.packb((kind, *fields)))


class ZookeeperReplica(FrontendReplica):
    """The nodes, sessions and access lists, as one server has them.

    Attributes:
        zookeeper: The nodes; for reads and watches only.
        lists: Who may do what with them.
        attached: Called when a session has come to a server: with it, and that server's name.
        ended: Called when a session has ended, or its watches are lost.
    """

    __slots__ = ("attached", "ended", "lists", "passwords", "zookeeper")

    config = CONFIG

    def __init__(self) -> None:
        super().__init__()
        self.passwords: dict[int, bytes] = {}
        self.attached: Callable[[int, str], None] = lambda *_: None
        self.ended: Callable[[int], None] = lambda _: None
        self._begin()
        session = self.zookeeper.open_session()
        for path in FIRST_NODES:
            session.create(path)
        session.close()

    def _begin(self) -> None:
        self.zookeeper = Zookeeper(self.store, extended_types=True)
        self.lists = AccessLists(self.store)

    # --- the log

    def run(self, request: bytes, now: int) -> bytes:
        """Run a request; return the zxid after it, and what it returns, by msgpack."""
        try:
            kind, *fields = msgpack.unpackb(request, use_list=False)
            answer = _WORKS[kind](self, now, *fields)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 - all servers have the entry: it must stop none
            answer = f"not a request of this version: {type(error).__name__}"
        return bytes(msgpack.packb((self.store.applied_index, answer)))

    def _change(self, index: int, data: bytes, milliseconds: int | None) -> bytes:
        if data.startswith(REQUEST):
            return super()._change(index, data, milliseconds)
        command, own_time, _ = read_command(data)
        now = own_time if milliseconds is None else milliseconds
        if isinstance(command, Tick) and now is not None:
            self._expire(now)
            return encode_result(TickOk((), 0, False))
        applied = self.store.apply(command, now=now)
        self.zookeeper.publish(applied)
        return encode_result(applied.result)

    def _expire(self, now: int, wall: int = 0) -> None:
        """End the sessions that are due, and delete nodes whose time is over."""
        for session in self.zookeeper.tick(now, wall):
            self._forget(session)

    def _forget(self, session: int) -> None:
        self.passwords.pop(session, None)
        self.ended(session)

    # --- requests

    def _open(self, now: int, timeout: int, password: bytes) -> tuple[int, int]:
        """Begin a session; return it with its timeout."""
        session = self.zookeeper.open_session(timeout, now=now, limits=(timeout, timeout))
        self.passwords[session.id] = password
        return session.id, session.timeout

    def _attach(self, now: int, session: int, password: bytes, server: str) -> int:
        """Have a session go on at a server; return its timeout, or 0 if it is over."""
        if self.passwords.get(session) != password:
            return 0
        self._renew(now, (session,))
        self.attached(session, server)
        return self.zookeeper.session(session).timeout

    def _renew(self, now: int, sessions: tuple[int, ...]) -> None:
        """Begin the time of some sessions anew; those that are over stay so."""
        living = tuple(session_id(each) for each in sessions if each in self.passwords)
        self.store.apply(SessionRenew(living), now=now)

    def _close(self, now: int, session: int) -> None:
        """End a session."""
        if session in self.passwords:
            applied = self.store.apply(SessionClose(session_id(session)), now=now)
            self.zookeeper.publish(applied)  # its client hears of its own nodes, too
            self._forget(session)
            self.zookeeper.watches.forget(session)

    def _run_changes(
        self,
        now: int,
        wall: int,
        session: int,
        identities: Identities,
        packets: tuple[tuple[int, bytes], ...],
        enforces_quotas: bool = False,
    ) -> list[tuple[int, int, bytes]]:
        """Run requests of a client in order; return the error, the zxid and the answer of each."""
        write = partial(self._write, now, wall, session, identities, enforces_quotas)
        answers: list[tuple[int, int, bytes]] = []
        for op, data in packets:
            answer = b""
            code = Code.SESSION_EXPIRED
            if session in self.passwords:
                code = Code.OK
                try:
                    answer = self._run_change(now, write, identities, op, Reader(data))
                except JuteError:
                    code = Code.MARSHALLING_ERROR
                except ZookeeperError as error:
                    code = error.code
            answers.append((code, self.store.applied_index, answer))
        return answers

    def _run_change(
        self, now: int, write: _Write, identities: Identities, op: int, reader: Reader
    ) -> bytes:
        if op == Op.SET_ACL:
            path, acl, version = reader.text(), read_acl(reader), reader.int()
            self.store.apply(Noop(), now=now)
            return pack_stat(self.lists.set(path, acl, version, identities))
        if op != Op.MULTI:
            change = read_change(op, reader)
            (answer,) = write([change])
            if isinstance(answer, ErrorResult):
                raise ZookeeperError(answer.code, change.request.path)
            return answer
        changes = [read_change(part, reader) for part in read_parts(reader)]
        results = write(changes)
        parts = zip(changes, results, strict=True)
        return b"".join(pack_part(change.op, result) for change, result in parts) + LAST_PART

    def _write(
        self,
        now: int,
        wall: int,
        session: int,
        identities: Identities,
        enforces_quotas: bool,
        changes: list[Change],
    ) -> list[bytes | ErrorResult]:
        """Do all or none; return the answer to each."""
        requests = [change.request for change in changes]
        permits = Permits(self.lists, identities, [change.acl for change in changes])
        results = self.zookeeper.write(
            session, requests, now, permits, wall, enforces_quotas=enforces_quotas
        )
        permits.keep(results)
        return [
            result if isinstance(result, ErrorResult) else pack_result(change.op, result)
            for change, result in zip(changes, results, strict=True)
        ]

    def _load(self, _: int, rows: tuple[Row, ...]) -> int:
        """Take over nodes of another ZooKeeper; return how many."""
        return load(self.store, self.lists, rows)

    def skip_to(self, index: int) -> None:
        """Also expire all sessions, which is how ZooKeeper reports that watches are lost."""
        for session in tuple(self.passwords):
            self._close(self.store.clock - self.store.clock_offset, session)
        super().skip_to(index)

    # --- snapshots

    def snapshot_pieces(self) -> Iterator[bytes]:
        """Return the present state in pieces; entries may be applied meanwhile."""
        head = bytes(msgpack.packb((self.passwords, self.lists.export())))
        return chain((len(head).to_bytes(_LENGTH, "big") + head,), super().snapshot_pieces())

    def restore(self, data: bytes) -> None:
        """Replace the state by one that `snapshot` returned; clients have to come again."""
        behind = _LENGTH + int.from_bytes(data[:_LENGTH], "big")
        super().restore(data[behind:])
        before = tuple(self.passwords)
        try:
            self.passwords, lists = msgpack.unpackb(data[_LENGTH:behind], strict_map_key=False)
            self._begin()
            self.lists.restore(lists)
        except (ValueError, TypeError) as error:
            raise CannotRestore(f"the snapshot is not a ZooKeeper's: {error}") from error
        for session in before:
            self.ended(session)


_WORKS: Final[dict[int, Callable[..., Any]]] = {
    OPEN: ZookeeperReplica._open,  # noqa: SLF001 - its own
    ATTACH: ZookeeperReplica._attach,  # noqa: SLF001
    RENEW: ZookeeperReplica._renew,  # noqa: SLF001
    CHANGE: ZookeeperReplica._run_changes,  # noqa: SLF001
    CLOSE: ZookeeperReplica._close,  # noqa: SLF001
    EXPIRE: ZookeeperReplica._expire,  # noqa: SLF001
    LOAD: ZookeeperReplica._load,  # noqa: SLF001
}
