"""etcd's settings by their names, as flags (`--data-dir`), variables (`ETCD_DATA_DIR`) or a file.

A value counts in this order: that of the file, if one is named, and then nothing else; that of the
flag; that of the variable; the default.

Source: etcd's documentation "Configuration options" and server/etcdmain/help.go of 3.5.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import yaml

from shoal.parsing.text import read_text_file


def _names(text: str) -> frozenset[str]:
    return frozenset(text.split())


#: How often a quiet watch reports its progress, if its client asked for that.
PROGRESS: Final = "experimental-watch-progress-notify-interval"

#: How many servers may be without a vote.
LEARNERS: Final = "experimental-max-learners"

#: What `Settings` is made of, with etcd's defaults.
DEFAULTS: Final[Mapping[str, str]] = {
    "name": "default",
    "data-dir": "",
    "listen-peer-urls": "http://localhost:2380",
    "listen-client-urls": "http://localhost:2379",
    "listen-metrics-urls": "",
    "initial-advertise-peer-urls": "http://localhost:2380",
    "advertise-client-urls": "http://localhost:2379",
    "initial-cluster": "",
    "initial-cluster-state": "new",
    "heartbeat-interval": "100",
    "election-timeout": "1000",
    "snapshot-count": "100000",
    "quota-backend-bytes": "0",
    "auto-compaction-mode": "periodic",
    "auto-compaction-retention": "0",
    "cert-file": "",
    "key-file": "",
    "trusted-ca-file": "",
    "client-cert-auth": "false",
    "peer-cert-file": "",
    "peer-key-file": "",
    "peer-trusted-ca-file": "",
    "client-crl-file": "",
    "cipher-suites": "",
    "tls-min-version": "TLS1.2",
    "tls-max-version": "",
    "auth-token-ttl": "300",
    "bcrypt-cost": "10",
    LEARNERS: "1",
    PROGRESS: "10m",
    "log-level": "info",
}

#: Those that stand alone on a command line, as `--client-cert-auth`.
SWITCHES: Final = _names(
    """
    client-cert-auth auto-tls peer-auto-tls peer-client-cert-auth pre-vote strict-reconfig-check
    initial-election-tick-advance socket-reuse-port socket-reuse-address enable-v2 enable-pprof
    enable-grpc-gateway enable-log-rotation force-new-cluster unsafe-no-fsync debug memory-mlock
    enable-distributed-tracing peer-skip-client-san-verification experimental-memory-mlock
    experimental-initial-corrupt-check experimental-compact-hash-check-enabled
    experimental-enable-distributed-tracing experimental-enable-lease-checkpoint
    experimental-enable-lease-checkpoint-persist experimental-peer-skip-client-san-verification
    experimental-txn-mode-write-with-shared-buffer experimental-stop-grpc-service-on-defrag
    """
)

#: Those that etcd 3.6 has under other names.
ALIASES: Final = {"max-learners": LEARNERS, "watch-progress-notify-interval": PROGRESS}

#: Those that are accepted and change nothing here: what they set is not there, or sets itself.
IGNORED: Final = _names(
    """
    initial-cluster-token wal-dir max-snapshots max-wals backend-bbolt-freelist-type
    backend-batch-interval
    backend-batch-limit max-txn-ops max-request-bytes max-concurrent-streams
    grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout socket-reuse-port
    socket-reuse-address initial-election-tick-advance strict-reconfig-check pre-vote enable-v2
    v2-deprecation enable-grpc-gateway enable-pprof metrics logger log-outputs log-format
    enable-log-rotation log-rotation-config-json cors host-whitelist
    auth-token self-signed-cert-validity discovery-fallback
    discovery-proxy unsafe-no-fsync debug log-package-levels peer-client-cert-auth
    client-cert-file client-key-file raft-read-timeout raft-write-timeout proxy-failure-wait
    proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout
    feature-gates snapshot-catchup-entries corrupt-check-time compact-hash-check-time
    compaction-batch-limit compaction-sleep-interval downgrade-check-time warning-apply-duration
    warning-unary-request-duration bootstrap-defrag-threshold-megabytes memory-mlock
    enable-distributed-tracing distributed-tracing-address distributed-tracing-service-name
    distributed-tracing-instance-id distributed-tracing-sampling-rate
    peer-skip-client-san-verification
    """
)

#: Those that would change what the server is; it must not start without them.
REFUSED: Final = _names(
    """
    discovery discovery-srv discovery-srv-name force-new-cluster auto-tls
    client-cert-allowed-hostname proxy gateway peer-auto-tls peer-crl-file peer-cert-allowed-cn
    peer-cert-allowed-hostname peer-client-cert-file peer-client-key-file listen-client-http-urls
    """
)

#: What to do without one of them.
_INSTEAD: Final = {
    "force-new-cluster": ": `shoal store recover` does it, with the data directory of one server"
}

#: Variables of the kind `ETCD_...` that aren't etcd's: Kubernetes sets those for a service `etcd`.
_OTHERS: Final = re.compile(r"ETCD_(PORT|SERVICE_(HOST|PORT))(_.*)?|ETCD_UNSUPPORTED_ARCH")


class ConfigurationError(ValueError):
    """A setting is wrong; the message names it."""


def read_settings(
    arguments: Sequence[str], environment: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """Return the settings that are given, by their names, and the names of those without effect.

    Raises:
        ConfigurationError: A flag, a variable or the file is wrong.
    """
    flags = _flags(arguments)
    path = flags.pop("config-file", environment.get("ETCD_CONFIG_FILE", ""))
    if path:
        given = _file(path)
    else:
        given = {name: environment.get(_variable(name), "") for name in _known()}
        given = {name: text for name, text in given.items() if text} | flags  # empty is not set
    given = {ALIASES.get(name, name): text for name, text in given.items()}
    for name in given:
        if name not in _known() and not name.startswith("experimental-"):
            raise ConfigurationError(f"flag provided but not defined: -{name}")
        if name in REFUSED and given[name] not in ("", "false", "off"):
            instead = _INSTEAD.get(name, "")
            raise ConfigurationError(f"--{name} is not supported here{instead}")
    without = [name for name in given if name not in DEFAULTS and name not in REFUSED]
    return {name: given[name] for name in given if name in DEFAULTS}, without


def unknown_variables(environment: Mapping[str, str]) -> str:
    """Return the names of variables that look like settings, and are none."""
    known = {_variable(name) for name in (*_known(), "config-file")}
    found = [
        name
        for name in sorted(environment)
        if name.startswith("ETCD_")
        and not name.startswith("ETCD_EXPERIMENTAL_")
        and name not in known
        and not _OTHERS.fullmatch(name)
    ]
    return ", ".join(found)


def _variable(name: str) -> str:
    """Return the name of a flag's variable."""
    return f"ETCD_{name.upper().replace('-', '_')}"


def _known() -> frozenset[str]:
    return frozenset(DEFAULTS) | IGNORED | REFUSED | frozenset(ALIASES)


def _flags(arguments: Sequence[str]) -> dict[str, str]:
    """Return the flags of a command line, as Go reads them."""
    flags: dict[str, str] = {}
    words = iter(arguments)
    for word in words:
        if not word.startswith("-") or word in ("-", "--"):
            raise ConfigurationError(f"{word!r} is not a valid flag")
        name, has_value, value = word.lstrip("-").partition("=")
        if not has_value:
            if name in SWITCHES:
                value = "true"
            else:
                following = next(words, None)
                if following is None:
                    raise ConfigurationError(f"flag needs an argument: -{name}")
                value = following
        flags[name] = value
    return flags


def _file(path: str) -> dict[str, str]:
    """Return the settings of a YAML file."""
    try:
        found = yaml.safe_load(read_text_file(path))
    except OSError as error:
        raise ConfigurationError(f"can't read --config-file {path!r}: {error.strerror}") from error
    except (yaml.YAMLError, ValueError) as error:
        raise ConfigurationError(f"--config-file {path!r} is not YAML: {error}") from error
    if not isinstance(found, dict):
        raise ConfigurationError(f"--config-file {path!r} has no settings")
    settings: dict[str, str] = {}
    for name, value in found.items():
        if name in _SECTIONS and isinstance(value, dict):
            for inner, each in value.items():
                settings[_SECTIONS[name] + str(inner)] = _text(each)
        else:
            settings[str(name)] = _text(value)
    return settings


#: Sections of the file, and how the flags for what is in them begin.
_SECTIONS: Final = {"client-transport-security": "", "peer-transport-security": "peer-"}


def _text(value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return ",".join(map(str, value))
    return str(value)
