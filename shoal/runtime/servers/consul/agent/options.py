"""Derives the arguments of an agent's node (`ConsulNode`) from Consul's settings."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import memberlist
import raft
from memberlist import parse_address
from shoal.base.net.addresses import format_address
from shoal.runtime.member.options import Profile, gossip_config
from shoal.runtime.node.wire.framing import ENTRY_BYTES_MAX
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.rules.definitions import Definition
from shoal.runtime.servers.consul.state.acl_gate import AclGate

#: The default LAN gossip port.
LAN_PORT: Final = 8301


_PORT_MAX: Final = 65_535

#: The bytes that a Raft log entry may use for overhead, beyond the largest KV value or transaction.
_ENTRY_ROOM: Final = 1 << 16


def with_port(address: str, port: int) -> str:
    """Return an address with a port, adding `port` if the address has none.

    Raises:
        ValueError: The address is malformed, for example because it has no host.

    >>> with_port("10.0.0.1", 8301), with_port("::1", 8301), with_port("db:1", 8301)
    ('10.0.0.1:8301', '[::1]:8301', 'db:1')
    """
    return format_address(parse_address(address, port))


def seed(address: str, host: str, port: int, default: int) -> str:
    """Return the address of an agent to join, with a port added if `address` has none.

    The added port is normally this agent's own gossip port. If this agent has no fixed port,
    Consul's standard port is added instead. The standard port is also added if `address` equals
    `host`, because two agents on one host cannot listen on the same port.

    Args:
        address: The address of the agent to join, as configured.
        host: This agent's gossip address.
        port: This agent's gossip port; 0 or less if it has no fixed port.
        default: Consul's standard gossip port for the pool, such as 8301 for the LAN pool.

    Raises:
        ValueError: `address` is malformed, for example because it has no host.

    >>> seed("10.0.0.1", "10.0.0.2", 9301, 8301), seed("10.0.0.1:1", "10.0.0.2", 9301, 8301)
    ('10.0.0.1:9301', '10.0.0.1:1')
    >>> seed("10.0.0.2", "10.0.0.2", 9301, 8301), seed("10.0.0.1", "10.0.0.2", 0, 8301)
    ('10.0.0.2:8301', '10.0.0.1:8301')
    """
    usual = with_port(address, default)
    if port <= 0 or usual == with_port(host, default):
        return usual
    return with_port(address, port)


def lan_seed(settings: Settings, address: str) -> str:
    """Return `address` as the `HOST:PORT` of a LAN agent to join, adding a port if it has none.

    Raises:
        ValueError: `address` is malformed, for example because it has no host.
    """
    return seed(address, gossip_host(settings), settings.serf_lan_port, LAN_PORT)


def gossip_host(settings: Settings) -> str:
    """Return the host address on which both the LAN gossip port and the server RPC port listen.

    Raises:
        ConfigurationError: `serf_lan_addr` is set and differs from `bind_addr`, which is not
            supported.
    """
    if settings.serf_lan_addr not in {"", settings.bind_addr}:
        reason = "a separate gossip address is not supported: set 'bind_addr' instead"
        raise ConfigurationError(f"serf_lan, -serf-lan-bind: {reason}")
    return settings.bind_addr


def read_port(text: str) -> int:
    """Parse the value of a gossip tag as a port number; return 0 if it is not a valid port.

    >>> read_port("8300"), read_port("-1"), read_port("70000"), read_port("")
    (8300, 0, 0, 0)
    """
    port = int(text) if re.fullmatch("[0-9]{1,5}", text) else 0
    return port if port <= _PORT_MAX else 0


def gossip_tags(settings: Settings, id_: str) -> dict[str, str]:
    """Return an agent's gossip tags, most of which have Consul's tag names."""
    tags = {
        "acls": "1" if settings.acl_enabled else "0",
        "build": "1.10.0dev:",
        "dc": settings.datacenter,
        "id": id_,
        "role": "node",
        "segment": "",
        "vsn": "2",
        "vsn_max": "3",
        "vsn_min": "2",
    }
    if settings.server:
        tags |= {"role": "consul", "ft_fs": "1", "ft_si": "1", "raft_vsn": "3"}
        tags["wan_join_port"] = str(max(0, settings.serf_wan_port))
        if settings.bootstrap_expect == 1:
            tags["bootstrap"] = "1"
        elif settings.bootstrap_expect:
            tags["expect"] = str(settings.bootstrap_expect)
    return tags


def gossip_profile(settings: Settings, profile: Profile) -> memberlist.Config:
    return gossip_config(profile).changed(
        verify_incoming=settings.encrypt_verify_incoming,
        verify_outgoing=settings.encrypt_verify_outgoing,
    )


def keyring_file(settings: Settings, pool: str) -> Path | None:
    """Return the path of a gossip pool's keyring file; None if keyrings are not saved.

    `pool` is "local" for the LAN pool, or "remote" for the WAN pool.
    """
    if settings.data_dir is None or settings.disable_keyring_file:
        return None
    return settings.data_dir / "serf" / f"{pool}.keyring"


def consensus(settings: Settings) -> raft.Config:
    """Return the Raft settings, with timeouts scaled by `raft_multiplier`.

    The election timeout is 0.25 s times the multiplier, but at least 1 s. Shoal does not use
    Consul's longer timeouts, because a leader failure could then stall writes for 10 s at the
    default multiplier of 5.

    >>> [consensus(Settings(raft_multiplier=number)).election_timeout for number in (1, 5, 10)]
    [1.0, 1.25, 2.5]
    """
    election_timeout = max(1.0, 0.25 * settings.raft_multiplier)
    return raft.Config(
        election_timeout=election_timeout,
        heartbeat_interval=0.1 * election_timeout,
        # Leases delay the first election after a restart, and a single server does not need them.
        lease_reads=settings.bootstrap_expect != 1,
        payload_size_max=max(ENTRY_BYTES_MAX, settings.request_size_max + _ENTRY_ROOM),
    )


def acl_gate(settings: Settings) -> AclGate:
    """Return an `AclGate` with this agent's configured ACL settings.

    The gate checks that the ACL settings in the replicated state are at least as strict.
    """
    denies = settings.acl_default_policy == "deny"
    return AclGate(settings.acl_enabled, denies, settings.acl_key_list_policy)


def node_meta(settings: Settings) -> dict[str, str]:
    """Return the metadata of an agent's node."""
    return dict(sorted({"consul-network-segment": "", **settings.node_meta}.items()))


def registration(settings: Settings, id_: str, host: str) -> Definition:
    """Return the record of an agent's node for the catalog."""
    version = "ipv6" if ":" in host else "ipv4"
    names = ("lan", f"lan_{version}", "wan", f"wan_{version}")
    return {
        "ID": id_,
        "Node": settings.node_name,
        "Address": host,
        "TaggedAddresses": dict.fromkeys(names, host) | dict(settings.tagged_addresses),
        "NodeMeta": node_meta(settings),
        "SkipNodeUpdate": False,
    }
