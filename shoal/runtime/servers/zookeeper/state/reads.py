"""Read-only requests, which a server serves from its local replica."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from attrs import frozen

from kvstore.dialects.zookeeper import ZookeeperSession
from kvstore.dialects.zookeeper.nodes import Node, read_node
from kvstore.dialects.zookeeper.values import (
    AddWatchMode,
    Code,
    ErrorResult,
    EventType,
    WatchedEvent,
    WatcherType,
    ZookeeperError,
)
from shoal.runtime.servers.zookeeper.state.access import ADMIN, AUTHENTICATED, READ, Identities
from shoal.runtime.servers.zookeeper.state.replica import ZookeeperReplica
from shoal.runtime.servers.zookeeper.wire.jute import (
    Reader,
    pack_buffer,
    pack_int,
    pack_stat,
    pack_text,
    pack_vector,
)
from shoal.runtime.servers.zookeeper.wire.requests import LAST_PART, Op, pack_part, read_parts

#: The maximum total size of a multi-read response, in bytes. The limit is needed because each read
#: may return a large node.
ANSWER_MAX: Final = 64 << 20

_GET_DATA: Final = Op.GET_DATA.value
_GET_CHILDREN: Final = Op.GET_CHILDREN.value


@frozen
class Asker:
    """The client that sent a read request.

    Attributes:
        replica: The replica that serves the request.
        session: The client's session.
        identities: The client's `(scheme, ID)` pairs, for ACL checks.
        notify: Sends a watch event to the client.
    """

    replica: ZookeeperReplica
    session: ZookeeperSession
    identities: Identities
    notify: Callable[[WatchedEvent], None]

    def require(self, permission: int, path: str) -> None:
        """Raise the NoAuth error if the client lacks `permission` on the znode at `path`."""
        self.replica.lists.require(permission, path, self.identities)


def _exists(asker: Asker, reader: Reader) -> bytes:
    path, watch = reader.text(), reader.bool()
    stat = asker.session.exists(path, watch=watch)
    if stat is None:
        raise ZookeeperError(Code.NO_NODE, path)
    return pack_stat(asker.replica.lists.of(path, stat)[1])


def _read_node(op: int, asker: Asker, reader: Reader) -> bytes:
    """Serve `getData`, `getChildren` or `getChildren2`."""
    path, watch = reader.text(), reader.bool()
    replica = asker.replica
    replica.lists.require(READ, path, asker.identities)
    response = replica.responses.get((op, path))
    if response is None or asker.session.id not in replica.passwords:
        response = _encode_node(op, asker, path)  # raises if the session has ended
        replica.responses.put((op, path), response)
    if watch:
        watches = replica.zookeeper.watches
        (watches.watch_data if op == _GET_DATA else watches.watch_children)(asker.session.id, path)
    return response


def _encode_node(op: int, asker: Asker, path: str) -> bytes:
    if op == _GET_DATA:
        data, stat = asker.session.get(path)
        content = pack_buffer(data)
    else:
        names, stat = asker.session.get_children(path)
        content = pack_vector(map(pack_text, names))
    if op == _GET_CHILDREN:
        return content
    return content + pack_stat(asker.replica.lists.of(path, stat)[1])


_get_data: Final = partial(_read_node, _GET_DATA)
_get_children: Final = partial(_read_node, _GET_CHILDREN)
_get_children_and_stat: Final = partial(_read_node, Op.GET_CHILDREN2.value)


def _get_acl(asker: Asker, reader: Reader) -> bytes:
    path = reader.text()
    _, stat = asker.session.get(path)
    asker.require(READ | ADMIN, path)
    acl, stat = asker.replica.lists.of(path, stat)
    try:
        asker.require(ADMIN, path)
        is_admin = True
    except ZookeeperError:
        is_admin = False

    def shown(scheme: str, name: str) -> str:
        # Only a client with the ADMIN permission sees the digests of passwords.
        return f"{name.partition(':')[0]}:x" if scheme == "digest" and not is_admin else name

    entries = (
        pack_int(entry.permissions)
        + pack_text(entry.scheme)
        + pack_text(shown(entry.scheme, entry.id))
        for entry in acl
    )
    return pack_vector(entries) + pack_stat(stat)


_SEVERAL: Final = {_GET_DATA: _get_data, _GET_CHILDREN: _get_children}


def _read_several(asker: Asker, reader: Reader) -> bytes:
    answers: list[bytes] = []
    size = 0
    for op in read_parts(reader):
        work = _SEVERAL.get(op)
        if work is None:
            raise ZookeeperError(Code.UNIMPLEMENTED)
        try:
            answers.append(pack_part(op, work(asker, reader)))
        except ZookeeperError as error:
            answers.append(pack_part(op, ErrorResult(error.code)))
        size += len(answers[-1])
        if size > ANSWER_MAX:
            raise ZookeeperError(Code.MARSHALLING_ERROR)
    return b"".join(answers) + LAST_PART


def _get_ephemerals(asker: Asker, reader: Reader) -> bytes:
    return pack_vector(map(pack_text, asker.session.get_ephemerals(reader.text())))


def _count_children(asker: Asker, reader: Reader) -> bytes:
    path = reader.text()
    asker.require(READ, path)
    return pack_int(asker.session.get_all_children_number(path))


def _who_am_i(asker: Asker, _: Reader) -> bytes:
    return pack_vector(
        pack_text(scheme) + pack_text(name.partition(":")[0] if scheme == "digest" else name)
        for scheme, name in asker.identities
        if scheme == "ip" or scheme in AUTHENTICATED
    )


def _reconfigure(_: Asker, __: Reader) -> bytes:
    raise ZookeeperError(Code.RECONFIG_DISABLED)


# --- watches


def _add_watch(asker: Asker, reader: Reader) -> bytes:
    path, mode = reader.text(), reader.int()
    try:
        asker.session.add_watch(path, AddWatchMode(mode))
    except ValueError:
        raise ZookeeperError(Code.BAD_ARGUMENTS, path) from None
    return pack_int(0)


def _check_watches(asker: Asker, reader: Reader) -> bytes:
    path, kind = reader.text(), reader.int()
    if not asker.replica.zookeeper.watches.has(asker.session.id, path, kind):
        raise ZookeeperError(Code.NO_WATCHER, path)
    return b""


def _remove_watches(asker: Asker, reader: Reader) -> bytes:
    path, kind = reader.text(), reader.int()
    try:
        asker.session.remove_watches(path, WatcherType(kind))
    except ValueError:
        raise ZookeeperError(Code.BAD_ARGUMENTS, path) from None
    return b""


def _missed(node: Node | None, kind: int, seen: int) -> EventType | None:
    """Return the watch event that a client missed, or None.

    `seen` is the last zxid that the client has seen. `kind` is 0 for a data watch, 1 for an exists
    watch and 2 for a child watch.
    """
    if kind == 1:
        return None if node is None else EventType.CREATED
    if node is None:
        return EventType.DELETED
    if kind == 0:
        return EventType.DATA_CHANGED if node.stat.mzxid > seen else None
    return EventType.CHILDREN_CHANGED if node.stat.pzxid > seen else None


def _set_watches(asker: Asker, reader: Reader) -> bytes:
    """Restore the watches of a reconnected client.

    A one-time watch fires immediately if the znode's current state shows that the client missed an
    event. For example, a data watch fires if the znode was modified after the last zxid that the
    client saw. Missed events are not sent for persistent watches.
    """
    seen = reader.long()
    watches = asker.replica.zookeeper.watches
    for kind, watch in enumerate((watches.watch_data, watches.watch_data, watches.watch_children)):
        for path in reader.vector(reader.text):
            missed = _missed(read_node(asker.replica.store, path), kind, seen)
            if missed is None:
                watch(asker.session.id, path)
            else:
                asker.notify(WatchedEvent(missed, path))
    if not reader.is_at_end:  # the additional watches of `setWatches2`
        for mode in AddWatchMode:
            for path in reader.vector(reader.text):
                asker.session.add_watch(path, mode)
    return b""


Work: TypeAlias = Callable[[Asker, Reader], bytes]

READS: Final[dict[int, Work]] = {
    Op.EXISTS: _exists,
    Op.GET_DATA: _get_data,
    Op.GET_CHILDREN: _get_children,
    Op.GET_CHILDREN2: _get_children_and_stat,
    Op.GET_ACL: _get_acl,
    Op.MULTI_READ: _read_several,
    Op.GET_EPHEMERALS: _get_ephemerals,
    Op.GET_ALL_CHILDREN_NUMBER: _count_children,
    Op.WHO_AM_I: _who_am_i,
    Op.RECONFIG: _reconfigure,
    Op.ADD_WATCH: _add_watch,
    Op.CHECK_WATCHES: _check_watches,
    Op.REMOVE_WATCHES: _remove_watches,
    Op.SET_WATCHES: _set_watches,
    Op.SET_WATCHES2: _set_watches,
}
