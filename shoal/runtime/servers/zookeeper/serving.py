"""A ZooKeeper-compatible server, which consists of a Raft node and the listeners for clients."""

from __future__ import annotations

import logging
from functools import partial

import memberlist
from memberlist import Address
from raft.discovery.peers import server_name
from shoal.base.net.addresses import format_address
from shoal.errors import CannotStart
from shoal.metrics.serving import metrics_at, serve_pages
from shoal.runtime.node.server.store_directory import refuse_toolkit_log
from shoal.runtime.servers.common.faults import Faults
from shoal.runtime.servers.common.server import FrontendServer, bind, listening
from shoal.runtime.servers.zookeeper.clients.connection import Connection
from shoal.runtime.servers.zookeeper.clients.figures import Figures
from shoal.runtime.servers.zookeeper.clients.pages import command_page
from shoal.runtime.servers.zookeeper.clients.sessions import Sessions
from shoal.runtime.servers.zookeeper.clients.words import answer_word
from shoal.runtime.servers.zookeeper.ensemble import make_node
from shoal.runtime.servers.zookeeper.originals.files import find_files
from shoal.runtime.servers.zookeeper.settings import Settings

LOGGER = logging.getLogger("shoal.zookeeper")


class Server(FrontendServer):
    """One ZooKeeper-compatible server, used as an async context manager.

    Args:
        settings: The server's settings.
        faults: Faults to inject between the server and its clients, for tests.
        profile: The gossip intervals and timeouts, as a `memberlist.Config` or a preset name such
            as "lan".

    Attributes:
        node: The server's Raft node.
        sessions: The sessions of the server's clients.
        address: The bound address of `clientPort`, or of `secureClientPort` if the server has no
            `clientPort`.
    """

    _logger = LOGGER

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
        """The name that identifies this server among the servers of the ZooKeeper ensemble."""
        return self.settings.name

    @property
    def place(self) -> Address:
        """The bound address of `clientPort`, or else of `secureClientPort`."""
        return self.address

    async def ready(self) -> None:
        """Wait until the ensemble has a leader and the local replica is up to date."""
        await super().ready()
        await self.sessions.wait_for_upgrade()

    async def _start(self) -> None:
        settings, stack = self.settings, self._stack
        if settings.ignored:
            LOGGER.warning("these settings have no effect: %s", ", ".join(settings.ignored))
        for warning in settings.warnings:
            LOGGER.warning("%s", warning)
        _refuse_unimported_data(settings)
        refuse_toolkit_log(settings.directory, settings.state_directory / "store")
        tls = None if settings.client_tls is None else settings.client_tls.context()
        ports = ("clientPort", settings.client, None), ("secureClientPort", settings.secure, tls)
        bound = [
            (stack.enter_context(bind(at, f"{name} {format_address(at)}")), context)
            for name, at, context in ports
            if at is not None and at[1] >= 0
        ]
        self.address = bound[0][0].getsockname()[:2]
        self.node = node = await stack.enter_async_context(make_node(settings, self._profile))
        self._warn_about_missing_voters()
        sessions = self.sessions = Sessions(node, settings)
        self._begin(sessions.live())
        if (settings.directory / "initialize").exists():
            self._begin(self._remove_initialize_file())
        figures = Figures(sessions, settings, tls)
        answer = partial(answer_word, figures)
        stack.callback(sessions.end)
        for each, context in bound:
            await self._listen(lambda: Connection(sessions, settings, answer), each, context)
        for name, at, page in (
            ("metricsProvider.httpPort", settings.metrics, metrics_at(figures.metrics)),
            ("admin.serverPort", settings.admin, partial(command_page, figures)),
        ):
            if at is not None:
                with listening(f"{name} {format_address(at)}"):
                    await stack.enter_async_context(await serve_pages(page, *at))

    async def _remove_initialize_file(self) -> None:
        """Delete the file `initialize` once this server's replica has applied a log entry.

        If `db.autocreate` is false, a server without data may bootstrap an ensemble only if this
        file exists.
        """
        await self.node.until(lambda: self.node.copy.index > 0)
        (self.settings.directory / "initialize").unlink(missing_ok=True)

    def _warn_about_missing_voters(self) -> None:
        voters = [server_name(id_) for id_ in self.node.raft.configuration.voters]
        listed = {self.name, *(f"server.{number}" for number in self.settings.members)}
        if len(voters) > 1 and 2 * len(listed.intersection(voters)) <= len(voters):
            LOGGER.warning(
                "%s: zoo.cfg does not list a majority of the current voters (%s), so no leader "
                "can be elected without the unlisted voters; remove fewer servers at a time, or "
                "run `shoal store recover` if the unlisted voters are permanently lost",
                *(self.name, ", ".join(sorted(voters))),
            )


def _refuse_unimported_data(settings: Settings) -> None:
    """Raise `CannotStart` if Apache ZooKeeper's data is present but has not been imported.

    The check is skipped if this server already has its own state directory.
    """
    if settings.state_directory.exists():
        return
    for directory in filter(None, (settings.directory, settings.log_directory)):
        original = directory / "version-2"
        if find_files([original], "snapshot") or find_files([original], "log"):
            raise CannotStart(
                f"{original} contains the data of an Apache ZooKeeper: run `shoal zookeeper import "
                f"{settings.directory} zoo.cfg` on the server with the highest zxid. On the other "
                f"servers, move the directory version-2 out of {directory}"
            )
