"""Every setting of ZooKeeper 3.8 and 3.9, and how this server treats it.

The parser, the manual and the tests all use this table. Settings are listed under their `zoo.cfg`
names. Where the administrator's guide uses another name, both are listed.

Source: ZooKeeper's administrator's guide, QuorumPeerConfig.java, the system properties it reads.
"""

from __future__ import annotations

from enum import Enum
from fnmatch import fnmatchcase
from typing import Final, NamedTuple


class Treatment(Enum):
    """What the server does with a setting."""

    SUPPORTED = "Supported settings"
    NO_EFFECT = "Settings without effect"
    REJECTED = "Rejected settings"


class Setting(NamedTuple):
    """A group of settings.

    Attributes:
        treatment: How the server treats these settings.
        names: The settings' names; `*` matches any text.
        note: The settings' effect, or the reason why they are ignored or rejected.
    """

    treatment: Treatment
    names: tuple[str, ...]
    note: str


#: The lower-case values that disable a feature. A rejected setting is accepted with these values.
OFF: Final = frozenset({"", "false", "0", "-1"})

_SUPPORTED: Final = {
    "dataDir": "The data directory. A relative path starts at the working directory.",
    "dataLogDir": "Read by `import` only. The server keeps its log in `dataDir`.",
    "datadir.autocreate": "With `false`, the server does not start if `dataDir` is missing.",
    "db.autocreate": (
        "With `false`, an empty server bootstraps only if `dataDir` has a file named `initialize`."
    ),
    "clientPort clientPortAddress": "The plaintext port. The default address is all of the host's.",
    "secureClientPort secureClientPortAddress": "The TLS port.",
    "server.*": "The servers, their roles and their client ports.",
    "dynamicConfigFile": "A file with the `server.N` lines, read at the start.",
    "standaloneEnabled": "Unless it is `false`, a server with one `server.N` line is standalone.",
    "quorumListenOnAllIPs": "Listen for other servers on all addresses.",
    "tickTime minSessionTimeout maxSessionTimeout": "The range of session timeouts.",
    "maxClientCnxns maxCnxns": "The maximum number of connections per client address and per port.",
    "globalOutstandingLimit": (
        "Above this number of queued requests, the server stops reading from busy connections."
    ),
    "jute.maxbuffer": "The maximum size of a request. Values above 56 MiB count as 56 MiB.",
    "clientTcpKeepAlive": "TCP keepalive on client connections.",
    "snapCount": "The minimum number of log entries between two snapshots.",
    "extendedTypesEnabled": "TTL nodes. Unlike in ZooKeeper, the default is `true`.",
    "znode.container.checkIntervalMs znode.container.maxPerMinute": (
        "How often, and how many, empty containers and expired TTL nodes are deleted."
    ),
    "enforceQuota": "Reject writes that exceed a hard quota.",
    "4lw.commands.whitelist": "The allowed four-letter commands; `srvr` is always allowed.",
    "skipACL": "With `yes`, this server checks no ACLs.",
    "DigestAuthenticationProvider.superDigest X509AuthenticationProvider.superUser": (
        "The super user, who passes every ACL check."
    ),
    "DigestAuthenticationProvider.enabled DigestAuthenticationProvider.digestAlg": (
        "The `digest` scheme and its hash algorithm."
    ),
    "authProvider.* ssl.authProvider": (
        "ZooKeeper's X509, digest, IP and ensemble providers. SASL and other classes are rejected."
    ),
    "enforce.auth.enabled enforce.auth.schemes": "Close clients that have not authenticated.",
    "ensembleAuthName": "Close clients that name another ensemble.",
    "audit.enable": "Log every write request with its client and its result.",
    "ssl.keyStore.location ssl.keyStore.password ssl.keyStore.passwordPath": (
        "The certificate and key of the TLS port, as PEM, PKCS12 or JKS."
    ),
    "ssl.trustStore.location ssl.trustStore.password ssl.trustStore.passwordPath": (
        "The certificate authorities for client certificates."
    ),
    "ssl.clientAuth": "`need`, `want` or `none`.",
    "ssl.protocol ssl.enabledProtocols ssl.ciphersuites": "What clients may negotiate.",
    "client.certReload": "Use a changed key store or trust store for new connections.",
    "sslQuorum": "Replicate the log over TLS 1.3, with certificates on both sides.",
    "ssl.quorum.keyStore.location ssl.quorum.keyStore.password ssl.quorum.keyStore.passwordPath": (
        "The certificate and key for `sslQuorum`."
    ),
    (
        "ssl.quorum.trustStore.location ssl.quorum.trustStore.password "
        "ssl.quorum.trustStore.passwordPath"
    ): "The certificate authorities for `sslQuorum`.",
    "admin.enableServer admin.serverAddress admin.serverPort admin.commandURL": (
        "The admin server. It is off unless `admin.enableServer` or `admin.serverPort` is set."
    ),
    "metricsProvider.className metricsProvider.httpHost metricsProvider.httpPort": (
        "The Prometheus endpoint."
    ),
}

_NO_EFFECT: Final = {
    (
        "initLimit syncLimit connectToLearnerMasterLimit electionAlg cnxTimeout "
        "quorumCnxnTimeoutMs electionPortBindRetry tcpKeepAlive leaderServes fastleader.* leader.* "
        "leaderConnectDelayDuringRetryMs maxTimeToWaitForEpoch maxConcurrentSnapSyncs "
        "maxConcurrentDiffSyncs learner.* follower.* observer.* observerMaster* "
        "forward_learner_requests_to_commit_processor_disabled forceSnapshotSync "
        "snapshotSizeFactor commitLog* quorum.cnxn.threads.size messageTracker.*"
    ): "These tune ZooKeeper's replication protocol; this server uses Raft.",
    (
        "preAllocSize snapSizeLimitInKb txnLogSizeLimitInKb autopurge.* snapshot.* digest.enabled "
        "serializeLastProcessedZxid.enabled closeSessionTxn.enabled emulate353TTLNodes flushDelay "
        "maxWriteQueuePollTime maxBatchSize fsync.warningthresholdms jute.maxbuffer.extrasize"
    ): "These concern ZooKeeper's files; this server compacts and checksums its log automatically.",
    "forceSync syncEnabled": "Every server always syncs its log to disk.",
    (
        "serverCnxnFactory nio.* commitProcessor.* maxResponseCacheSize "
        "maxGetChildrenResponseCacheSize watchManagerName watcherClean* "
        "maxInProcessingDeadWatchers bitHashCacheSize intBufferStartingSizeBytes "
        "advancedFlowControlEnabled netty.advancedFlowControl.enabled "
        "netty.server.earlyDropSecureConnectionHandshakes clientPortListenBacklog "
        "enableEagerACLCheck localSessionsEnabled localSessionsUpgradingEnabled jvm.pause.* "
        "pathStats.* audit.impl.class fips-mode"
    ): "These tune ZooKeeper's Java implementation.",
    (
        "connectionTokenFill* connectionFreezeTime connectionDrop* connectionDecreaseRatio "
        "connection_throttle_* requestThrottleStallTime requestThrottleDropStale requestStale* "
        "request_throttle_stall_time request_throttle_drop_stale request_stale_* "
        "request_throttler.shutdownTimeout largeRequestMaxBytes"
    ): "These tune a throttle that has to be off.",
    (
        "kerberos.* jaasLoginRenew superUser superUser.* allowSaslFailedClients sasl.* kinit "
        "letAnySaslUserDoX requireKerberosConfig security.auth_to_local "
        "SASLAuthenticationProvider.superPassword "
        "quorum.auth.kerberos.servicePrincipal quorum.auth.*.saslLoginContext"
    ): "These tune SASL, which has to be off.",
    "peerType": "As in ZooKeeper, the `server.N` line decides the role.",
    "reconfigEnabled": "`reconfig` requests are rejected; edit the `server.N` lines instead.",
    "readonlymode.enabled": "A server without a quorum closes its clients' connections.",
    "multiAddress.*": "Only the first address of a `server.N` line is used.",
    "portUnification client.portUnification admin.portUnification": (
        "A port accepts either TLS or plaintext, never both."
    ),
    "ssl.keyStore.type ssl.trustStore.type ssl.quorum.keyStore.type ssl.quorum.trustStore.type": (
        "The format is detected from the file's content."
    ),
    (
        "ssl.quorum.protocol ssl.quorum.enabledProtocols ssl.quorum.clientAuth "
        "sslQuorumReloadCertFiles"
    ): "Servers always use TLS 1.3, require certificates, and reload unencrypted PEM files.",
    "ssl.*handshakeDetectionTimeoutMillis ssl.*sslProvider": (
        "These tune Java's TLS implementation."
    ),
    (
        "admin.idleTimeout admin.httpVersion admin.snapshot.enabled admin.restore.enabled "
        "admin.rateLimiterIntervalInMS IPAuthenticationProvider.*"
    ): "The admin server only has commands that read.",
    "clientCnxnSocket client.secure request.timeout": "These are settings of the Java client.",
    "ssl.*allowReverseDnsLookup": "Host names are never looked up.",
    "adminPort": "ZooKeeper ignores this name, too; use `admin.serverPort`.",
    (
        "metricsProvider.exportJvmInfo metricsProvider.numWorkerThreads "
        "metricsProvider.maxQueueSize metricsProvider.workerShutdownTimeoutMs"
    ): "These tune ZooKeeper's Prometheus exporter.",
}

_REJECTED: Final = {
    (
        "sessionRequireClientSASLAuth requireClientAuthScheme quorum.auth.enableSasl "
        "quorum.auth.learnerRequireSasl quorum.auth.serverRequireSasl"
    ): "SASL and Kerberos are not supported.",
    "ssl.crl ssl.ocsp ssl.quorum.crl ssl.quorum.ocsp": "Certificate revocation is not checked.",
    (
        "ssl.hostnameVerification ssl.clientHostnameVerification ssl.quorum.hostnameVerification "
        "ssl.quorum.clientHostnameVerification"
    ): "Any certificate from a trusted authority is accepted, whatever host it names.",
    "ssl.quorum.ciphersuites": "Servers use all TLS 1.3 cipher suites with each other.",
    "ssl.context.supplier.class ssl.quorum.context.supplier.class": "There is no Java runtime.",
    "admin.forceHttps admin.needClientAuth metricsProvider.ssl.* metricsProvider.httpsPort": (
        "The admin server and the metrics endpoint have no TLS."
    ),
    "group.* weight.* oraclePath": "Only majority quorums are supported.",
    (
        "connectionMaxTokens connection_throttle_tokens requestThrottleLimit "
        "request_throttle_max_requests throttledOpWaitTime throttled_op_wait_time "
        "largeRequestThreshold outstandingHandshake.limit netty.server.outstandingHandshake.limit"
    ): "This throttle is not supported; use `maxCnxns` and `globalOutstandingLimit`.",
    "znode.container.maxNeverUsedIntervalMs": "A container that never had a child is not deleted.",
}

SETTINGS: Final = tuple(
    Setting(treatment, tuple(names.split()), note)
    for treatment, rows in zip(Treatment, (_SUPPORTED, _NO_EFFECT, _REJECTED), strict=True)
    for names, note in rows.items()
)

_BY_NAME: Final = {name: setting for setting in SETTINGS for name in setting.names}


def find_setting(name: str) -> Setting | None:
    """Return the row of a setting; an exact name takes precedence over a pattern.

    >>> find_setting("connection_throttle_tokens").treatment.name
    'REJECTED'
    >>> find_setting("connection_throttle_fill_time").treatment.name
    'NO_EFFECT'
    """
    if name in _BY_NAME:
        return _BY_NAME[name]
    return next((row for pattern, row in _BY_NAME.items() if fnmatchcase(name, pattern)), None)
