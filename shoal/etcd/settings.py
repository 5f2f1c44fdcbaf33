"""A server's settings, checked: what `Server` is made of."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from attrs import frozen

from shoal.etcd.configuration.flags import DEFAULTS, LEARNERS, PROGRESS, ConfigurationError
from shoal.etcd.configuration.retention import Retention, read_retention
from shoal.member.options import Profile
from shoal.net.addresses import format_address
from shoal.parsing.durations import SECOND, parse_duration

#: Names that no socket can listen on by themselves.
_LOCALHOST: Final = "127.0.0.1"


@frozen
class Url:
    """Where to listen, or to be reached.

    Attributes:
        text: As it was given.
        host: The host.
        port: The port.
        is_encrypted: Whether it begins with `https`.
    """

    text: str
    host: str
    port: int
    is_encrypted: bool

    @property
    def address(self) -> tuple[str, int]:
        """Host and port."""
        return self.host, self.port


@frozen(kw_only=True)
class Settings:
    """The settings of one server, by the names of etcd's flags.

    Attributes:
        initial_cluster: The URL of each founder for other servers, by its name.
        peer_tls: The files of the authority, the certificate and the key for connections between
            servers; None for plain ones.
        is_new: Whether the servers found a cluster, or this one joins one.
        profile: The pace of gossip.
    """

    name: str
    data_dir: Path
    listen_peer_urls: tuple[Url, ...]
    listen_client_urls: tuple[Url, ...]
    listen_metrics_urls: tuple[Url, ...]
    initial_advertise_peer_urls: tuple[Url, ...]
    advertise_client_urls: tuple[Url, ...]
    initial_cluster: Mapping[str, tuple[Url, ...]]
    is_new: bool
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
    auth_token_ttl: int
    bcrypt_cost: int
    learners_max: int
    progress_interval: float
    log_level: str
    profile: Profile = "lan"

    @property
    def peer_address(self) -> str:
        """Where the server listens for others, as `host:port`."""
        return format_address(self.listen_peer_urls[0].address)

    @property
    def peers(self) -> list[str]:
        """Where the other founders are reached."""
        others = [urls for name, urls in self.initial_cluster.items() if name != self.name]
        return [format_address(url.address) for urls in others for url in urls]

    @property
    def founders(self) -> int:
        """How many servers found the cluster; 0 for a server that joins one."""
        return len(self.initial_cluster) if self.is_new else 0


def make_settings(given: Mapping[str, str], *, profile: Profile = "lan") -> Settings:
    """Return the settings of a server.

    Args:
        given: Texts by the names of flags; the others have their defaults.
        profile: The pace of gossip.

    Raises:
        ConfigurationError: One is wrong, or they contradict each other.
    """
    texts = {**DEFAULTS, **given}
    name = texts["name"]
    advertised = read_urls("initial-advertise-peer-urls", texts["initial-advertise-peer-urls"])
    cluster = read_cluster(texts["initial-cluster"]) or {name: advertised}
    if name not in cluster:
        raise ConfigurationError(f"--initial-cluster has no server with our --name {name!r}")
    state = texts["initial-cluster-state"]
    if state not in ("new", "existing"):
        raise ConfigurationError(f"--initial-cluster-state is new or existing, not {state!r}")
    if "advertise-client-urls" not in given and "listen-client-urls" in given:
        raise ConfigurationError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        )
    listening = read_urls("listen-peer-urls", texts["listen-peer-urls"])
    if len(listening) > 1:
        raise ConfigurationError("--listen-peer-urls has one URL here: 0.0.0.0 is all addresses")
    settings = Settings(
        name=name,
        data_dir=Path(texts["data-dir"] or f"{name}.etcd"),
        listen_peer_urls=listening,
        listen_client_urls=read_urls("listen-client-urls", texts["listen-client-urls"]),
        listen_metrics_urls=read_urls("listen-metrics-urls", texts["listen-metrics-urls"], 0),
        initial_advertise_peer_urls=advertised,
        advertise_client_urls=read_urls("advertise-client-urls", texts["advertise-client-urls"]),
        initial_cluster=cluster,
        is_new=state == "new",
        heartbeat_interval=_number(texts, "heartbeat-interval", 1),
        election_timeout=_number(texts, "election-timeout", 1),
        snapshot_count=_number(texts, "snapshot-count", 1),
        quota_backend_bytes=_number(texts, "quota-backend-bytes", -1),
        retention=read_retention(texts["auto-compaction-mode"], texts["auto-compaction-retention"]),
        cert_file=texts["cert-file"],
        key_file=texts["key-file"],
        trusted_ca_file=texts["trusted-ca-file"],
        client_cert_auth=_switch(texts, "client-cert-auth"),
        client_crl_file=texts["client-crl-file"],
        cipher_suites=tuple(texts["cipher-suites"].replace(",", " ").split()),
        tls_min_version=texts["tls-min-version"],
        tls_max_version=texts["tls-max-version"],
        peer_tls=_peer_tls(texts, listening),
        auth_token_ttl=_number(texts, "auth-token-ttl", 1),
        bcrypt_cost=min(_number(texts, "bcrypt-cost", 4), 31),
        learners_max=_number(texts, LEARNERS, 1),
        progress_interval=read_seconds(texts, PROGRESS),
        log_level=texts["log-level"],
        profile=profile,
    )
    _check_together(settings)
    return settings


def _peer_tls(texts: Mapping[str, str], urls: Sequence[Url]) -> tuple[str, str, str] | None:
    names = "peer-trusted-ca-file", "peer-cert-file", "peer-key-file"
    authority, certificate, key = (texts[name] for name in names)
    if not any(url.is_encrypted for url in urls):
        return None
    if not (authority and certificate and key):
        wanted = ", ".join(f"--{name}" for name in names)
        raise ConfigurationError(f"https in --listen-peer-urls needs {wanted}")
    return authority, certificate, key


def _check_together(settings: Settings) -> None:
    heartbeat, election = settings.heartbeat_interval, settings.election_timeout
    if 5 * heartbeat > election:
        raise ConfigurationError(
            f"--election-timeout[{election}ms] should be at least as 5 times as "
            f"--heartbeat-interval[{heartbeat}ms]"
        )
    encrypted = any(url.is_encrypted for url in settings.listen_client_urls)
    if encrypted and not (settings.cert_file and settings.key_file):
        raise ConfigurationError("https in --listen-client-urls needs --cert-file and --key-file")
    if settings.client_cert_auth and not settings.trusted_ca_file:
        raise ConfigurationError("--client-cert-auth needs --trusted-ca-file")


def read_urls(flag: str, text: str, least: int = 1) -> tuple[Url, ...]:
    """Return the URLs of a flag, which commas separate.

    Raises:
        ConfigurationError: One is malformed, or there are too few.

    >>> read_urls("listen-client-urls", "https://10.0.0.5:2379")[0].address
    ('10.0.0.5', 2379)
    """
    urls = tuple(_url(flag, each.strip()) for each in text.split(",") if each.strip())
    if len(urls) < least:
        raise ConfigurationError(f"--{flag} needs a URL")
    return urls


def _url(flag: str, text: str) -> Url:
    try:
        parts = urlsplit(text)
        host, port = parts.hostname, parts.port
    except ValueError:
        host = port = None
    if parts.scheme not in ("http", "https") or host is None or port is None or parts.path:
        raise ConfigurationError(
            f"--{flag}: {text!r} must be a URL with a port, such as http://10.0.0.5:2379"
        )
    return Url(text, _LOCALHOST if host == "localhost" else host, port, parts.scheme == "https")


def read_cluster(text: str) -> dict[str, tuple[Url, ...]]:
    """Return the URLs of each founder by its name.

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


def read_seconds(texts: Mapping[str, str], flag: str) -> float:
    """Return the seconds of a duration such as `10m`."""
    try:
        seconds = parse_duration(texts[flag]) / SECOND
    except ValueError:
        raise ConfigurationError(f"--{flag} must be a duration, not {texts[flag]!r}") from None
    if seconds <= 0:
        raise ConfigurationError(f"--{flag} must be above 0, not {texts[flag]}")
    return seconds


def _number(texts: Mapping[str, str], flag: str, least: int) -> int:
    try:
        number = int(texts[flag])
    except ValueError:
        raise ConfigurationError(f"--{flag} must be a number, not {texts[flag]!r}") from None
    if number < least:
        raise ConfigurationError(f"--{flag} must be {least} or more, not {number}")
    return number


def _switch(texts: Mapping[str, str], flag: str) -> bool:
    text = texts[flag].lower()
    if text in ("1", "t", "true"):
        return True
    if text in ("0", "f", "false"):
        return False
    raise ConfigurationError(f"--{flag} must be true or false, not {texts[flag]!r}")
