"""The DNS settings: `dns_config` in an agent's configuration."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from attrs import field, frozen

from shoal.base.parsing.durations import SECOND, parse_duration

_DNS_PORT: Final = 53


@frozen(kw_only=True)
class Soa:
    """The timers of the SOA record, in seconds."""

    refresh: int = 3600
    retry: int = 600
    expire: int = 86_400
    min_ttl: int = 0


@frozen(kw_only=True)
class DnsConfig:
    """The DNS settings.

    Attributes:
        domain: The Consul domain.
        node_ttl: Seconds for which clients may cache answers about nodes.
        service_ttl: The TTL in seconds of answers about services. Each key is a service name, a
            prefix followed by `*`, or `*` alone.
        only_passing: Whether service lookups omit instances that have a check in the warning state,
            in addition to instances with a critical check. Prepared queries ignore this setting.
        enable_truncate: Whether the TC flag is set in a truncated answer. A truncated answer with a
            CNAME record has the flag regardless of this setting.
        udp_answer_limit: The maximum number of records in a UDP answer to a client that accepts
            only 512 bytes, such as a client without EDNS. Answers with a CNAME record are exempt.
        a_record_limit: The maximum number of instance IP addresses in an answer about a service; 0
            for no limit. SRV answers are not limited by this setting.
        disable_compression: Whether DNS name compression is disabled.
        enable_additional_node_meta_txt: Whether node and SRV answers include the node's metadata as
            TXT records in the additional section.
        allow_stale: Whether any server may answer, even if its state is stale.
        recursor_timeout: Seconds to wait for each upstream DNS server (recursor).
        soa: The timers of the SOA record.
    """

    domain: str = "consul."
    node_ttl: int = 0
    service_ttl: Mapping[str, int] = field(factory=dict)
    only_passing: bool = False
    enable_truncate: bool = False
    udp_answer_limit: int = 3
    a_record_limit: int = 0
    disable_compression: bool = False
    enable_additional_node_meta_txt: bool = True
    allow_stale: bool = True
    recursor_timeout: float = 2.0
    soa: Soa = Soa()

    def ttl_of(self, service: str) -> int:
        """Return the seconds for which clients may cache answers about a service.

        >>> DnsConfig(service_ttl={"we*": 9, "*": 5}).ttl_of("web")
        9
        """
        if service in self.service_ttl:
            return self.service_ttl[service]
        fitting = (
            name
            for name in self.service_ttl
            if name.endswith("*") and service.startswith(name[:-1])
        )
        longest = max(fitting, key=len, default=None)
        return 0 if longest is None else self.service_ttl[longest]


#: The settings that have no effect, because they configure features that Shoal lacks, such as
#: Consul's agent cache.
_WITHOUT_EFFECT: Final = frozenset({"cache_max_age", "max_stale", "use_cache", "prefer_namespace"})


def read_dns_config(domain: str, given: Mapping[str, Any]) -> DnsConfig:
    """Validate a `dns_config` block, and return the DNS settings for `domain`.

    Raises:
        ValueError: A setting is unknown, or has an invalid value.
    """
    values: dict[str, Any] = {}
    for name, value in given.items():
        if name in _WITHOUT_EFFECT:
            continue
        try:
            values[name] = _READERS[name](value)
        except KeyError:
            raise ValueError(f"invalid config key dns_config.{name}") from None
        except (AttributeError, TypeError, ValueError) as error:
            raise ValueError(f"dns_config.{name}: {error}") from None
    return DnsConfig(domain=rooted(domain), **values)


def split_recursor(address: str) -> tuple[str, int]:
    """Split a recursor's address into host and port; the port defaults to 53.

    Raises:
        ValueError: The port is not a number.

    >>> [*map(split_recursor, ["10.0.0.1", "10.0.0.1:5353", "[::1]:53", "::1"])]
    [('10.0.0.1', 53), ('10.0.0.1', 5353), ('::1', 53), ('::1', 53)]
    """
    if address.startswith("["):
        host, _, port = address[1:].partition("]")
    else:
        host, _, port = address.partition(":") if address.count(":") == 1 else (address, "", "")
    try:
        return host, int(port.removeprefix(":") or _DNS_PORT)
    except ValueError:
        raise ValueError(f"recursors: the port in {address!r} is not a number") from None


def rooted(name: str) -> str:
    """Normalise a DNS name for comparison: lower case, with a trailing dot.

    >>> rooted("Consul")
    'consul.'
    """
    return name.strip(".").lower() + "."


def _seconds(value: Any) -> int:
    return parse_duration(value) // SECOND


def _fraction(value: Any) -> float:
    return parse_duration(value) / SECOND


def _by_service(value: Any) -> dict[str, int]:
    return {service.lower(): _seconds(ttl) for service, ttl in value.items()}


def _flag(value: Any) -> bool:
    if not isinstance(value, bool):
        raise TypeError(f"expected true or false, got {value!r}")
    return value


def _count(value: Any) -> int:
    if not isinstance(value, int) or value < 0:
        raise ValueError(f"expected a non-negative integer, got {value!r}")
    return value


def _soa(value: Any) -> Soa:
    return Soa(**{name: _count(figure) for name, figure in value.items()})


_READERS: Final = {
    "node_ttl": _seconds,
    "service_ttl": _by_service,
    "only_passing": _flag,
    "enable_truncate": _flag,
    "udp_answer_limit": _count,
    "a_record_limit": _count,
    "disable_compression": _flag,
    "enable_additional_node_meta_txt": _flag,
    "allow_stale": _flag,
    "recursor_timeout": _fraction,
    "soa": _soa,
}
