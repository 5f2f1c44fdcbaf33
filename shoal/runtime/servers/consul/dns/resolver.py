"""Answers DNS queries from the cluster state."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec

from attrs import evolve

from shoal.base.parsing.durations import SECOND, parse_duration
from shoal.runtime.servers.consul.dns.recursion import Recursion
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.dns_answers import (
    NODE_TYPES,
    Answer,
    Record,
    address_answer,
    is_healthy,
    is_ip,
    names_to_follow,
    node_answer,
    servers_answer,
    service_answer,
    soa_record,
)
from shoal.runtime.servers.consul.rules.dns_config import DnsConfig, read_dns_config, rooted
from shoal.runtime.servers.consul.rules.dns_names import Kind, Target, read_name
from shoal.runtime.servers.consul.state import catalog, health, names, queries
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.web.request import Request

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

P = ParamSpec("P")

#: The maximum length of a CNAME chain that the resolver follows to find an IP address.
_HOPS_MAX: Final = 3
#: The maximum number of servers in an NS or SOA answer.
_SERVERS_MAX: Final = 3
#: The maximum number of cached read results. A result is valid until the state changes.
_FOUND_MAX: Final = 1024
#: For each query type, the record types that are kept when a host name is resolved to an address.
_LEADING: Final = {"A": {"A", "CNAME"}, "AAAA": {"AAAA", "CNAME"}, "ANY": {"A", "AAAA", "CNAME"}}


class Resolver:
    """Answers DNS queries for one agent.

    Args:
        agent: The agent.

    Raises:
        ValueError: The agent's DNS settings are invalid.
    """

    def __init__(self, agent: Agent) -> None:
        settings = agent.settings
        self._agent = agent
        self.config: DnsConfig = read_dns_config(settings.domain, settings.dns_config)
        self._domains = [self.config.domain]
        if settings.alt_domain:
            self._domains.append(rooted(settings.alt_domain))
        self._version = 0
        self._found: dict[object, Any] = {}
        self.recursion = Recursion(settings.recursors, self.config.recursor_timeout)

    async def answer(self, name: str, kind: str, limit: int | None = None) -> Answer | None:
        """Return the answer for a name in the Consul domain, or for a reverse lookup.

        The answer for a service or a prepared query has at most `limit` addresses or SRV records.
        Return None for a name in another domain, and for a reverse lookup of an unknown address.
        """
        target = read_name(name, self._domains, is_srv=kind == "SRV")
        if target.kind is Kind.FOREIGN:
            return None
        try:
            if target.kind is Kind.REVERSE:
                return await self._reverse(name, target.name)
            found = await self._ours(name, kind, target, limit)
        except ConsulError as error:
            if error.text != "No path to datacenter":
                return Answer(code="SERVFAIL")
            found = None
        return found or Answer(code="NXDOMAIN", authority=[self._soa()])

    async def _ours(self, name: str, kind: str, target: Target, limit: int | None) -> Answer | None:
        """Return the DNS answer for a name in the Consul domain, or None for NXDOMAIN."""
        if kind == "AXFR":
            return Answer(code="NOTIMP")
        if kind in {"SOA", "NS"}:
            return await self._servers(kind)
        found = await self._find(name, kind, target, _HOPS_MAX, limit)
        has_soa = target.kind in {Kind.SERVICE, Kind.QUERY}
        if found and has_soa and not found.records and not found.additional:
            return evolve(found, authority=[self._soa()])
        return found

    # --- by kind

    async def _find(
        self, name: str, kind: str, target: Target, hops: int, limit: int | None = None
    ) -> Answer | None:
        """Return the answer for a node, service, prepared query or address.

        None stands for NXDOMAIN, for example if the service or query has no healthy instances.
        """
        match target.kind:
            case Kind.NODE:
                return await self._node(name, kind, target, hops)
            case Kind.SERVICE:
                return await self._service(name, kind, target, hops, limit)
            case Kind.QUERY:
                return await self._query(name, kind, target, hops, limit)
            case Kind.ADDRESS:
                return address_answer(self.config, name, kind, target.name)
        return None

    async def _node(self, name: str, kind: str, target: Target, hops: int) -> Answer | None:
        if kind not in NODE_TYPES:
            return Answer()
        found = await self._recall(target.datacenter, catalog.node, target.name)
        if found is None:
            return None
        node = found[0]
        address = node["Address"]
        known = {} if is_ip(address) else await self._look_up([address], kind, hops)
        return node_answer(self.config, name, kind, node, known)

    async def _service(
        self, name: str, kind: str, target: Target, hops: int, limit: int | None
    ) -> Answer | None:
        tags = [target.tag] if target.tag else []
        found = await self._recall(target.datacenter, health.service, target.name, tags, {}, "")
        only_passing = self.config.only_passing
        instances = [entry for entry in found if is_healthy(entry, only_passing=only_passing)]
        if not instances:
            return None
        self._agent.rng.shuffle(instances)
        known = await self._look_up(names_to_follow(kind, instances), kind, hops)
        ttl = self.config.ttl_of(target.name)
        return service_answer(self.config, name, kind, ttl, instances, known, limit)

    async def _query(
        self, name: str, kind: str, target: Target, hops: int, limit: int | None
    ) -> Answer | None:
        agent = self._agent
        here, seed = agent.settings.node_name, agent.rng.getrandbits(32)
        found = await self._read(target.datacenter, queries.execute, target.name, here, "", seed)
        if found is None:
            return None
        query, instances = found
        if not instances:
            token = agent.token(self._request(target.datacenter))
            _, _, instances = await agent.datacenters.fail_over(token, query, target.datacenter)
        if not instances:
            return None
        known = await self._look_up(names_to_follow(kind, instances), kind, hops)
        written = query["DNS"]["TTL"]
        service = query["Service"]["Service"].lower()
        ttl = parse_duration(written) // SECOND if written else self.config.ttl_of(service)
        answer = service_answer(self.config, name, kind, ttl, instances, known, limit)
        return evolve(answer, for_subnet=True)

    async def _reverse(self, name: str, address: str) -> Answer | None:
        """Return the PTR answer for the node or service that has the IP address `address`.

        Return None if there is no such node or service, or if the agent's default ACL token may not
        read the node or service.
        """
        owner = await self._recall("", names.owner, address) if address else None
        if owner is None:
            return None
        kind, found = owner
        target = f"{found}.{kind}.{self._agent.settings.datacenter}.{self.config.domain}"
        return Answer(records=[Record(name, "PTR", 0, (target,))])

    async def _servers(self, kind: str) -> Answer:
        """Return the answer to an NS or SOA query, with up to three random Consul servers."""
        servers = await self._recall("", health.service, catalog.CONSUL, [], {}, "")
        chosen = self._agent.rng.sample(servers, min(len(servers), _SERVERS_MAX))
        return servers_answer(self.config, kind, int(time.time()), chosen)

    # --- helpers

    def _soa(self) -> Record:
        return soa_record(self.config, int(time.time()))

    async def _look_up(
        self, names: Iterable[str], kind: str, hops: int
    ) -> Mapping[str, list[Record]]:
        """Resolve host names to address and CNAME records, keyed by host name.

        `kind` is the query type. A type other than "A" or "AAAA" is treated as "ANY".
        """
        wanted = kind if kind in _LEADING else "ANY"
        rooted_names = dict.fromkeys(rooted(name) for name in names if name)
        return {name: await self._follow(name, wanted, hops - 1) for name in rooted_names}

    async def _follow(self, name: str, kind: str, hops: int) -> list[Record]:
        if hops < 0:
            return []
        target = read_name(name, self._domains, is_srv=False)
        if target.kind is Kind.FOREIGN:
            return await self.recursion.look_up(name, "AAAA" if kind == "AAAA" else "A")
        found = await self._find(name, kind, target, hops)
        records = () if found is None else found.records
        return [record for record in records if record.type in _LEADING[kind]]

    async def _read(
        self,
        datacenter: str,
        function: Callable[Concatenate[Reader, P], Found],
        *args: P.args,
        **options: P.kwargs,
    ) -> Any:
        """Call the read function `function` on the state of `datacenter` ("" for the local one).

        Raises:
            ConsulError: The datacenter is unreachable, or rejects the request.
        """
        request = self._request(datacenter)
        reply = await self._agent.read(request, function, *args, **options)
        return reply.value

    async def _recall(
        self,
        datacenter: str,
        function: Callable[Concatenate[Reader, P], Found],
        *args: P.args,
        **options: P.kwargs,
    ) -> Any:
        """Call the read function `function`, and cache the result until a record changes.

        The result is cached only if this agent is a server, `datacenter` is the local datacenter,
        and `allow_stale` is set. Caching helps because DNS queries are far more frequent than
        writes.

        Raises:
            ConsulError: The datacenter is unreachable, or rejects the request.
        """
        replica = self._agent.node.replica_here
        here = datacenter in {"", self._agent.settings.datacenter}
        if replica is None or not (here and self.config.allow_stale and replica.is_serving()):
            return await self._read(datacenter, function, *args, **options)
        version = replica.records_version
        if version != self._version or len(self._found) == _FOUND_MAX:
            self._version, self._found = version, {}
        key = function, self._token, repr(args)
        if key not in self._found:
            self._found[key] = await self._read(datacenter, function, *args, **options)
        return self._found[key]

    @property
    def _token(self) -> str:
        return self._agent.tokens.get("dns") or self._agent.tokens.get("default", "")

    def _request(self, datacenter: str) -> Request:
        """Return an HTTP `Request` with which a DNS lookup reads the catalog.

        The request has `?dc=` unless `datacenter` is "", and `?stale` if `allow_stale` is enabled.
        """
        options = {"stale": [""]} if self.config.allow_stale else {}
        if datacenter:
            options["dc"] = [datacenter]
        return Request(method="GET", path="", options=options).by(self._token)
