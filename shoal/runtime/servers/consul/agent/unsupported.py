"""The Consul settings that this agent does not implement.

These settings have no effect, and the agent logs the name of each one that is set. The settings in
`PROMISES` are an exception, because they enable encryption in Consul. The agent rejects them unless
a gossip key (`encrypt`) is configured, which encrypts the traffic instead. If the agent ignored
those settings, operators could wrongly believe that the traffic is encrypted.

Source: Consul 1.10, website/content/docs/agent/options.mdx; `consul agent -help` of 1.7.3;
agent/config/builder.go and the configuration reference of later versions.
"""

from __future__ import annotations

from typing import Final

#: The configuration keys that have no effect. If a key names an object, none of the object's fields
#: has an effect.
WITHOUT_EFFECT: Final = frozenset(
    {
        "acl.disabled_ttl",
        "acl.enable_token_replication",
        "acl.managed_service_provider",
        "acl.msp_disable_bootstrap",
        "acl.policy_ttl",
        "acl.role_ttl",
        "acl.token_ttl",
        "acl.tokens.config_file_service_registration",
        "acl.tokens.managed_service_provider",
        "acl_enforce_version_8",
        "acl_ttl",
        "addresses.grpc",
        "addresses.grpc_tls",
        "advertise_reconnect_timeout",
        "audit",
        "auto_config",
        "auto_encrypt",
        "auto_reload_config",
        "cache",
        "cloud",
        "config_entries",
        "connect",
        "default_intention_policy",
        "default_query_time",
        "disable_anonymous_signature",
        "disable_coordinates",
        "disable_host_node_id",
        "disable_http_unprintable_char_filter",
        "disable_kv_key_validation",
        "disable_update_check",
        "discovery_max_stale",
        "dns_config.cache_max_age",
        "dns_config.max_stale",
        "dns_config.prefer_namespace",
        "dns_config.recursor_strategy",
        "dns_config.use_cache",
        "enable_acl_replication",
        "enable_agent_tls_for_checks",
        "enable_central_service_config",
        "enable_debug",
        "enable_syslog",
        "enable_xds_load_balancing",
        "experiments",
        "gossip_lan",
        "gossip_wan",
        "http_config.idle_timeout",
        "http_config.read_header_timeout",
        "http_config.read_timeout",
        "http_config.use_cache",
        "http_config.write_timeout",
        "license_path",
        "limits.https_handshake_timeout",
        "limits.request_limits",
        "limits.rpc_client_timeout",
        "limits.rpc_handshake_timeout",
        "limits.rpc_max_burst",
        "limits.rpc_max_conns_per_client",
        "limits.rpc_rate",
        "locality",
        "log_json",
        "max_query_time",
        "non_voting_server",
        "partition",
        "peering",
        "performance.enable_xds_load_balancing",
        "performance.grpc_keepalive_interval",
        "performance.grpc_keepalive_timeout",
        "ports.expose_max_port",
        "ports.expose_min_port",
        "ports.grpc",
        "ports.grpc_tls",
        "ports.proxy_max_port",
        "ports.proxy_min_port",
        "ports.sidecar_max_port",
        "ports.sidecar_min_port",
        "primary_gateways",
        "primary_gateways_interval",
        "protocol",
        "raft_boltdb",
        "raft_logstore",
        "raft_prevote_disabled",
        "raft_protocol",
        "raft_snapshot_interval",
        "raft_snapshot_threshold",
        "raft_trailing_logs",
        "read_replica",
        "reap",
        "reconnect_timeout",
        "reconnect_timeout_wan",
        "rejoin_after_leave",
        "reporting",
        "retry_interval_wan",
        "retry_max_wan",
        "rpc",
        "segment",
        "segment_limit",
        "segments",
        "server_name",
        "server_rejoin_age_max",
        "snapshot_agent",
        "syslog_facility",
        "telemetry.allow_metrics",
        "telemetry.circonus_api_app",
        "telemetry.circonus_api_token",
        "telemetry.circonus_api_url",
        "telemetry.circonus_broker_id",
        "telemetry.circonus_broker_select_tag",
        "telemetry.circonus_check_display_name",
        "telemetry.circonus_check_force_metric_activation",
        "telemetry.circonus_check_id",
        "telemetry.circonus_check_instance_id",
        "telemetry.circonus_check_search_tag",
        "telemetry.circonus_check_tags",
        "telemetry.circonus_submission_interval",
        "telemetry.circonus_submission_url",
        "telemetry.disable_compat_1.9",
        "telemetry.disable_hostname",
        "telemetry.disable_per_tenancy_usage_metrics",
        "telemetry.dogstatsd_addr",
        "telemetry.dogstatsd_tags",
        "telemetry.enable_host_metrics",
        "telemetry.filter_default",
        "telemetry.metrics_prefix",
        "telemetry.prefix_filter",
        "telemetry.retry_failed_connection",
        "telemetry.statsd_address",
        "telemetry.statsite_address",
        "tls.grpc",
        "tls.https.verify_outgoing",
        "tls.https.verify_server_hostname",
        "tls.internal_rpc.tls_cipher_suites",
        "tls.internal_rpc.tls_min_version",  # always TLS 1.3
        "tls_prefer_server_cipher_suites",  # Shoal always does this
        "ui_config.content_path",
        "ui_config.dashboard_url_templates",
        "ui_config.hcp_enabled",
        "ui_config.metrics_provider",
        "ui_config.metrics_provider_files",
        "ui_config.metrics_provider_options_json",
        "ui_config.metrics_proxy",
        "ui_content_path",
        "unix_sockets",
        "use_streaming_backend",
        "xds",
    }
)

#: The configuration keys that are parsed and reported, but have no effect.
SHOWN_ONLY: Final = frozenset(
    {"autopilot", "performance.leave_drain_time", "retry_interval", "retry_max"}
)

#: The flags that have no effect: first the flags that take a value, then the switches.
FLAGS_WITHOUT_EFFECT: Final = frozenset(
    {
        "default-query-time",
        "grpc-port",
        "grpc-tls-port",
        "max-query-time",
        "primary-gateway",
        "protocol",
        "raft-protocol",
        "retry-interval-wan",
        "retry-max-wan",
        "segment",
        "ui-content-path",
    }
)
SWITCHES_WITHOUT_EFFECT: Final = frozenset(
    {
        "auto-reload-config",
        "disable-host-node-id",
        "log-json",
        "non-voting-server",
        "read-replica",
        "rejoin",
        "syslog",
    }
)

#: Settings that require encrypted connections. If one is enabled, the agent starts only if a gossip
#: key is configured.
PROMISES: Final = frozenset({"auto_config.enabled", "auto_encrypt.tls"})
