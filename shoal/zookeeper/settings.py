"""ZooKeeper's configuration: `zoo.cfg` and `myid`, as people have them.

Source: ZooKeeper QuorumPeerConfig.java (parseProperties), the administrator's guide.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from attrs import field, frozen

from memberlist import Address
from shoal.errors import CannotStart, describe_os_error
from shoal.parsing.text import decode_text

#: Commands that are answered if `4lw.commands.whitelist` says nothing.
WORDS: Final = frozenset({"srvr"})

#: Keys that mean something only to the original: they are accepted, and named in the log.
WITHOUT_EFFECT: Final = re.compile(
    r"admin\.|autopurge\.|metricsProvider\.|zookeeper\.|snapshot\.|sync(Enabled|Limit)$|initLimit$"
    r"|serverCnxnFactory$|(client\.)?portUnification$|audit\.enable$"
    r"|preAllocSize$|snapCount$|snapSizeLimitInKb$|commitLogCount$|dataLogDir$|globalOutstandingLimit$"
    r"|electionAlg$|leaderServes$|maxCnxns$|standaloneEnabled$|reconfigEnabled$|quorumListenOnAllIPs$"
    r"|cnxTimeout$|connectToLearnerMasterLimit$|forceSync$|fsync\.warningthresholdms$|jute\.maxbuffer"
    r"|extendedTypesEnabled$|emulate353TTLNodes$|digest\.enabled$|quorum\.cnxn\.threads\.size$"
    r"|multiAddress\.|localSessions(Upgrading)?Enabled$|clientPortListenBacklog$|skipACL$"
    r"|watchManagerName$|ssl\.quorum\.|tcpKeepAlive$|peerType$"
)

#: Keys that promise a protection that isn't given here.
PROTECTING: Final = re.compile(
    r"ssl(\.quorum)?\.(crl|ocsp|hostnameVerification|clientHostnameVerification)$|authProvider\.|requireClientAuthScheme|sessionRequireClientSASLAuth$|enforce\.auth\."
    r"|quorum\.auth\.|kerberos\.|jaasLoginRenew$|group\.|weight\."
)


#: Where a server listens if nothing else is said.
EVERYWHERE: Final = "0.0.0.0"  # noqa: S104 - ZooKeeper's default

PORT_MAX: Final = 65_535

PROMETHEUS: Final = "PrometheusMetricsProvider"


class ConfigurationError(CannotStart):
    """The configuration is wrong; the message names the key."""


@frozen
class Member:
    """A server of the ensemble.

    Attributes:
        host: Its host.
        gossip: Its first port, by which servers know each other here.
        store: Its second port, by which they copy the log.
        votes: Whether it is no observer.
        client: Where its clients connect, if its line says so.
    """

    host: str
    gossip: int
    store: int
    votes: bool = True
    client: Address | None = None


@frozen
class Settings:
    """One server's settings.

    Attributes:
        directory: `dataDir`.
        client: Where clients connect; port 0 stands for a free one, below 0 for none.
        secure: Where they connect by TLS, or None.
        tick_time: Milliseconds of a tick.
        session_min, session_max: Milliseconds of a session's timeout.
        per_host: Connections from one address; 0 for any number.
        packet: Bytes of a request.
        words: The four-letter commands that are answered.
        number: The server's own, by `myid`.
        members: All servers by their numbers; none for a server alone.
        certificate, authorities: Files for TLS, as PEM.
        needs_certificate: Whether clients need one.
        peers_tls: The files of the authority, the certificate and its key for copying the log to
            other servers; None for plain connections.
        enforces_quotas: Whether changes beyond a hard quota are refused.
        metrics: Where Prometheus finds the metrics, or None.
        admin: Where the admin server answers, or None.
        ignored: Keys of the file that are without effect.
    """

    directory: Path
    client: Address = ("127.0.0.1", 2181)
    secure: Address | None = None
    tick_time: int = 2000
    session_min: int = 4000
    session_max: int = 40_000
    per_host: int = 60
    packet: int = 0xFFFFF
    words: frozenset[str] = WORDS
    number: int = 0
    members: Mapping[int, Member] = field(factory=dict)
    certificate: str = ""
    authorities: str = ""
    needs_certificate: bool = True
    peers_tls: tuple[str, str, str] | None = None
    enforces_quotas: bool = False
    metrics: Address | None = None
    admin: Address | None = None
    ignored: tuple[str, ...] = ()


def read_properties(text: str) -> dict[str, str]:
    r"""Return the keys and values of a file of Java's properties.

    >>> read_properties("# a\ntickTime = 2000\r\nserver.1=a:2888:\\\n  3888")
    {'tickTime': '2000', 'server.1': 'a:2888:3888'}
    """
    found: dict[str, str] = {}
    joined = re.sub(r"\\\r?\n[ \t]*", "", text)
    for line in map(str.strip, joined.splitlines()):
        if line and line[0] not in "#!":
            key, *value = re.split(r"(?<!\\)[ \t]*[=: \t][ \t]*", line, maxsplit=1)
            found[key.replace("\\", "")] = re.sub(r"\\(.)", r"\1", "".join(value)).strip()
    return found


def read_settings(path: Path) -> Settings:
    """Read a file, and `myid` beside the data.

    Raises:
        ConfigurationError: It is wrong.
    """
    try:
        text = decode_text(path.read_bytes())
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"can't read {path}: {describe_os_error(error)}") from error
    return make_settings(read_properties(text), path.parent)


def make_settings(given: Mapping[str, str], folder: Path = Path()) -> Settings:
    """Return the settings that keys and values describe.

    Args:
        given: The keys and values.
        folder: Where relative paths begin.

    Raises:
        ConfigurationError: One is wrong.
    """
    values = _Values(given)
    directory = folder / values.take("dataDir")
    if not values.has("dataDir"):
        raise ConfigurationError("dataDir is missing")
    members = {
        _whole(key, key.removeprefix("server.")): _member(key, values.take(key))
        for key in given
        if key.startswith("server.")
    }
    tick = values.number("tickTime", 2000, least=1)
    host = values.take("clientPortAddress") or EVERYWHERE
    number = _own_number(directory) if members else 0
    if members and number not in members:
        raise ConfigurationError(f"myid is {number}, and there is no server.{number}")
    client = host, values.port("clientPort", -1)
    if client[1] < 0 and members and (told := members[number].client):
        client = told
    secure = values.port("secureClientPort", -1)
    if client[1] < 0 and secure < 0:
        raise ConfigurationError("clientPort is missing")
    words = values.take("4lw.commands.whitelist")
    auth = values.take("ssl.clientAuth").lower() or "need"
    settings = Settings(
        directory=directory,
        client=client,
        secure=(values.take("secureClientPortAddress") or host, secure) if secure >= 0 else None,
        tick_time=tick,
        session_min=values.number("minSessionTimeout", 2 * tick),
        session_max=values.number("maxSessionTimeout", 20 * tick),
        per_host=values.number("maxClientCnxns", 60, least=0),
        packet=values.number("jute.maxbuffer", 0xFFFFF, least=1),
        words=frozenset(re.split(r"[,\s]+", words)) if words else WORDS,
        number=number,
        members=members,
        certificate=values.file("ssl.keyStore.location", folder),
        authorities=values.file("ssl.trustStore.location", folder),
        needs_certificate=auth == "need",
        peers_tls=_peers_tls(values, folder),
        enforces_quotas=values.flag("enforceQuota"),
        metrics=_metrics(values),
        admin=_admin(values),
        ignored=values.rest(),
    )
    if settings.session_min > settings.session_max:
        raise ConfigurationError("minSessionTimeout must not be longer than maxSessionTimeout")
    if settings.secure and not settings.certificate:
        raise ConfigurationError("secureClientPort needs ssl.keyStore.location, a file of PEM")
    return settings


def _peers_tls(values: _Values, folder: Path) -> tuple[str, str, str] | None:
    """Return the files for connections between servers, if they are to be encrypted."""
    names = "ssl.quorum.trustStore.location", "ssl.quorum.keyStore.location"
    authority, certificate = (values.file(name, folder) for name in names)
    if not values.flag("sslQuorum"):
        return None
    if not (authority and certificate):
        raise ConfigurationError(f"sslQuorum needs {' and '.join(names)}, files of PEM")
    return authority, certificate, certificate


def _metrics(values: _Values) -> Address | None:
    """Return where Prometheus finds the metrics, if its provider is chosen."""
    provider = values.take("metricsProvider.className").rpartition(".")[2]
    address = values.take("metricsProvider.httpHost") or EVERYWHERE
    port = values.port("metricsProvider.httpPort", 7000)
    if provider not in {"", "DefaultMetricsProvider", "NullMetricsProvider", PROMETHEUS}:
        raise ConfigurationError(f"metricsProvider.className: there is no {provider}")
    return (address, port) if provider == PROMETHEUS else None


def _admin(values: _Values) -> Address | None:
    """Return where the admin server answers; there is one only if the file speaks of it."""
    is_asked = values.has("admin.enableServer") or values.has("admin.serverPort")
    is_on = values.flag("admin.enableServer", default=is_asked)
    address = values.take("admin.serverAddress") or EVERYWHERE
    port = values.port("admin.serverPort", 8080)
    return (address, port) if is_on else None


class _Values:
    """The keys of a file, and which of them were asked for."""

    def __init__(self, given: Mapping[str, str]) -> None:
        self._given = given
        self._asked: set[str] = set()

    def has(self, key: str) -> bool:
        return bool(self._given.get(key))

    def take(self, key: str) -> str:
        self._asked.add(key)
        return self._given.get(key, "")

    def number(self, key: str, default: int, *, least: int = -1) -> int:
        text = self.take(key)
        value = _whole(key, text) if text else default
        if value < least:
            raise ConfigurationError(f"{key} must be {least} or more, not {value}")
        return value

    def file(self, key: str, folder: Path) -> str:
        name = self.take(key)
        return str(folder / name) if name else ""

    def port(self, key: str, default: int) -> int:
        value = self.number(key, default)
        if value > PORT_MAX:
            raise ConfigurationError(f"{key} must be {PORT_MAX} or less, not {value}")
        return value

    def flag(self, key: str, *, default: bool = False) -> bool:
        text = self.take(key).lower()
        if text not in {"", "true", "false"}:
            raise ConfigurationError(f"{key} must be true or false, not {text!r}")
        return text == "true" if text else default

    def rest(self) -> tuple[str, ...]:
        """Return the keys that nobody asked for, if they are known."""
        left = sorted(self._given.keys() - self._asked)
        for key in left:
            is_off = self._given[key].lower() in {"", "false"}
            if PROTECTING.match(key) and not is_off:
                raise ConfigurationError(f"{key}: there is no such protection here")
            if not (WITHOUT_EFFECT.match(key) or PROTECTING.match(key)):
                raise ConfigurationError(f"{key}: there is no such key")
        return tuple(left)


def _whole(key: str, text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise ConfigurationError(f"{key} must be a whole number, not {text!r}") from None


def _member(key: str, text: str) -> Member:
    """Read `HOST:PORT:PORT[:ROLE][;[HOST:]CLIENTPORT]`; IPv6 addresses stand in brackets."""
    addresses, _, clients = text.replace(" ", "").partition(";")
    address = addresses.partition("|")[0]
    match = re.fullmatch(r"(\[[^]]+\]|[^:]+):(\d+):(\d+)(?::(participant|observer))?", address)
    if match is None:
        raise ConfigurationError(f"{key} must be HOST:PORT:PORT, not {text!r}")
    host, gossip, store, role = match.groups()
    client = re.fullmatch(r"(?:(\[[^]]+\]|[^:]+):)?(\d+)", clients)
    if clients and client is None:
        raise ConfigurationError(f"{key}: clients can't connect at {clients!r}")
    ports = [int(each) for each in (gossip, store, client[2] if client else 0)]
    if max(ports) > PORT_MAX:
        raise ConfigurationError(f"{key}: a port must be {PORT_MAX} or less, not {max(ports)}")
    served = ((client[1] or EVERYWHERE).strip("[]"), ports[2]) if client else None
    return Member(host.strip("[]"), ports[0], ports[1], role != "observer", served)


def _own_number(directory: Path) -> int:
    path = directory / "myid"
    try:
        return int(decode_text(path.read_bytes()).strip())
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"{path} must have this server's number: {error}") from error
