"""Forwards DNS queries for names outside the Consul domain to upstream servers (recursors).

The recursors are tried in order.
"""

from __future__ import annotations

from collections.abc import Sequence

import dns.asyncquery
import dns.exception
import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype

from shoal.base.platforms import files_max
from shoal.runtime.servers.consul.rules.dns_answers import Record
from shoal.runtime.servers.consul.rules.dns_config import split_recursor


class Recursion:
    """Queries the upstream DNS servers.

    Args:
        servers: The servers' addresses, with or without ports.
        timeout: Seconds to wait for each server.
    """

    def __init__(self, servers: Sequence[str], timeout: float) -> None:
        self._servers = [split_recursor(server) for server in servers]
        self._timeout = timeout
        self._open = 0

    def __bool__(self) -> bool:
        return bool(self._servers)

    async def ask(
        self, message: dns.message.Message, *, is_tcp: bool = False
    ) -> dns.message.Message | None:
        """Query the recursors in order, and return the first NOERROR or NXDOMAIN response.

        Return None if no recursor sends such a response, or if too many queries are pending.
        """
        if self._open >= files_max() // 8:  # Each has a socket, and the server's files need some.
            return None
        self._open += 1
        try:
            return await self._ask(message, is_tcp=is_tcp)
        finally:
            self._open -= 1

    async def _ask(
        self, message: dns.message.Message, *, is_tcp: bool
    ) -> dns.message.Message | None:
        for host, port in self._servers:
            try:
                ask = dns.asyncquery.tcp if is_tcp else dns.asyncquery.udp
                answer = await ask(message, host, timeout=self._timeout, port=port)
            except (TimeoutError, OSError, dns.exception.DNSException):
                continue
            if answer.rcode() in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
                answer.flags |= dns.flags.RA
                return answer
        return None

    async def look_up(self, name: str, kind: str) -> list[Record]:
        """Return the address records of a name, and the CNAME records that lead to the addresses.

        Args:
            name: The host name to resolve.
            kind: "A" or "AAAA".
        """
        if not self._servers:
            return []
        answer = await self.ask(dns.message.make_query(name, kind))
        found = []
        for rrset in () if answer is None else answer.answer:
            type_ = dns.rdatatype.to_text(rrset.rdtype)
            if type_ in {kind, "CNAME"}:
                owner = rrset.name.to_text()
                found += [Record(owner, type_, rrset.ttl, (data.to_text(),)) for data in rrset]
        return found
