"""Every documented setting of etcd 3.5 and 3.6, and how Shoal supports each setting.

The parser and `--help` use this table. A setting that etcd 3.6 renamed is listed under its new
name. Every name is also accepted with the prefix `experimental-`.

Source: etcd's documentation "Configuration options" and "Upgrade etcd from v3.5 to v3.6", and
server/etcdmain/help.go, server/embed/config.go and server/features/etcd_features.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from typing import Final

from attrs import frozen


class Support(Enum):
    """The level of support for a setting."""

    WORKS = "works"
    NO_EFFECT = "no effect"  # accepted, and logged with the reason
    REFUSED = "refused"  # the server does not start, unless the value switches the feature off


@frozen
class Setting:
    """One setting.

    Attributes:
        name: The flag's name without the leading dashes.
        support: Whether the server applies, ignores or rejects the setting.
        note: For a supported setting, the difference from etcd. For any other setting, the reason
            why the setting is not supported, or what to use instead.
        default: The default value of a supported setting.
        is_switch: Whether the flag may be given without a value.
    """

    name: str
    support: Support
    note: str
    default: str
    is_switch: bool


def _group(support: Support, note: str, entries: str) -> Iterator[Setting]:
    """Yield a `Setting` for each word in `entries`; all share the given `support` and `note`.

    Each word has the form `name`, `name=default`, `name?` or `name?=default`. A question mark
    denotes a flag that may be given without a value.
    """
    for entry in entries.split():
        name, _, default = entry.partition("=")
        yield Setting(name.rstrip("?"), support, note, default, name.endswith("?"))


_WORKS: Final = {
    "these settings have the same meaning and defaults as in etcd": """
        name=default data-dir config-file
        listen-client-urls=http://localhost:2379 advertise-client-urls=http://localhost:2379
        listen-client-http-urls listen-metrics-urls
        initial-advertise-peer-urls=http://localhost:2380 initial-cluster initial-cluster-state=new
        heartbeat-interval=100 election-timeout=1000 quota-backend-bytes=0
        auto-compaction-mode=periodic auto-compaction-retention=0 max-txn-ops=128 max-learners=1
        grpc-keepalive-interval=2h grpc-keepalive-timeout=20s enable-grpc-gateway?=true
        watch-progress-notify-interval=10m host-whitelist=*
        cert-file key-file trusted-ca-file client-cert-auth?=false
        peer-cert-file peer-key-file peer-trusted-ca-file
        auth-token-ttl=300 bcrypt-cost=10 log-level=info
        """,
    (
        "the server accepts only one URL, which must not be a Unix socket"
    ): "listen-peer-urls=http://localhost:2380",
    (
        "the default is 100,000 log entries, as in etcd 3.5; the server can take a snapshot later "
        "if the store is large, or earlier if the log has grown by more than 64 MiB"
    ): "snapshot-count=100000",
    (
        "the server rejects an HTTP request from an unlisted origin with status 403, whereas etcd "
        "only omits the CORS headers"
    ): "cors=*",
    (
        "the file must be in PEM format, with a current list from each CA between a client and "
        "its root; it needs `trusted-ca-file`"
    ): "client-crl-file",
    (
        "a server with `initial-cluster-state=existing` and no token takes that of its cluster"
    ): "initial-cluster-token",
    "a value above 60 MiB is reduced to 60 MiB": "max-request-bytes=1572864",
    "the default is 10,000 streams per connection": "max-concurrent-streams=10000",
    (
        "by default, clients may send keepalive pings at any rate; etcd's default minimum is 5 s"
    ): "grpc-keepalive-min-time=0s",
    (
        "a `member remove` fails unless a majority of the remaining voters is reachable; "
        "`member add` needs no check, because a new member votes only after it has caught up"
    ): "strict-reconfig-check?=true",
    "these settings apply only to client connections; TLS between servers is always version 1.3": (
        "cipher-suites tls-min-version=TLS1.2 tls-max-version"
    ),
    (
        "the token type `jwt` takes the options `sign-method`, `priv-key`, `pub-key` and `ttl`; "
        "the server does not start if `priv-key` is missing"
    ): "auth-token=simple",
    (
        "servers always compare digests; these settings give the interval (the shorter one, if "
        "both are set), and make a mismatch raise the CORRUPT alarm"
    ): "corrupt-check-time=0s compact-hash-check-enabled?=false compact-hash-check-time=1m",
    (
        "a feature gate is treated like the equivalent flag, for example `CompactHashCheck` like "
        "`compact-hash-check-enabled`; `AllAlpha` and `AllBeta` apply to the alpha and beta gates "
        "that you do not set individually"
    ): "feature-gates",
}

_NO_EFFECT: Final = {
    (
        "the Raft log is always in the data directory, and the server keeps only the files needed "
        "for recovery"
    ): "wal-dir max-snapshots max-wals snapshot-catchup-entries snapshot-catch-up-entries",
    "there is no bbolt database; the keys are in memory": """
        backend-bbolt-freelist-type backend-batch-interval backend-batch-limit memory-mlock?
        compaction-batch-limit compaction-sleep-interval bootstrap-defrag-threshold-megabytes
        txn-mode-write-with-shared-buffer? stop-grpc-service-on-defrag?
        """,
    "the checksums of the log and the snapshot are always verified at startup": (
        "initial-corrupt-check?"
    ),
    "lease deadlines are always replicated": (
        "enable-lease-checkpoint? enable-lease-checkpoint-persist?"
    ),
    "the server always syncs the Raft log to disk": "unsafe-no-fsync?",
    (
        "elections always use pre-vote, and the delay before the first election is not separately "
        "configurable"
    ): "pre-vote? initial-election-tick-advance?",
    "connections between servers have fixed timeouts": "raft-read-timeout raft-write-timeout",
    "the operating system selects the source address of connections between servers": (
        "set-member-localaddr?"
    ),
    "listening TCP sockets always use SO_REUSEADDR, and never SO_REUSEPORT": (
        "socket-reuse-port? socket-reuse-address?"
    ),
    (
        "with https peer URLs, every peer must present a certificate signed by the trusted CA; "
        "the host names in the certificate are not checked"
    ): "peer-client-cert-auth? peer-skip-client-san-verification?",
    "the host names in a client's certificate are never checked": "skip-client-san-verification?",
    "the server never connects to its own client port": "client-cert-file client-key-file",
    "the server generates no certificates, and refuses an https URL without certificate files": (
        "auto-tls? peer-auto-tls? self-signed-cert-validity"
    ),
    "TLS curves are not configurable, so the server refuses this setting with an https URL": (
        "listen-curve-preferences"
    ),
    "the version 2 API is not served": """
        enable-v2? enable-v2v3 v2-deprecation proxy-failure-wait proxy-refresh-interval
        proxy-dial-timeout proxy-write-timeout proxy-read-timeout
        """,
    ("bootstrapping through a discovery service is not supported"): """
        discovery-fallback discovery-proxy discovery-dial-timeout discovery-request-timeout
        discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport?
        discovery-insecure-skip-tls-verify? discovery-cert discovery-key discovery-cacert
        discovery-user discovery-password
        """,
    "the server does not support downgrades": "downgrade-check-time",
    "log messages are always printed as plain text, and slow requests are not logged": """
        logger log-outputs log-format enable-log-rotation? log-rotation-config-json debug?
        log-package-levels warning-apply-duration warning-unary-request-duration
        """,
    (
        "the set of exported metrics is not configurable, and the server supports neither "
        "profiling nor tracing"
    ): """
        metrics enable-pprof? enable-distributed-tracing? distributed-tracing-address
        distributed-tracing-service-name distributed-tracing-instance-id
        distributed-tracing-sampling-rate
        """,
}

_REFUSED: Final = {
    "list the servers in --initial-cluster instead": """
        discovery discovery-srv discovery-srv-name discovery-token discovery-endpoints
        discovery-config
        """,
    "run `shoal store recover` on the data directory of one server instead": "force-new-cluster?",
    (
        "the server does not implement these certificate checks; to restrict access, use a "
        "dedicated CA that issues certificates only to permitted clients or peers"
    ): """
        client-cert-allowed-hostname client-cert-allowed-cn peer-cert-allowed-cn
        peer-cert-allowed-hostname peer-crl-file
        """,
    (
        "the server uses --peer-cert-file for both incoming and outgoing peer connections"
    ): "peer-client-cert-file peer-client-key-file",
    "run the `grpc-proxy` or `gateway` command of the etcd binary instead": "proxy gateway",
}

#: All settings by name.
SETTINGS: Final = {
    setting.name: setting
    for support, groups in zip(Support, (_WORKS, _NO_EFFECT, _REFUSED), strict=True)
    for note, entries in groups.items()
    for setting in _group(support, note, entries)
}

#: Maps each feature gate of etcd 3.6 to the equivalent setting.
FEATURE_GATES: Final = {
    "CompactHashCheck": "compact-hash-check-enabled",
    "InitialCorruptCheck": "initial-corrupt-check",
    "LeaseCheckpoint": "enable-lease-checkpoint",
    "LeaseCheckpointPersist": "enable-lease-checkpoint-persist",
    "SetMemberLocalAddr": "set-member-localaddr",
    "StopGRPCServiceOnDefrag": "stop-grpc-service-on-defrag",
    "TxnModeWriteWithSharedBuffer": "txn-mode-write-with-shared-buffer",
}

_BETA_GATES: Final = ("TxnModeWriteWithSharedBuffer",)

#: Maps the feature gates `AllAlpha` and `AllBeta` to the gates whose default value they set.
GATE_GROUPS: Final = {
    "AllAlpha": tuple(gate for gate in FEATURE_GATES if gate not in _BETA_GATES),
    "AllBeta": _BETA_GATES,
}


def rows() -> Iterator[tuple[list[str], Support, str]]:
    """Yield the etcd settings for `--help`, as tuples (flag names, support level, note).

    Settings that have the same support level and the same note share one tuple.
    """
    groups: dict[tuple[Support, str], list[str]] = {}
    for setting in SETTINGS.values():
        groups.setdefault((setting.support, setting.note), []).append(setting.name)
    for (support, note), names in groups.items():
        yield names, support, note
