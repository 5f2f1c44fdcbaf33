"""ZooKeeper's four-letter commands, such as `ruok`, `srvr` and `mntr`.

Source: ZooKeeper's administrator's guide, and its server.command package.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final

from shoal.runtime.servers.zookeeper.clients.figures import DELETING, VERSION, Figures
from shoal.runtime.servers.zookeeper.clients.traffic import total
from shoal.runtime.servers.zookeeper.wire.requests import CREATES, Op

#: ZooKeeper's abbreviations of request types; 0 stands for the handshake.
_OPERATIONS: Final[dict[int, str]] = {
    0: "SESS",
    **{op: op.name.replace("_", "")[:4] for op in Op},
    **dict.fromkeys(CREATES, "CREA"),
}


def answer_word(figures: Figures, word: str) -> str:
    """Return the response to the four-letter command `word`.

    The response is empty if `4lw.commands.whitelist` allows `word` but no such command exists.
    """
    allowed = figures.settings.words
    if word not in allowed and "*" not in allowed:
        return f"{word} is not executed because it is not in the whitelist.\n"
    if word not in _WORDS:
        return ""
    if word not in {"ruok", "conf", "envi"} and not figures.sessions.is_serving:
        return "This ZooKeeper instance is not currently serving requests\n"
    if word == "dump" and not figures.sessions.copy.read_gate.is_open:
        return f"{DELETING}\n"
    return "".join(_WORDS[word](figures))


# --- the commands


def _srvr(figures: Figures) -> Iterator[str]:
    sessions = figures.sessions
    traffic = sessions.traffic
    yield f"Zookeeper version: {VERSION}\n"
    yield f"Latency min/avg/max: {'/'.join(map(str, traffic.latency))}\n"
    yield f"Received: {traffic.received}\nSent: {traffic.sent}\n"
    yield f"Connections: {len(sessions.clients)}\nOutstanding: {traffic.outstanding}\n"
    yield f"Zxid: {sessions.zxid:#x}\nMode: {figures.mode}\n"
    yield f"Node count: {figures.nodes}\n"


def _stat(figures: Figures) -> Iterator[str]:
    first, *rest = _srvr(figures)
    yield f"{first}Clients:\n"
    yield from _cons(figures)
    yield "\n"
    yield from rest


def _cons(figures: Figures) -> Iterator[str]:
    for session, client in sorted(figures.sessions.clients.items()):
        traffic = client.traffic
        least, average, most = traffic.latency
        head = traffic.last_request
        xid, op = int.from_bytes(head[:4], "big"), int.from_bytes(head[4:], "big", signed=True)
        answered_at = time.time() - time.perf_counter() + traffic.last_answered_at
        yield (
            f" /{client.place}[1](queued={traffic.outstanding},recved={traffic.received}"
            f",sent={traffic.sent},sid={session:#x},lop={_OPERATIONS.get(op, 'NA')}"
            f",est={1000 * traffic.began:.0f},to={client.timeout},lcxid={xid:#x}"
            f",lzxid={traffic.last_zxid:#x},lresp={1000 * answered_at:.0f}"
            f",llat={1000 * traffic.last_latency:.0f}"
            f",minlat={least},avglat={average:.0f},maxlat={most})\n"
        )


def _crst(figures: Figures) -> Iterator[str]:
    sessions = figures.sessions
    sessions.past = total((sessions.past, *(each.traffic for each in sessions.clients.values())))
    sessions.past.end()
    for client in sessions.clients.values():
        client.traffic.reset()
    yield "Connection stats reset.\n"


def _srst(figures: Figures) -> Iterator[str]:
    for traffic in (figures.sessions.past, *(c.traffic for c in figures.sessions.clients.values())):
        traffic.reset()
    yield "Server stats reset.\n"


def _dirs(figures: Figures) -> Iterator[str]:
    size = 0
    for path in figures.settings.state_directory.rglob("*"):
        with suppress(OSError):  # compaction deletes files
            size += path.stat().st_size
    yield f"datadir_size: {size}\nlogdir_size: {size}\n"


def _mntr(figures: Figures) -> Iterator[str]:
    for name, value in figures.monitor().items():
        yield f"zk_{name}\t{value}\n"


def _conf(figures: Figures) -> Iterator[str]:
    settings = figures.settings
    yield f"clientPort={settings.client[1]}\ndataDir={settings.directory}\n"
    yield f"tickTime={settings.tick_time}\nmaxClientCnxns={settings.per_host}\n"
    yield f"minSessionTimeout={settings.session_min}\n"
    yield f"maxSessionTimeout={settings.session_max}\nserverId={settings.number}\n"
    if (own := settings.members.get(settings.number)) is not None:
        yield f"electionPort={own.store}\nquorumPort={own.gossip}\npeerType={int(not own.votes)}\n"
        yield f"membership: \n{settings.ensemble}"


def _envi(_: Figures) -> Iterator[str]:
    yield f"Environment:\nzookeeper.version={VERSION}\n"
    yield f"host.name={socket.gethostname()}\n"


def _wchs(figures: Figures) -> Iterator[str]:
    sessions = figures.sessions
    watches = sessions.copy.zookeeper.watches
    connections, paths = len(watches.by_session()), len(sessions.watchers())
    yield f"{connections} connections watching {paths} paths\n"
    yield f"Total watches:{watches.count}\n"


def _wchc(figures: Figures) -> Iterator[str]:
    for session, paths in figures.sessions.copy.zookeeper.watches.by_session().items():
        yield f"{session:#x}\n" + "".join(f"\t{path}\n" for path in paths)


def _wchp(figures: Figures) -> Iterator[str]:
    for path, sessions in figures.sessions.watchers().items():
        yield f"{path}\n" + "".join(f"\t{session:#x}\n" for session in sessions)


def _dump(figures: Figures) -> Iterator[str]:
    copy, owned = figures.sessions.copy, figures.ephemerals
    yield f"SessionTracker dump:\nGlobal Sessions({len(copy.passwords)}):\n"
    for session in copy.passwords:
        yield f"{session:#x}\t{copy.zookeeper.session(session).timeout}ms\n"
    yield f"ephemeral nodes dump:\nSessions with Ephemerals ({len(owned)}):\n"
    for session, paths in owned.items():
        yield f"{session:#x}:\n" + "".join(f"\t{path}\n" for path in paths)


_WORDS: Final[dict[str, Callable[[Figures], Iterable[str]]]] = {
    "ruok": lambda _: "imok",
    "isro": lambda _: "rw",
    "srvr": _srvr,
    "stat": _stat,
    "cons": _cons,
    "crst": _crst,
    "srst": _srst,
    "dirs": _dirs,
    "mntr": _mntr,
    "conf": _conf,
    "envi": _envi,
    "wchs": _wchs,
    "wchc": _wchc,
    "wchp": _wchp,
    "dump": _dump,
}
