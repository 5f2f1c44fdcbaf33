"""One server: its node, and the ports for clients."""

from __future__ import annotations

import ssl
from functools import partial
from typing import Final

import memberlist
from memberlist import Address
from shoal.errors import CannotStart
from shoal.frontend.faults import Faults
from shoal.frontend.server import FrontendServer, bind, listening
from shoal.metrics.serving import metrics_at, serve_pages
from shoal.net.addresses import format_address
from shoal.zookeeper.clients.connection import Connection
from shoal.zookeeper.clients.figures import Figures
from shoal.zookeeper.clients.pages import command_page
from shoal.zookeeper.clients.sessions import Sessions, ZookeeperNode
from shoal.zookeeper.clients.words import answer_word
from shoal.zookeeper.settings import Settings

#: Seconds after which a request fails that gets no answer from the ensemble; then the client's
#: connection is closed, and it goes to another server.
PATIENCE: Final = 7.0


class Server(FrontendServer):
    """One server of a ZooKeeper, for `async with`.

    Args:
        settings: Its configuration.
        faults: Faults between it and its clients, for tests.
        profile: The timing of gossip.

    Attributes:
        node: Its node.
        sessions: The sessions of its clients.
        address: Where it serves clients.
    """

    def __init__(
        self,
        settings: Settings,
        faults: Faults | None = None,
        profile: memberlist.Config | str = "lan",
    ) -> None:
        super().__init__(faults)
        self.settings = settings
        self._profile = profile
        self.address = settings.client

    @property
    def name(self) -> str:
        """Its name in the ensemble."""
        return f"server.{self.settings.number}"

    @property
    def place(self) -> Address:
        """Where it serves clients."""
        return self.address

    async def _start(self) -> None:
        settings, stack = self.settings, self._stack
        listeners = [(settings.client, None)] if settings.client[1] >= 0 else []
        secure = [(settings.secure, _tls(settings))] if settings.secure else []
        bound = [
            (bind(at, f"clientPort {format_address(at)}"), tls) for at, tls in [*listeners, *secure]
        ]
        for each, _ in bound:
            stack.callback(each.close)
        self.address = bound[0][0].getsockname()[:2]
        self.node = await stack.enter_async_context(self._make_node())
        sessions = self.sessions = Sessions(self.node, settings)
        self._begin(sessions.live())
        figures = Figures(sessions, settings)
        answer = partial(answer_word, figures)
        for each, tls in bound:
            await self._listen(lambda: Connection(sessions, settings, answer), each, tls)
        stack.callback(sessions.end)
        for name, at, page in (
            ("metricsProvider.httpPort", settings.metrics, metrics_at(figures.metrics)),
            ("admin.serverPort", settings.admin, partial(command_page, figures)),
        ):
            if at is not None:
                with listening(f"{name} {format_address(at)}"):
                    stack.callback((await serve_pages(page, *at)).close)

    def _make_node(self) -> ZookeeperNode:
        settings = self.settings
        own = settings.members.get(settings.number)
        others = [each for each in settings.members.values() if each is not own]
        voters = sum(each.votes for each in settings.members.values())
        try:
            return ZookeeperNode(
                self.name,
                directory=settings.directory / "shoal",
                bind="127.0.0.1:0" if own is None else format_address((own.host, own.gossip)),
                store_port=0 if own is None else own.store,
                join=[format_address((each.host, each.gossip)) for each in others],
                expect=voters if others else None,
                timeout=PATIENCE,
                tls=settings.peers_tls,
                profile=self._profile,  # type: ignore[arg-type]  # it checks names by itself
            )
        except ValueError as error:  # a file that is no certificate
            raise CannotStart(str(error)) from error


def _tls(settings: Settings) -> ssl.SSLContext:
    """Return what `secureClientPort` needs.

    Raises:
        CannotStart: A file is wrong.
    """
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(settings.certificate)
        if settings.authorities:
            context.load_verify_locations(settings.authorities)
            context.verify_mode = (
                ssl.CERT_REQUIRED if settings.needs_certificate else ssl.CERT_OPTIONAL
            )
    except (OSError, ssl.SSLError) as error:
        raise CannotStart(
            f"ssl.keyStore or ssl.trustStore must be files of PEM: {error}"
        ) from error
    return context
