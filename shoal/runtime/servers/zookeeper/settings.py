"""A server's settings, which are read from the files `zoo.cfg` and `myid`.

The module `configuration.table` lists the known settings of `zoo.cfg`.

Source: ZooKeeper QuorumPeerConfig.java (parseProperties), the administrator's guide.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from attrs import field, frozen

from kvstore.dialects.zookeeper.sizes import PACKET_SIZE_MAX
from memberlist import Address
from shoal.base.net.addresses import format_address
from shoal.base.parsing.text import read_text_file
from shoal.runtime.servers.zookeeper.configuration.tls import (
    ClientTls,
    QuorumTls,
    read_client_tls,
    read_quorum_tls,
)
from shoal.runtime.servers.zookeeper.configuration.values import (
    PORT_MAX,
    ConfigurationError,
    Values,
    parse_int,
    read_properties,
    read_text,
    system_properties,
)
from shoal.runtime.servers.zookeeper.wire.requests import REQUEST_SIZE_LIMIT

__all__ = ["ConfigurationError", "Member", "Security", "Settings", "make_settings", "read_settings"]

#: The default address to listen on.
EVERYWHERE: Final = "0.0.0.0"  # noqa: S104 - ZooKeeper's default

#: The subdirectory of `dataDir` that holds the server's state.
STATE: Final = "shoal"

_PROMETHEUS: Final = "PrometheusMetricsProvider"
_DIGEST_ALGORITHMS: Final = {
    "SHA1": "sha1",
    "SHA-1": "sha1",
    "SHA-256": "sha256",
    "SHA-512": "sha512",
    "SHA3-256": "sha3_256",
}
_AUTH_PROVIDERS: Final = frozenset(
    f"org.apache.zookeeper.server.auth.{name}AuthenticationProvider"
    for name in ("X509", "Digest", "IP", "Ensemble")
)


@frozen
class Member:
    """A server of the ensemble.

    Attributes:
        host: The server's host.
        gossip: The gossip port, which is the first port in the `server.N` line.
        store: The Raft port, which is the second port in the `server.N` line.
        votes: True for a participant, which is a Raft voter; False for an observer.
        client: The server's client address, if its `server.N` line has one.
    """

    host: str
    gossip: int
    store: int
    votes: bool = True
    client: Address | None = None

    def __str__(self) -> str:
        role = "participant" if self.votes else "observer"
        client = "" if self.client is None else f";{format_address(self.client)}"
        return f"{format_address((self.host, self.gossip))}:{self.store}:{role}{client}"


@frozen
class Security:
    """The settings for authentication and authorization.

    Attributes:
        skips_acls: Whether every client is treated as a super user.
        super_users: The identities of the super users. A super user bypasses ACL checks, except for
            writes while the replicated state has format version 1.
        digest_algorithm: The `hashlib` name of the hash algorithm for the "digest" authentication
            scheme; None if the scheme is disabled.
        required_schemes: A client must authenticate with at least one of these schemes. If the set
            is empty, authentication is optional.
        ensemble_names: The names that a client may send with the "ensemble" authentication scheme.
            If the set is empty, any name is accepted.
        audits: Whether write requests are recorded in the audit log.
    """

    skips_acls: bool = False
    super_users: frozenset[tuple[str, str]] = frozenset()
    digest_algorithm: str | None = "sha1"
    required_schemes: frozenset[str] = frozenset()
    ensemble_names: frozenset[str] = frozenset()
    audits: bool = False


@frozen(kw_only=True)
class Settings:
    """One server's settings.

    Times are in milliseconds. For `per_host`, `per_port` and `outstanding_max`, 0 means no limit.

    Attributes:
        directory, log_directory: `dataDir` and `dataLogDir`.
        may_bootstrap: Whether a server without data may bootstrap an ensemble.
        client: The address for unencrypted client connections; port 0 selects a free port, and -1
            disables the port.
        secure, client_tls: The address and the TLS settings for encrypted client connections. Both
            are None if the TLS port is disabled.
        tick_time, session_min, session_max: The length of a tick, and the minimum and maximum
            session timeout.
        per_host, per_port: The maximum number of connections from one client IP address, and the
            maximum number of connections to one client port.
        outstanding_max: The limit on the total number of queued requests. Above this limit, the
            server stops reading from each connection that has a queued request.
        packet: The maximum size of a request, in bytes.
        keepalive: Whether client connections use TCP keepalive.
        words: The allowed four-letter commands; "*" allows all commands.
        number: The server's ID, from the file `myid`. If a standalone server has no `myid`, the ID
            is the N in the configuration's only `server.N` line. If the configuration has no
            `server.N` line, the ID is 0 and `myid` is ignored.
        members: The servers of the ensemble, keyed by server ID (the N in `server.N`); empty for a
            standalone server.
        listens_everywhere: Whether to listen for peers on all addresses (`quorumListenOnAllIPs`).
        quorum_tls: The TLS settings between servers, or None.
        security: The settings for authentication and authorization.
        snapshot_count: The usual number of log entries between two snapshots (`snapCount`), or 0
            for the default. Snapshots can be more frequent if the log entries are large, and less
            frequent if the znode tree is large.
        allows_ttl: Whether TTL nodes can be created.
        container_interval, containers_per_minute: The interval between checks for empty containers
            and expired TTL nodes, and the maximum deletions per minute.
        enforces_quotas: Whether writes beyond a hard quota are rejected.
        metrics, admin: The addresses of the Prometheus endpoint and the admin server, or None.
        command_url: The URL path under which the admin server serves its commands.
        ignored: The ZooKeeper settings in the configuration that this server does not use.
        warnings: Messages to log at startup.
    """

    directory: Path
    log_directory: Path | None
    may_bootstrap: bool
    client: Address
    secure: Address | None
    client_tls: ClientTls | None
    tick_time: int
    session_min: int
    session_max: int
    per_host: int
    per_port: int
    outstanding_max: int
    packet: int
    keepalive: bool
    words: frozenset[str]
    number: int
    members: Mapping[int, Member]
    listens_everywhere: bool
    quorum_tls: QuorumTls | None
    security: Security = field(repr=False)
    snapshot_count: int
    allows_ttl: bool
    container_interval: int
    containers_per_minute: int
    enforces_quotas: bool
    metrics: Address | None
    admin: Address | None
    command_url: str
    ignored: tuple[str, ...]
    warnings: tuple[str, ...]

    @property
    def name(self) -> str:
        """The server's name in the ensemble."""
        return f"server.{self.number}"

    @property
    def state_directory(self) -> Path:
        """The directory with the server's log and snapshots."""
        return self.directory / STATE

    @property
    def ensemble(self) -> str:
        """The server list as stored in the znode `/zookeeper/config`; "" if standalone."""
        lines = [f"server.{number}={member}\n" for number, member in sorted(self.members.items())]
        return "".join(lines) + "version=0" if lines else ""


def read_settings(path: Path) -> Settings:
    """Read `zoo.cfg`, `myid`, and the system properties in `SERVER_JVMFLAGS` and `JVMFLAGS`.

    Raises:
        ConfigurationError: A file cannot be read, or a setting is invalid or not supported.
    """
    given = system_properties(os.environ) | read_properties(read_text(path))
    return make_settings(given, path.parent, strict=False)


def make_settings(
    given: Mapping[str, str], folder: Path = Path(), *, strict: bool = True
) -> Settings:
    """Build a server's settings from the keys and values of `zoo.cfg`.

    Args:
        given: The keys and values.
        folder: The directory of `zoo.cfg`.
        strict: Whether an unknown key is an error. ZooKeeper ignores unknown keys in a file.

    Raises:
        ConfigurationError: A setting is invalid or not supported, or a required file such as `myid`
            cannot be read.
    """
    values = Values(given, folder, strict=strict)
    directory = _data_directory(values)
    members = _members(values)
    is_standalone = values.flag("standaloneEnabled", default=True) and len(members) == 1
    number = _own_number(directory, members, is_standalone=is_standalone)
    host = values.text("clientPortAddress") or EVERYWHERE
    client = host, values.port("clientPort", -1)
    if client[1] < 0 and members and (listed := members[number].client):
        client = (host, listed[1]) if listed[0] == EVERYWHERE else listed
    secure = values.text("secureClientPortAddress") or host, values.port("secureClientPort", -1)
    if client[1] < 0 and secure[1] < 0:
        raise ConfigurationError("no client port is configured: set clientPort or secureClientPort")
    tick = values.number("tickTime", 2000, least=1)
    settings = Settings(
        directory=directory,
        log_directory=values.path("dataLogDir"),
        may_bootstrap=values.flag("db.autocreate", default=True)
        or (directory / "initialize").exists(),
        client=client,
        secure=secure if secure[1] >= 0 else None,
        client_tls=read_client_tls(values) if secure[1] >= 0 else None,
        tick_time=tick,
        session_min=values.number("minSessionTimeout", 2 * tick),
        session_max=values.number("maxSessionTimeout", 20 * tick),
        per_host=values.number("maxClientCnxns", 60, least=0),
        per_port=values.number("maxCnxns", 0),
        outstanding_max=values.number("globalOutstandingLimit", 0),
        packet=_packet_size(values),
        keepalive=values.flag("clientTcpKeepAlive"),
        words=frozenset({"srvr", *values.words("4lw.commands.whitelist")}),
        number=number,
        members={} if is_standalone else members,
        listens_everywhere=values.flag("quorumListenOnAllIPs"),
        quorum_tls=read_quorum_tls(values),
        security=_security(values),
        snapshot_count=values.number("snapCount", 0),
        allows_ttl=values.flag("extendedTypesEnabled", default=True),
        container_interval=values.number("znode.container.checkIntervalMs", 60_000, least=1),
        containers_per_minute=values.number("znode.container.maxPerMinute", 10_000, least=1),
        enforces_quotas=values.flag("enforceQuota"),
        metrics=_metrics(values),
        admin=_admin(values),
        command_url="/" + (values.text("admin.commandURL").strip("/") or "commands"),
        ignored=tuple(sorted(values.ignored)),
        warnings=tuple(values.warnings),
    )
    if settings.session_min > settings.session_max:
        raise ConfigurationError(
            f"minSessionTimeout ({settings.session_min} ms) must not be longer than "
            f"maxSessionTimeout ({settings.session_max} ms)"
        )
    if not 0 < settings.session_max < 2**31:
        raise ConfigurationError(
            f"maxSessionTimeout must be between 1 and {2**31 - 1} ms, not {settings.session_max}"
        )
    return settings


def _data_directory(values: Values) -> Path:
    """Return the absolute path of `dataDir`.

    A relative `dataDir` is resolved against the working directory. Shoal 0.1 resolved `dataDir`
    against the directory of `zoo.cfg` instead. That old location is still used in two cases:

    - The old location contains data.
    - The old location contains `myid`, and the new location does not exist.

    If both locations contain data, `ConfigurationError` is raised.
    """
    text = values.text("dataDir")
    if not text:
        raise ConfigurationError("dataDir is not set")
    directory, former = Path(text).absolute(), (values.folder / text).absolute()
    if directory.resolve() != former.resolve():
        has_state, had_state = (directory / STATE).exists(), (former / STATE).exists()
        if has_state and had_state:
            raise ConfigurationError(
                f"dataDir={text} is ambiguous: both {directory} and {former} contain data; "
                "use an absolute path"
            )
        has_only_myid = (former / "myid").exists() and not directory.exists()
        if had_state or has_only_myid:
            values.warnings.append(
                f"using {former} as dataDir because it contains data or a myid file, although a "
                "relative dataDir is normally resolved against the working directory; use an "
                "absolute path"
            )
            directory = former
    if not values.flag("datadir.autocreate", default=True) and not directory.is_dir():
        raise ConfigurationError(
            f"dataDir {directory} does not exist, and datadir.autocreate is false"
        )
    if values.text("dataLogDir") not in {"", text}:
        values.warnings.append(
            "dataLogDir is used only by `shoal zookeeper import`; the server writes its log to "
            f"{directory}"
        )
    return directory


def _packet_size(values: Values) -> int:
    size = values.number("jute.maxbuffer", PACKET_SIZE_MAX, least=1)
    if size > REQUEST_SIZE_LIMIT:
        values.warnings.append(f"jute.maxbuffer is reduced to its maximum, {REQUEST_SIZE_LIMIT}")
    return min(size, REQUEST_SIZE_LIMIT)


def _security(values: Values) -> Security:
    for key, provider in values.below("authProvider.").items():
        if provider and provider not in _AUTH_PROVIDERS:
            raise ConfigurationError(f"{key} is not supported: unknown provider {provider}")
    if values.text("ssl.authProvider") not in {"", "x509"}:
        raise ConfigurationError(
            f"ssl.authProvider must be x509, not {values.text('ssl.authProvider')!r}"
        )
    algorithm = values.text("DigestAuthenticationProvider.digestAlg").upper() or "SHA1"
    if algorithm not in _DIGEST_ALGORITHMS:
        names = ", ".join(_DIGEST_ALGORITHMS)
        raise ConfigurationError(f"DigestAuthenticationProvider.digestAlg must be one of {names}")
    schemes = frozenset(values.words("enforce.auth.schemes"))
    is_enforced = values.flag("enforce.auth.enabled")
    if is_enforced and not (schemes and schemes <= {"digest", "x509", "ip"}):
        raise ConfigurationError(
            "enforce.auth.schemes must list one or more of digest, x509 and ip"
        )
    skip = values.text("skipACL").lower()
    if skip not in {"", "yes", "no", "true", "false"}:
        raise ConfigurationError(f"skipACL must be yes or no, not {skip!r}")
    if skip == "yes":
        values.warnings.append("skipACL=yes: every client can read and change every node")
    elif skip == "true":
        values.warnings.append(
            "skipACL=true has no effect: as in ZooKeeper, only skipACL=yes disables ACL checks"
        )
    super_users = {
        "digest": values.text("DigestAuthenticationProvider.superDigest"),
        "x509": values.text("X509AuthenticationProvider.superUser"),
    }
    has_digest = values.flag("DigestAuthenticationProvider.enabled", default=True)
    return Security(
        skips_acls=skip == "yes",
        super_users=frozenset(identity for identity in super_users.items() if identity[1]),
        digest_algorithm=_DIGEST_ALGORITHMS[algorithm] if has_digest else None,
        required_schemes=schemes if is_enforced else frozenset(),
        ensemble_names=frozenset(values.words("ensembleAuthName")),
        audits=values.flag("audit.enable"),
    )


def _metrics(values: Values) -> Address | None:
    provider = values.text("metricsProvider.className").rpartition(".")[2]
    if provider not in {"", "DefaultMetricsProvider", "NullMetricsProvider", _PROMETHEUS}:
        raise ConfigurationError(f"metricsProvider.className: unsupported class {provider}")
    if provider != _PROMETHEUS:
        return None
    host = values.text("metricsProvider.httpHost") or EVERYWHERE
    return host, values.port("metricsProvider.httpPort", 7000)


def _admin(values: Values) -> Address | None:
    if not values.flag("admin.enableServer", default=bool(values.text("admin.serverPort"))):
        return None
    return values.text("admin.serverAddress") or EVERYWHERE, values.port("admin.serverPort", 8080)


# --- the ensemble


def _members(values: Values) -> dict[int, Member]:
    if (path := values.path("dynamicConfigFile")) is not None:
        if values.below("server."):
            raise ConfigurationError(
                "dynamicConfigFile is set, so the server.N lines must be in that file, not in "
                "zoo.cfg"
            )
        dynamic = read_properties(read_text(path))
        dynamic.pop("version", None)
        for key in dynamic:
            if not key.startswith(("server.", "group.", "weight.")):
                raise ConfigurationError(f"dynamicConfigFile {path} must not contain {key}")
        values.add(dynamic)
    members = {
        parse_int(key, key.removeprefix("server.")): _member(key, text)
        for key, text in values.below("server.").items()
    }
    if members and not any(member.votes for member in members.values()):
        raise ConfigurationError("at least one server.N line must be a participant")
    return members


def _member(key: str, text: str) -> Member:
    """Parse `HOST:PORT:PORT[:ROLE][;[HOST:]CLIENTPORT]`; IPv6 addresses are in brackets."""
    addresses, _, clients = text.replace(" ", "").partition(";")
    pattern = r"(\[[^]]+\]|[^:]+):(\d+):(\d+)(?::(participant|observer))?"
    match = re.fullmatch(pattern, addresses.partition("|")[0], re.IGNORECASE)
    if match is None:
        raise ConfigurationError(f"{key} must be HOST:PORT:PORT, not {text!r}")
    client = re.fullmatch(r"(?:(\[[^]]+\]|[^:]+):)?(\d+)", clients)
    if clients and client is None:
        raise ConfigurationError(f"{key}: invalid client address {clients!r}")
    ports = [int(each) for each in (match[2], match[3], client[2] if client else 0)]
    if max(ports) > PORT_MAX:
        raise ConfigurationError(f"{key}: a port must be {PORT_MAX} or less, not {max(ports)}")
    served = ((client[1] or EVERYWHERE).strip("[]"), ports[2]) if client else None
    votes = not any(each.lower().endswith(":observer") for each in addresses.split("|"))
    return Member(match[1].strip("[]"), ports[0], ports[1], votes, served)


def _own_number(directory: Path, members: Mapping[int, Member], *, is_standalone: bool) -> int:
    path = directory / "myid"
    if not members or (is_standalone and not path.exists()):
        return min(members, default=0)
    try:
        number = int(read_text_file(path).strip())
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"{path} must contain this server's ID: {error}") from error
    if number not in members:
        raise ConfigurationError(
            f"myid is {number}, but the configuration has no server.{number} line"
        )
    return number
