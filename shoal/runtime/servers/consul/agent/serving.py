"""`ServingAgent`: a Consul agent that serves HTTP and DNS requests."""

from __future__ import annotations

import ssl
from collections.abc import Callable

from shoal.runtime.servers.consul.agent.agent import Agent
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.dns.server import DnsServer
from shoal.runtime.servers.consul.web.certificates import https_context
from shoal.runtime.servers.consul.web.connections import LimitedServer
from shoal.runtime.servers.consul.web.server import HttpServer


class ServingAgent(Agent):
    """An agent that serves HTTP and DNS requests."""

    def __init__(
        self,
        settings: Settings,
        read_again: Callable[[], Settings] | None = None,
        make_server: Callable[..., LimitedServer] = LimitedServer,
    ) -> None:
        super().__init__(settings, read_again)
        self._names: list[DnsServer] = []
        self._web = HttpServer(self, make_server)

    async def _serve(self) -> None:
        settings = self.settings
        self._closing.push_async_callback(self._web.close)
        self.http_address, self.https_address = await self._web.listen()
        self._check_watches(settings)
        self._watch()
        if settings.dns_port >= 0:
            port = settings.dns_port
            for host in (settings.dns_addr or settings.client_addr).split():
                names = DnsServer(self)
                address = await names.listen(host, port)
                self._closing.push_async_callback(names.close)
                self._names.append(names)
                self.dns_address = self.dns_address if self.dns_address[1] else address
                port = address[1]  # reuse a chosen free port on all addresses

    @property
    def https_context(self) -> ssl.SSLContext | None:
        return self._web.tls

    def _apply_reload(self, read: Settings) -> None:
        """Apply the settings that can change without a restart.

        This method extends the base class's method with the HTTPS and DNS settings.
        """
        context = https_context(read) if self.https_address[1] else None
        super()._apply_reload(read)
        if context is not None:
            self._web.use_tls(context)
        for names in self._names:
            names.renew()
