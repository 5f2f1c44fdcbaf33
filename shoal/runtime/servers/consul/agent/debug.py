"""Builds `DebugConfig` in `/v1/agent/self`: the agent's settings under Consul's field names.

Source: Consul's `agent/config/runtime.go`. The field names follow Consul 1.7.3.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from attrs import asdict

from shoal.base.net.addresses import format_address
from shoal.base.parsing.durations import SECOND, format_duration
from shoal.runtime.servers.consul.agent.node import VERSION
from shoal.runtime.servers.consul.rules.text import without_password

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_HIDDEN: Final = "hidden"

#: The fields of services, checks and watches that may contain secrets.
_SECRET: Final = frozenset({"token", "header", "body"})

#: Maps the field names of `DebugConfig` to the attribute names of `Settings`.
_NAMES: Final = {
    "ACLDefaultPolicy": "acl_default_policy",
    "ACLDownPolicy": "acl_down_policy",
    "ACLEnableKeyListPolicy": "acl_key_list_policy",
    "ACLsEnabled": "acl_enabled",
    "BindAddr": "bind_addr",
    "BootstrapExpect": "bootstrap_expect",
    "CAFile": "ca_file",
    "CertFile": "cert_file",
    "Checks": "checks",
    "DNSAltDomain": "alt_domain",
    "DNSDomain": "domain",
    "DNSRecursors": "recursors",
    "DataDir": "data_dir",
    "Datacenter": "datacenter",
    "DevMode": "dev_mode",
    "DisableKeyringFile": "disable_keyring_file",
    "DisableRemoteExec": "disable_remote_exec",
    "EnableLocalScriptChecks": "enable_local_script_checks",
    "EnableRemoteScriptChecks": "enable_script_checks",
    "EnableUI": "ui",
    "HTTPBlockEndpoints": "http_block_endpoints",
    "HTTPMaxConnsPerClient": "http_max_conns_per_client",
    "HTTPResponseHeaders": "http_response_headers",
    "KVMaxValueSize": "kv_max_value_size",
    "LeaveOnTerm": "leave_on_terminate",
    "NodeMeta": "node_meta",
    "NodeName": "node_name",
    "RetryJoinLAN": "retry_join",
    "RetryJoinMaxAttemptsLAN": "retry_max",
    "RetryJoinWAN": "retry_join_wan",
    "ServerMode": "server",
    "Services": "services",
    "SkipLeaveOnInt": "skip_leave_on_interrupt",
    "StartJoinAddrsLAN": "join",
    "StartJoinAddrsWAN": "join_wan",
    "TaggedAddresses": "tagged_addresses",
    "TranslateWANAddrs": "translate_wan_addrs",
    "TxnMaxReqLen": "txn_max_req_len",
    "EncryptVerifyIncoming": "encrypt_verify_incoming",
    "EncryptVerifyOutgoing": "encrypt_verify_outgoing",
    "VerifyIncoming": "verify_incoming",
    "VerifyOutgoing": "verify_outgoing",
    "VerifyServerHostname": "verify_server_hostname",
    "Watches": "watches",
}

#: Maps Consul's field names to the settings that are durations in seconds. Consul formats a
#: duration as in "5m0s".
_DURATIONS: Final = {
    "CheckUpdateInterval": "check_update_interval",
    "LeaveDrainTime": "leave_drain_time",
    "RPCHoldTimeout": "rpc_hold_timeout",
    "RetryJoinIntervalLAN": "retry_interval",
    "SessionTTLMin": "session_ttl_min",
}

#: The fields for the Consul features that Shoal lacks. The fields are reported because a client may
#: check whether a feature is enabled.
_ABSENT: Final = {
    "AutoEncryptTLS": False,
    "ConnectEnabled": False,
    "EnableDebug": False,
    "GRPCAddrs": [],
    "GRPCPort": -1,
    "SegmentName": "",
    "Segments": [],
}


def debug_config(agent: Agent) -> dict[str, Any]:
    """Return the current configuration, with tokens, keys and other known secrets hidden."""
    settings = agent.settings
    known = asdict(settings, recurse=False)
    shown = {name: _plain(known[setting]) for name, setting in _NAMES.items()}
    for name, setting in _DURATIONS.items():
        shown[name] = format_duration(int(known[setting] * SECOND))
    shown |= {
        "ACLMasterToken": _HIDDEN,
        "ACLAgentToken": _HIDDEN,
        "ACLToken": _HIDDEN,
        "AdvertiseAddrLAN": agent.node.core.address[0],
        "ClientAddrs": settings.client_addr.split(),
        "DNSAddrs": _urls(agent.dns_address, "tcp", "udp"),
        "DNSPort": agent.dns_address[1] or -1,
        "EncryptKey": _HIDDEN,
        "HTTPAddrs": _urls(agent.http_address, "tcp"),
        "PrimaryDatacenter": settings.primary,
        "HTTPPort": agent.http_address[1] or -1,
        "HTTPSAddrs": _urls(agent.https_address, "tcp"),
        "HTTPSPort": agent.https_address[1] or -1,
        "KeyFile": _HIDDEN,
        "LogLevel": settings.log_level.upper(),
        "NodeID": agent.id,
        "SerfPortLAN": agent.node.core.address[1],
        "SerfPortWAN": agent.wan_port,
        "ServerPort": settings.server_port,
        "Telemetry": {
            "DisableHostname": True,
            "MetricsPrefix": "consul",
            "PrometheusRetentionTime": format_duration(
                int(settings.prometheus_retention_time * SECOND)
            ),
        },
        "Version": VERSION,
    }
    return dict(sorted((shown | _ABSENT).items()))


def _urls(address: tuple[str, int], *schemes: str) -> list[str]:
    """Return one URL of `address` for each of `schemes`, or an empty list if the port is 0."""
    return [f"{scheme}://{format_address(address)}" for scheme in schemes if address[1]]


def _plain(value: Any) -> Any:
    """Convert a setting to a JSON value, hiding tokens, headers, bodies and URL passwords."""
    if isinstance(value, Mapping):
        return {
            name: _HIDDEN if content and name.lower() in _SECRET else _plain(content)
            for name, content in value.items()
        }
    if isinstance(value, tuple | list):
        return [_plain(item) for item in value]
    if isinstance(value, str):
        return without_password(value)
    return str(value) if isinstance(value, Path) else value
