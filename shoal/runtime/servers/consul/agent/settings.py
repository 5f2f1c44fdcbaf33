"""The settings of a Consul agent. Most settings have the same name and default as in Consul."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from attrs import field, frozen

#: The upper bound in bytes for `kv_max_value_size` and `txn_max_req_len`. The bound is half the
#: maximum size of a frame between servers.
REQUEST_BYTES_MAX: Final = 32_000_000


@frozen(kw_only=True)
class Settings:
    """The settings of one agent. See keys.py for their names in configuration files and flags.

    Attributes:
        node_name: The node's name, which must be unique in the datacenter.
        datacenter: The name of the agent's datacenter.
        primary_datacenter: The authoritative datacenter for ACLs; "" for the local one.
        server: Whether the agent is a server, which holds a replica of the state.
        dev_mode: Whether to run a single development server. Unless `data_dir` is set, the server's
            state is discarded on exit.
        bootstrap_expect: The number of servers needed to bootstrap; 0 to only join a cluster.
        data_dir: The data directory; None only in `dev_mode`.
        bind_addr: The address to listen on for other agents.
        advertise_addr: The address to announce to other agents. If "", the agent announces
            `bind_addr`, or the host's own address if `bind_addr` is a wildcard.
        serf_lan_addr: The LAN gossip address, which must be "" or equal to `bind_addr`.
        serf_wan_addr: The WAN gossip address; "" for `bind_addr`.
        serf_lan_allowed: The networks whose members may join LAN gossip; () for all.
        serf_wan_allowed: The networks whose servers may join WAN gossip; () for all.
        client_addr: The HTTP and DNS address, or several separated by spaces.
        http_addr: The HTTP address; "" for `client_addr`.
        https_addr: The HTTPS address; "" for `client_addr`.
        dns_addr: The DNS address; "" for `client_addr`.
        http_port: The HTTP port. For every port setting, 0 selects a free port. The value -1
            disables the HTTP, HTTPS, DNS or WAN gossip port.
        https_port: The HTTPS port.
        dns_port: The DNS port.
        server_port: The port on which a server accepts connections from other agents.
        serf_lan_port: The LAN gossip port.
        serf_wan_port: The WAN gossip port.
        join: Addresses of agents to join, retried until the join succeeds.
        retry_join: More addresses, which are treated like the addresses in `join`.
        retry_interval: Has no effect; the agent only reports the value.
        retry_max: Has no effect; the agent only reports the value.
        join_wan: Addresses of servers of other datacenters to join, retried until the join
            succeeds.
        retry_join_wan: More addresses, which are treated like the addresses in `join_wan`.
        encrypt: The gossip encryption key, in base64.
        encrypt_verify_incoming: Whether an agent with a key rejects unencrypted gossip and RPCs.
        encrypt_verify_outgoing: Whether an agent with a key encrypts its gossip and RPCs.
        disable_keyring_file: Whether to keep the keyring in memory only.
        node_id: The node's ID. If "", the agent uses the ID that is saved in `data_dir`, and
            generates an ID if none is saved.
        node_meta: The node's metadata in the catalog.
        tagged_addresses: The node's other addresses in the catalog: "lan", "wan", ...
        pid_file: A file for the agent's process ID.
        log_level: The minimum level of log lines to print.
        log_file: The path of a log file, or of a directory in which to create log files; "" for no
            log file. The log is still printed as well.
        log_rotate_bytes: The size at which a new log file is started; 0 for no limit.
        log_rotate_duration: Seconds after which a new log file is started; 0 for no limit.
        log_rotate_max_files: How many old log files to keep; 0 for all, -1 for none.
        leave_on_terminate: Whether to leave the cluster on SIGTERM. By default, client agents leave
            and servers do not.
        skip_leave_on_interrupt: Whether to exit on SIGINT without leaving the cluster. The default
            is false for client agents and true for servers.
        raft_multiplier: The factor that scales Raft's timeouts; see `options.consensus`.
        rpc_hold_timeout: Seconds that a request waits for a leader.
        leave_drain_time: Has no effect; the agent only reports the value.
        http_max_conns_per_client: The maximum number of HTTP connections from one client address; 0
            for no limit.
        kv_max_value_size: The maximum size in bytes of a value written to `/v1/kv/`; at most
            `REQUEST_BYTES_MAX`.
        txn_max_req_len: The maximum size of a transaction request in bytes. If `kv_max_value_size`
            is larger, that value is the limit instead; see `request_size_max`.
        enable_script_checks: Whether script checks may be registered, both over HTTP and in
            configuration files.
        enable_local_script_checks: Whether configuration files may define script checks.
        disable_remote_exec: Whether to ignore jobs of `consul exec`.
        discard_check_output: Whether check output is discarded.
        check_output_max_size: The size in bytes at which a check's output is truncated.
        check_update_interval: The average delay in seconds before a check's new output is written
            to the catalog, if the check's status is unchanged.
        session_ttl_min: The minimum TTL of a session, in seconds.
        domain: The DNS domain of Consul's names.
        alt_domain: An alternative DNS domain.
        recursors: Upstream DNS servers for names outside Consul's domain.
        dns_config: The `dns_config` object of a configuration file; see `rules.dns_config`.
        autopilot: The initial autopilot settings, which are stored but have no effect.
        acl_enabled: Whether ACLs are enabled.
        acl_default_policy: The policy that applies if no rule matches: "allow" or "deny". The
            policy "allow" does not grant access to the `acl` resource.
        acl_key_list_policy: Whether listing keys needs the `list` permission.
        acl_token_persistence: Whether agent tokens that are set over HTTP survive a restart.
        acl_tokens: The secrets of the agent's ACL tokens, by name. The names are "master", "agent",
            "default", "dns", "replication" and "agent_master".
        http_block_endpoints: The path prefixes for which HTTP requests are rejected.
        http_max_header_bytes: The maximum size in bytes of the request line or of one header.
        allow_write_http_from: The networks whose clients may use HTTP methods other than GET, HEAD
            and OPTIONS; () for all.
        http_response_headers: Additional headers for HTTP responses.
        acl_down_policy: The policy that applies while ACL tokens cannot be looked up: "allow",
            "deny", "extend-cache" or "async-cache". With "extend-cache" or "async-cache", a client
            agent keeps using cached permissions.
        translate_wan_addrs: Whether responses about other datacenters use WAN addresses.
        ui: Whether to serve the web UI.
        ca_file: The CA certificate file for verifying the certificates of peers and clients.
        ca_path: A directory of additional CA certificates.
        cert_file: The agent's certificate.
        key_file: The private key of the agent's certificate.
        https_files: Overrides of the four settings above for HTTPS, by setting name.
        verify_incoming: Whether clients of HTTPS and of the server port need a certificate.
        verify_incoming_https: Whether clients of HTTPS need a certificate.
        verify_incoming_rpc: Whether clients of the server port need a certificate.
        verify_outgoing: Whether this agent requires TLS and a valid certificate from servers.
        verify_server_hostname: Whether a server's certificate must be valid for the name
            `server.DATACENTER.DOMAIN`.
        tls_min_version: The lowest TLS version for HTTPS: "tls12" or "tls13". The values "tls10"
            and "tls11" mean "tls12". TLS connections between agents always use TLS 1.3.
        tls_cipher_suites: The cipher suites that HTTPS allows with TLS 1.2; () for the default.
        services: The services that configuration files define.
        checks: The checks that configuration files define.
        prometheus_retention_time: If 0, metrics are not served in the Prometheus format.
        watches: The watches that configuration files define, each with a command or HTTP handler.
        without_effect: The names of the configured settings that have no effect in Shoal.
    """

    node_name: str = field(factory=socket.gethostname)
    datacenter: str = "dc1"
    primary_datacenter: str = ""
    server: bool = False
    dev_mode: bool = False
    bootstrap_expect: int = 0
    data_dir: Path | None = None
    bind_addr: str = "0.0.0.0"  # noqa: S104 - Consul's default
    advertise_addr: str = ""
    serf_lan_addr: str = ""
    serf_wan_addr: str = ""
    serf_lan_allowed: tuple[str, ...] = ()
    serf_wan_allowed: tuple[str, ...] = ()
    client_addr: str = "127.0.0.1"
    http_addr: str = ""
    https_addr: str = ""
    dns_addr: str = ""
    http_port: int = 8500
    https_port: int = -1
    dns_port: int = 8600
    server_port: int = 8300
    serf_lan_port: int = 8301
    serf_wan_port: int = 8302
    join: tuple[str, ...] = ()
    retry_join: tuple[str, ...] = ()
    retry_interval: float = 30.0
    retry_max: int = 0
    join_wan: tuple[str, ...] = ()
    retry_join_wan: tuple[str, ...] = ()
    encrypt: str = field(default="", repr=False)
    encrypt_verify_incoming: bool = True
    encrypt_verify_outgoing: bool = True
    disable_keyring_file: bool = False
    node_id: str = ""
    node_meta: Mapping[str, str] = field(factory=dict)
    tagged_addresses: Mapping[str, str] = field(factory=dict)
    pid_file: Path | None = None
    log_level: str = "info"
    log_file: str = ""
    log_rotate_bytes: int = 0
    log_rotate_duration: float = 86_400.0
    log_rotate_max_files: int = 0
    leave_on_terminate: bool | None = None
    skip_leave_on_interrupt: bool | None = None
    raft_multiplier: int = 5
    rpc_hold_timeout: float = 7.0
    leave_drain_time: float = 5.0
    http_max_conns_per_client: int = 0
    kv_max_value_size: int = 524_288
    txn_max_req_len: int = 524_288
    enable_script_checks: bool = False
    enable_local_script_checks: bool = False
    disable_remote_exec: bool = True
    discard_check_output: bool = False
    check_output_max_size: int = 4096
    check_update_interval: float = 300.0
    session_ttl_min: float = 10.0
    domain: str = "consul."
    alt_domain: str = ""
    recursors: tuple[str, ...] = ()
    dns_config: Mapping[str, Any] = field(factory=dict)
    autopilot: Mapping[str, Any] = field(factory=dict)
    acl_enabled: bool = False
    acl_default_policy: str = "allow"
    acl_down_policy: str = "extend-cache"
    acl_key_list_policy: bool = False
    acl_token_persistence: bool = False
    acl_tokens: Mapping[str, str] = field(factory=dict, repr=False)
    http_block_endpoints: tuple[str, ...] = ()
    http_max_header_bytes: int = 1 << 20
    allow_write_http_from: tuple[str, ...] = ()
    http_response_headers: Mapping[str, str] = field(factory=dict)
    translate_wan_addrs: bool = False
    ui: bool = False
    ca_file: Path | None = None
    ca_path: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    https_files: Mapping[str, Path | None] = field(factory=dict)
    verify_incoming: bool = False
    verify_incoming_https: bool = False
    verify_incoming_rpc: bool = False
    verify_outgoing: bool = False
    verify_server_hostname: bool = False
    tls_min_version: str = "tls12"
    tls_cipher_suites: tuple[str, ...] = ()
    # A definition can have a token.
    services: tuple[Mapping[str, Any], ...] = field(default=(), repr=False)
    checks: tuple[Mapping[str, Any], ...] = field(default=(), repr=False)
    prometheus_retention_time: float = 0.0
    watches: tuple[Mapping[str, Any], ...] = field(default=(), repr=False)
    without_effect: tuple[str, ...] = ()

    @property
    def primary(self) -> str:
        """The datacenter that is authoritative for tokens, policies and roles."""
        return self.primary_datacenter or self.datacenter

    @property
    def request_size_max(self) -> int:
        """The maximum size of a transaction request, in bytes.

        The value is the larger of `kv_max_value_size` and `txn_max_req_len`.

        Source: Consul's documentation of `limits.kv_max_value_size`.
        """
        return max(self.kv_max_value_size, self.txn_max_req_len)
