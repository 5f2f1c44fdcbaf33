"""A server's validated settings, from which a `Server` is built."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from attrs import frozen

from shoal.base.net.addresses import format_address
from shoal.base.parsing.durations import SECOND, parse_duration
from shoal.runtime.member.options import Profile
from shoal.runtime.servers.etcd.configuration.auth_token import JwtOptions, read_auth_token
from shoal.runtime.servers.etcd.configuration.flags import (
    ConfigurationError,
    Given,
    effective,
    is_on,
)
from shoal.runtime.servers.etcd.configuration.retention import Retention, read_retention
from shoal.runtime.servers.etcd.configuration.table import SETTINGS

#: The address that is bound for the host name `localhost`.
_LOCALHOST: Final = "127.0.0.1"

#: The largest `--max-request-bytes`: a request must fit into a frame between servers.
REQUEST_BYTES_MAX: Final = 60 << 20

#: The valid values of `--bcrypt-cost`.
BCRYPT_COSTS: Final = range(4, 32)

#: The flags of the listeners that share TLS settings, by the prefix of those settings.
_LISTENERS: Final = {
    "": ("listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"),
    "peer-": ("listen-peer-urls",),
}

_LOG_LEVELS: Final = {"WARN": "WARNING", "DPANIC": "ERROR", "PANIC": "ERROR", "FATAL": "ERROR"}


@frozen
class Url:
    """A URL to listen at or to advertise.

    Attributes:
        text: The URL as configured.
        host: The host.
        port: The port.
        is_encrypted: Whether the URL's scheme is `https` or `unixs`.
        path: The file path if the URL names a Unix socket, and "" otherwise. For a Unix socket,
            `host` is "" and `port` is 0.
    """

    text: str
    host: str
    port: int
    is_encrypted: bool
    path: str = ""

    @property
    def address(self) -> tuple[str, int]:
        """The URL's host and port."""
        return self.host, self.port


@frozen
class Keepalive:
    """The `--grpc-keepalive-...` settings, in seconds.

    The server sends no pings if `interval` or `timeout` is 0. If `min_time` is 0, clients may ping
    at any rate.

    Attributes:
        min_time: The minimum time that a client must wait between two pings to the server.
        interval: The idle time after which the server pings a client.
        timeout: The time that the server waits for a response to its ping before closing the
            connection.
    """

    min_time: float
    interval: float
    timeout: float


@frozen(kw_only=True)
class Settings:
    """The settings of one server. Most attributes are named after etcd's flags.

    Attributes:
        initial_cluster: The peer URLs of each initial cluster member, by member name.
        peer_tls: The CA, certificate and key files for connections between servers; None
            for unencrypted connections.
        is_new: True if the initial members bootstrap a new cluster; False if this server joins an
            existing cluster.
        cluster_token: The value of `--initial-cluster-token`; "" if it is not given.
        jwt: The options of `--auth-token jwt`; None for simple tokens.
        corrupt_check_time: Seconds between two corruption checks, which compare checksums of the
            servers' key-value data; 0 disables the checks.
        cors: The origins from which browsers may send cross-origin (CORS) requests. An empty set
            allows all origins.
        host_whitelist: The allowed `Host` headers of HTTP/1 requests without TLS. An empty set
            allows all hosts.
        warnings: Messages about settings that are ignored or only partly applied.
        profile: The probe intervals and timeouts of the gossip protocol between servers.
    """

    name: str
    data_dir: Path
    listen_peer_urls: tuple[Url, ...]
    listen_client_urls: tuple[Url, ...]
    listen_client_http_urls: tuple[Url, ...]
    listen_metrics_urls: tuple[Url, ...]
    initial_advertise_peer_urls: tuple[Url, ...]
    advertise_client_urls: tuple[Url, ...]
    initial_cluster: Mapping[str, tuple[Url, ...]]
    is_new: bool
    cluster_token: str
    heartbeat_interval: int
    election_timeout: int
    snapshot_count: int
    quota_backend_bytes: int
    retention: Retention
    cert_file: str
    key_file: str
    trusted_ca_file: str
    client_cert_auth: bool
    cipher_suites: tuple[str, ...]
    tls_min_version: str
    tls_max_version: str
    client_crl_file: str
    peer_tls: tuple[str, str, str] | None
    max_txn_ops: int
    max_request_bytes: int
    max_concurrent_streams: int
    keepalive: Keepalive
    enable_grpc_gateway: bool
    cors: frozenset[str]
    host_whitelist: frozenset[str]
    strict_reconfig_check: bool
    corrupt_check_time: float
    warnings: tuple[str, ...]
    auth_token_ttl: float
    jwt: JwtOptions | None
    bcrypt_cost: int
    learners_max: int
    progress_interval: float
    log_level: str
    profile: Profile = "lan"

    @property
    def peer_address(self) -> str:
        """The address at which the server listens for peers, as `host:port`."""
        return format_address(self.listen_peer_urls[0].address)

    @property
    def peers(self) -> list[str]:
        """The peer addresses, as `host:port`, of all initial members except this server."""
        others = [urls for name, urls in self.initial_cluster.items() if name != self.name]
        return [format_address(url.address) for urls in others for url in urls]

    @property
    def founders(self) -> int:
        """The number of servers that bootstrap the cluster; 0 if the cluster already exists."""
        return len(self.initial_cluster) if self.is_new else 0


def make_settings(given: Mapping[str, str], *, profile: Profile = "lan") -> Settings:
    """Return the settings of a server.

    Args:
        given: The values of etcd's flags as strings, by flag name. Omitted flags have their default
            values.
        profile: The gossip timing profile, which sets probe intervals and timeouts.

    Raises:
        ConfigurationError: A setting is invalid, or settings contradict each other.
    """
    given = given if isinstance(given, Given) else Given(given)
    applied, ignored = effective(given)
    texts = {name: setting.default for name, setting in SETTINGS.items()} | applied
    ignored |= _check_tls(texts, given)
    request_bytes = _number(texts, "max-request-bytes", 0)
    jwt = read_auth_token(texts["auth-token"])
    cost = _number(texts, "bcrypt-cost", 0)
    if cost not in BCRYPT_COSTS:
        ignored[given.spelling("bcrypt-cost")] = (
            f"{cost} is not between 4 and 31, so the default is used"
        )
    retention = read_retention(texts["auto-compaction-mode"], texts["auto-compaction-retention"])
    if retention.revisions < 0:
        ignored[given.spelling("auto-compaction-retention")] = (
            f"{retention.revisions} is negative, so automatic compaction is disabled"
        )
        retention = Retention()
    name = texts["name"]
    advertised = read_urls("initial-advertise-peer-urls", texts["initial-advertise-peer-urls"])
    cluster = read_cluster(texts["initial-cluster"]) or {name: advertised}
    listening = read_urls("listen-peer-urls", texts["listen-peer-urls"])
    _check_membership(texts, given, cluster, listening)
    settings = Settings(
        name=name,
        data_dir=Path(texts["data-dir"] or f"{name}.etcd"),
        listen_peer_urls=listening,
        listen_client_urls=read_urls("listen-client-urls", texts["listen-client-urls"]),
        listen_client_http_urls=read_urls(
            "listen-client-http-urls", texts["listen-client-http-urls"], 0
        ),
        listen_metrics_urls=read_urls("listen-metrics-urls", texts["listen-metrics-urls"], 0),
        initial_advertise_peer_urls=advertised,
        advertise_client_urls=read_urls("advertise-client-urls", texts["advertise-client-urls"]),
        initial_cluster=cluster,
        is_new=texts["initial-cluster-state"] == "new",
        cluster_token=texts["initial-cluster-token"],
        heartbeat_interval=_number(texts, "heartbeat-interval", 1),
        election_timeout=_number(texts, "election-timeout", 1),
        snapshot_count=_number_or_default(texts, "snapshot-count"),
        quota_backend_bytes=_number(texts, "quota-backend-bytes", -(1 << 63)),
        retention=retention,
        cert_file=texts["cert-file"],
        key_file=texts["key-file"],
        trusted_ca_file=texts["trusted-ca-file"],
        client_cert_auth=_switch(texts, "client-cert-auth"),
        client_crl_file=texts["client-crl-file"],
        cipher_suites=tuple(texts["cipher-suites"].replace(",", " ").split()),
        tls_min_version=texts["tls-min-version"],
        tls_max_version=texts["tls-max-version"],
        peer_tls=_peer_tls(texts, listening),
        max_txn_ops=_number(texts, "max-txn-ops", 0),
        max_request_bytes=min(request_bytes, REQUEST_BYTES_MAX),
        max_concurrent_streams=min(_number(texts, "max-concurrent-streams", 0) or 1 << 30, 1 << 30),
        keepalive=Keepalive(
            *(
                _seconds(texts, f"grpc-keepalive-{part}")
                for part in ("min-time", "interval", "timeout")
            )
        ),
        enable_grpc_gateway=_switch(texts, "enable-grpc-gateway"),
        cors=_allowed(texts["cors"]),
        host_whitelist=_allowed(texts["host-whitelist"]),
        strict_reconfig_check=_switch(texts, "strict-reconfig-check"),
        corrupt_check_time=_corrupt_check_time(texts),
        warnings=tuple(_warnings(ignored, request_bytes, jwt)),
        auth_token_ttl=_number_or_default(texts, "auth-token-ttl"),
        jwt=jwt,
        bcrypt_cost=cost if cost in BCRYPT_COSTS else int(SETTINGS["bcrypt-cost"].default),
        learners_max=_number(texts, "max-learners", 0),
        progress_interval=_seconds(texts, "watch-progress-notify-interval") or 600,
        log_level=_log_level(texts["log-level"]),
        profile=profile,
    )
    _check_together(settings)
    return settings


def _check_membership(
    texts: Mapping[str, str],
    given: Given,
    cluster: Mapping[str, object],
    listening: Sequence[Url],
) -> None:
    """Validate the cluster membership settings."""
    name, state = texts["name"], texts["initial-cluster-state"]
    if name not in cluster:
        raise ConfigurationError(f"--initial-cluster has no entry for --name {name!r}")
    if state not in ("new", "existing"):
        raise ConfigurationError(f"--initial-cluster-state must be new or existing, not {state!r}")
    # etcd requires this of flags and variables only.
    if (
        "advertise-client-urls" not in given
        and "listen-client-urls" in given
        and not given.is_from_file
    ):
        raise ConfigurationError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        )
    if len(listening) > 1:
        raise ConfigurationError(
            "--listen-peer-urls takes only one URL; use 0.0.0.0 to listen on all addresses"
        )


def _check_tls(texts: Mapping[str, str], given: Given) -> dict[str, str]:
    """Refuse the TLS settings that Shoal cannot honour, and return the unused ones."""
    unused: dict[str, str] = {}
    for prefix, flags in _LISTENERS.items():
        if not any(url.is_encrypted for flag in flags for url in read_urls(flag, texts[flag], 0)):
            names = (prefix + name for name in ("cert-file", "trusted-ca-file"))
            reason = f"--{flags[0]} has no https URL"
            unused |= {given.spelling(name): reason for name in names if texts[name]}
            continue
        has_files = texts[f"{prefix}cert-file"] and texts[f"{prefix}key-file"]
        for name in ("listen-curve-preferences", *(() if has_files else (f"{prefix}auto-tls",))):
            if is_on(given.get(name, "")):
                note = SETTINGS[name].note
                raise ConfigurationError(f"{given.spelling(name)} is not supported: {note}")
    return unused


def _warnings(
    ignored: Mapping[str, str], request_bytes: int, jwt: JwtOptions | None
) -> Iterator[str]:
    """Yield warnings about settings that are ignored or only partly applied."""
    for name, reason in ignored.items():
        yield f"{name} has no effect: {reason}"
    if request_bytes > REQUEST_BYTES_MAX:
        yield f"--max-request-bytes is reduced to its maximum of {REQUEST_BYTES_MAX}"
    for name in () if jwt is None else jwt.unknown:
        yield f"--auth-token: the unknown option {name!r} has no effect"


def _allowed(text: str) -> frozenset[str]:
    """Parse a comma-separated allowlist; an empty result allows everything, as `*` does."""
    entries = frozenset(text.lower().replace(",", " ").split())
    return frozenset() if "*" in entries else entries


def _corrupt_check_time(texts: Mapping[str, str]) -> float:
    intervals = [_seconds(texts, "corrupt-check-time")]
    if _switch(texts, "compact-hash-check-enabled"):
        intervals.append(_seconds(texts, "compact-hash-check-time") or 60)
    return min(filter(None, intervals), default=0)


def _log_level(text: str) -> str:
    level = _LOG_LEVELS.get(text.upper(), text.upper())
    if level not in ("DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"):
        raise ConfigurationError(f"--log-level must be debug, info, warn or error, not {text!r}")
    return level


def _peer_tls(texts: Mapping[str, str], urls: Sequence[Url]) -> tuple[str, str, str] | None:
    names = "peer-trusted-ca-file", "peer-cert-file", "peer-key-file"
    authority, certificate, key = (texts[name] for name in names)
    if not any(url.is_encrypted for url in urls):
        return None
    if not (authority and certificate and key):
        wanted = ", ".join(f"--{name}" for name in names)
        raise ConfigurationError(f"an https URL in --listen-peer-urls needs {wanted}")
    return authority, certificate, key


def _check_together(settings: Settings) -> None:
    heartbeat, election = settings.heartbeat_interval, settings.election_timeout
    if 5 * heartbeat > election:
        raise ConfigurationError(
            f"--election-timeout[{election}ms] should be at least as 5 times as "
            f"--heartbeat-interval[{heartbeat}ms]"
        )
    for flag, urls in (
        ("listen-client-urls", settings.listen_client_urls),
        ("listen-client-http-urls", settings.listen_client_http_urls),
        ("listen-metrics-urls", settings.listen_metrics_urls),
    ):
        if any(url.is_encrypted for url in urls) and not (settings.cert_file and settings.key_file):
            raise ConfigurationError(f"an https URL in --{flag} needs --cert-file and --key-file")
    if settings.client_cert_auth and not settings.trusted_ca_file:
        raise ConfigurationError("--client-cert-auth needs --trusted-ca-file")


def read_urls(flag: str, text: str, least: int = 1) -> tuple[Url, ...]:
    """Parse a flag's comma-separated URLs.

    Raises:
        ConfigurationError: A URL is malformed, or there are fewer than `least` URLs.

    >>> read_urls("listen-client-urls", "https://10.0.0.5:2379")[0].address
    ('10.0.0.5', 2379)
    """
    urls = tuple(_url(flag, each.strip()) for each in text.split(",") if each.strip())
    if len(urls) < least:
        raise ConfigurationError(f"--{flag} needs a URL")
    return urls


def _url(flag: str, text: str) -> Url:
    scheme, _, path = text.partition(":")
    if scheme in ("unix", "unixs") and path.strip("/") and ("client" in flag or "metrics" in flag):
        return Url(text, "", 0, scheme == "unixs", path.removeprefix("//"))
    try:
        parts = urlsplit(text)
        host, port = parts.hostname, parts.port
    except ValueError:
        host = port = None
    if host is None or port is None or parts.scheme not in ("http", "https") or parts.path:
        raise ConfigurationError(
            f"--{flag}: {text!r} must be a URL with a port, such as http://10.0.0.5:2379"
        )
    return Url(text, _LOCALHOST if host == "localhost" else host, port, parts.scheme == "https")


def read_cluster(text: str) -> dict[str, tuple[Url, ...]]:
    """Parse the value of `--initial-cluster`; return each member's peer URLs by member name.

    >>> list(read_cluster("a=http://10.0.0.1:2380,b=http://10.0.0.2:2380"))
    ['a', 'b']
    """
    cluster: dict[str, tuple[Url, ...]] = {}
    for part in filter(None, map(str.strip, text.split(","))):
        name, _, url = part.partition("=")
        if not name or not url:
            raise ConfigurationError(f"--initial-cluster: {part!r} must be name=URL")
        cluster[name] = (*cluster.get(name, ()), _url("initial-cluster", url))
    return cluster


def _seconds(texts: Mapping[str, str], flag: str) -> float:
    """Parse the value of `flag` as a duration, such as `10m`; return the result in seconds."""
    try:
        seconds = parse_duration(texts[flag]) / SECOND
    except ValueError:
        raise ConfigurationError(
            f"--{flag} must be a duration such as 10m, not {texts[flag]!r}"
        ) from None
    if seconds < 0:
        raise ConfigurationError(f"--{flag} must not be negative: {texts[flag]}")
    return seconds


def _number(texts: Mapping[str, str], flag: str, least: int) -> int:
    try:
        number = int(texts[flag])
    except ValueError:
        raise ConfigurationError(f"--{flag} must be an integer, not {texts[flag]!r}") from None
    if number < least:
        raise ConfigurationError(f"--{flag} must be {least} or more, not {number}")
    return number


def _number_or_default(texts: Mapping[str, str], flag: str) -> int:
    """Return the integer value of `flag`, or the flag's default if the value is 0."""
    return _number(texts, flag, 0) or int(SETTINGS[flag].default)


def _switch(texts: Mapping[str, str], flag: str) -> bool:
    text = texts[flag].lower()
    if text in ("1", "t", "true"):
        return True
    if text in ("0", "f", "false"):
        return False
    raise ConfigurationError(f"--{flag} must be true or false, not {texts[flag]!r}")
