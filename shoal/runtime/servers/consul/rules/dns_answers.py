"""Converts the results of a catalog lookup into the records of a DNS response.

The address of a node or service may be a host name instead of an IP address. The caller resolves
host names beforehand. The caller passes the results to this module's functions in the argument
`known`, which maps each host name to its DNS records.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_address
from typing import Any, Final, NamedTuple

from attrs import field, frozen

from shoal.runtime.servers.consul.rules.dns_config import DnsConfig, rooted
from shoal.runtime.servers.consul.rules.dns_names import to_hex


class Record(NamedTuple):
    """A resource record.

    Attributes:
        name: The name that the record belongs to.
        type: "A", "AAAA", "CNAME", "NS", "PTR", "SOA", "SRV" or "TXT".
        ttl: Seconds for which clients may cache the record.
        data: The record's RDATA fields in wire order, such as (priority, weight, port, target) for
            SRV.
    """

    name: str
    type: str
    ttl: int
    data: tuple[Any, ...]


@frozen(kw_only=True)
class Answer:
    """The response code and the record sections of a DNS response.

    Attributes:
        code: "NOERROR", "NXDOMAIN", "SERVFAIL", "REFUSED" or "NOTIMP".
        records: The records of the answer section.
        authority: The records of the authority section: the SOA or NS records of the Consul domain.
        additional: The records of the additional section, such as the addresses of SRV targets.
        is_ours: Whether the answer is authoritative.
        for_subnet: Whether the answer depends on the client's subnet.
    """

    code: str = "NOERROR"
    records: Sequence[Record] = ()
    authority: Sequence[Record] = ()
    additional: Sequence[Record] = ()
    is_ours: bool = True
    for_subnet: bool = field(default=False)


_PORT_MAX: Final = 0xFFFF

#: The query types whose answers may include an address, for IPv4 and for IPv6.
_FOR_IPV4: Final = frozenset({"A", "ANY", "NS", "SRV", "TXT"})
_FOR_IPV6: Final = frozenset({"AAAA", "ANY", "NS", "SRV", "TXT"})
#: The query types for which a node has records.
NODE_TYPES: Final = frozenset({"A", "AAAA", "ANY", "TXT"})

Known = Mapping[str, Sequence[Record]]


# --- nodes


def node_answer(
    config: DnsConfig, question: str, kind: str, node: Mapping[str, Any], known: Known
) -> Answer:
    """Return the DNS answer to a node lookup, such as `web1.node.consul`."""
    texts = [*meta_records(question, config.node_ttl, node)]
    if kind == "TXT":
        return Answer(records=texts)
    records = [*address_records(question, kind, config.node_ttl, node["Address"], known)]
    if kind == "ANY":
        return Answer(records=records + texts)
    return Answer(
        records=records, additional=texts if config.enable_additional_node_meta_txt else ()
    )


def meta_records(name: str, ttl: int, node: Mapping[str, Any]) -> Iterator[Record]:
    """Yield a TXT record `key=value` for each pair in a node's `Meta`.

    If a metadata key begins with "rfc1035-", its record contains only the value. Pairs whose key
    begins with "consul-" come last, so that truncating the answer drops them before user metadata.
    """
    pairs = (node.get("Meta") or {}).items()
    for key, value in sorted(pairs, key=lambda pair: pair[0].startswith("consul-")):
        text = value if key.startswith("rfc1035-") else f"{key}={value}"
        yield Record(name, "TXT", ttl, (text,))


def address_records(name: str, kind: str, ttl: int, address: str, known: Known) -> Iterator[Record]:
    """Yield the DNS records that resolve `name` to `address`, for the query type `kind`.

    An IPv4 address yields an A record if `kind` is A, ANY, NS, SRV or TXT. An IPv6 address yields
    an AAAA record if `kind` is AAAA, ANY, NS, SRV or TXT. A host name yields a CNAME record,
    followed by any records that the mapping `known` has for that host name.
    """
    if not is_ip(address):
        target = rooted(address)
        yield Record(name, "CNAME", ttl, (target,))
        for record in known.get(target, ()):
            yield record._replace(ttl=ttl)
    elif ip_address(address).version == 4:
        if kind in _FOR_IPV4:
            yield Record(name, "A", ttl, (address,))
    elif kind in _FOR_IPV6:
        yield Record(name, "AAAA", ttl, (address,))


# --- services


@lru_cache(maxsize=65_536)
def is_ip(address: str) -> bool:
    """Return whether a string is an IP address rather than a host name."""
    try:
        ip_address(address)
    except ValueError:
        return False
    return True


def address_of(instance: Mapping[str, Any]) -> str:
    """Return an instance's service address, or its node's address if the service has none."""
    return str(instance["Service"]["Address"] or instance["Node"]["Address"])


def is_healthy(instance: Mapping[str, Any], *, only_passing: bool) -> bool:
    """Return whether a service instance is healthy enough to appear in DNS answers.

    No check may be critical. With `only_passing`, every check must be passing.
    """
    statuses = {check["Status"] for check in instance["Checks"]}
    return not (statuses - {"passing"} if only_passing else "critical" in statuses)


def names_to_follow(kind: str, instances: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the host names that the caller must resolve to answer a DNS query of type `kind`.

    The host names are the addresses of `instances` that are not IP addresses. Unless `kind` is
    "SRV", return only the first host name.
    """
    names = [place for place in map(address_of, instances) if not is_ip(place)]
    return names if kind == "SRV" else names[:1]


def service_answer(
    config: DnsConfig,
    question: str,
    kind: str,
    ttl: int,
    instances: Iterable[Mapping[str, Any]],
    known: Known,
    limit: int | None = None,
) -> Answer:
    """Return the DNS answer with the addresses of a service's instances.

    An instance's address may be a host name, which needs a CNAME record. A name that has a CNAME
    record must have no other records (RFC 1034, 3.6.2). The answer therefore contains a CNAME
    record only if no instance has an IP address of the requested type. In that case, only the first
    instance with a host name is included. An SRV query is answered with SRV records instead.
    The answer ends after `limit` records.
    """
    if kind == "SRV":
        return _srv_answer(config, question, ttl, instances, known, limit)
    addresses, aliases = list[Record](), list[Record]()
    for place in dict.fromkeys(map(address_of, instances)):
        if len(addresses) == limit:
            break
        if is_ip(place):
            addresses += address_records(question, kind, ttl, place, known)
        elif not aliases:
            aliases += address_records(question, kind, ttl, place, known)
    return Answer(records=addresses[: config.a_record_limit or None] or aliases)


def _srv_answer(
    config: DnsConfig,
    question: str,
    ttl: int,
    instances: Iterable[Mapping[str, Any]],
    known: Known,
    limit: int | None,
) -> Answer:
    records, additional = list[Record](), list[Record]()
    seen = set()
    for instance in instances:
        if len(records) == limit:
            break
        node, service = instance["Node"], instance["Service"]
        port = service.get("Port", 0) & _PORT_MAX  # truncated to 16 bits, as in Go
        place = node["Node"], service["Address"], port
        if place in seen:
            continue
        seen.add(place)
        own = f"{node['Node']}.node.{node['Datacenter']}.{config.domain}"
        target, more = _srv_target(config, ttl, instance, known, own)
        records.append(Record(question, "SRV", ttl, (1, _weight(instance), port, target)))
        additional += more
        if config.enable_additional_node_meta_txt:
            additional += meta_records(own, ttl, node)
    return Answer(records=records, additional=additional)


def _srv_target(
    config: DnsConfig, ttl: int, instance: Mapping[str, Any], known: Known, own: str
) -> tuple[str, list[Record]]:
    """Return the target name of an instance's SRV record, and the target's addresses.

    Args:
        config: The DNS settings.
        ttl: Seconds for which clients may cache the addresses.
        instance: The service instance, with its `Node` and `Service` records.
        known: The DNS records of the host names that the caller has resolved, keyed by host name.
        own: The DNS name of the instance's node, `NODE.node.DC.DOMAIN`.
    """
    address = address_of(instance)
    if not is_ip(address):
        target = rooted(address)
        return target, [record._replace(ttl=ttl) for record in known.get(target, ())]
    if instance["Service"]["Address"]:
        own = f"{to_hex(address)}.addr.{instance['Node']['Datacenter']}.{config.domain}"
    return own, [*address_records(own, "SRV", ttl, address, known)]


def _weight(instance: Mapping[str, Any]) -> int:
    """Return a service instance's SRV weight, limited to the range 0 to 65535.

    The weight is the service's `Warning` weight if any check has a warning, and otherwise the
    `Passing` weight.
    """
    weights = instance["Service"].get("Weights") or {}
    # The checks of an instance in another datacenter may be None.
    has_warning = any(check["Status"] == "warning" for check in instance["Checks"] or ())
    weight: int = weights.get("Warning" if has_warning else "Passing", 1)
    return max(0, min(weight, 0xFFFF))


# --- the rest


def address_answer(config: DnsConfig, question: str, kind: str, address: str) -> Answer:
    """Return the answer to a DNS query for a name that encodes an IP address in hexadecimal.

    The name has the form `HEX.addr`, and `address` is the decoded IP address.
    """
    records = [*address_records(question, "ANY", config.node_ttl, address, {})] if address else []
    fits = kind in {"ANY", *(record.type for record in records)}
    return Answer(records=records) if fits else Answer(additional=records)


def soa_record(config: DnsConfig, serial: int) -> Record:
    """Return the SOA record of the Consul domain; its TTL also applies to negative answers."""
    soa, domain = config.soa, config.domain
    figures = serial, soa.refresh, soa.retry, soa.expire, soa.min_ttl
    data = f"ns.{domain}", f"hostmaster.{domain}", *figures
    return Record(domain, "SOA", soa.min_ttl, data)


def servers_answer(
    config: DnsConfig, kind: str, serial: int, servers: Iterable[Mapping[str, Any]]
) -> Answer:
    """Answer an SOA or NS query, listing `servers` as the name servers of the Consul domain."""
    names, addresses = list[Record](), list[Record]()
    for server in servers:
        node, ttl = server["Node"], config.node_ttl
        name = f"{node['Node']}.node.{node['Datacenter']}.{config.domain}"
        names.append(Record(config.domain, "NS", ttl, (name,)))
        addresses += address_records(name, "NS", ttl, address_of(server), {})
    if kind == "NS":
        return Answer(records=names, additional=addresses)
    return Answer(records=[soa_record(config, serial)], authority=names, additional=addresses)
