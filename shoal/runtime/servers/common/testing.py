"""`RunningServer`, the interface of all test servers. This module imports no server."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from math import inf
from typing import Any, Protocol

from shoal.runtime.servers.common.child import child_process


class Control(Protocol):
    """A `shoal.runtime.servers.common.hosting.Host`, or a child process that has one."""

    @property
    def addresses(self) -> list[tuple[str, int]]: ...

    def call(self, operation: str, *arguments: Any) -> None: ...


class RunningServer:
    """A test server or a cluster of them, with methods to stop it and to inject faults.

    Each method returns once it has taken effect. Addresses stay the same across `stop`, `start` and
    `reset`. `str(server)` is `server.address`.

    Attributes:
        host: The host of the first server.
        port: The client port of the first server.
    """

    def __init__(self, control: Control, scheme: str = "http", index: int | None = None) -> None:
        self._control = control
        self._scheme = scheme
        self._indexes = range(len(control.addresses)) if index is None else [index]
        self.host, self.port = control.addresses[self._indexes[0]]

    def __str__(self) -> str:
        return self.address

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self}>"

    @property
    def address(self) -> str:
        """The `host:port` of each server, separated by commas."""
        others = (self._control.addresses[index] for index in self._indexes[1:])
        addresses = (self.host, self.port), *others
        return ",".join(f"[{h}]:{port}" if ":" in h else f"{h}:{port}" for h, port in addresses)

    @property
    def url(self) -> str:
        """The first server's `http://` URL, or the `shoal://` URL of a whole Shoal cluster."""
        hosts = self.address if self._scheme == "shoal" else self.address.partition(",")[0]
        return f"{self._scheme}://{hosts}"

    @property
    def servers(self) -> tuple[RunningServer, ...]:
        """The individual servers, for faults that affect only one of them."""
        return tuple(RunningServer(self._control, self._scheme, index) for index in self._indexes)

    def reset(self) -> None:
        """Restart the whole cluster with an empty store and no faults.

        Revisions start again and sessions are lost, so create new clients afterwards.

        Raises:
            ValueError: The settings name a data directory, which is never deleted.
        """
        self._control.call("reset")
        self.host, self.port = self._control.addresses[self._indexes[0]]

    def stop(self) -> None:
        """Stop the server; connections are refused until `start` is called."""
        self._control.call("stop", self._indexes)

    def start(self) -> None:
        """Restart the server with its data after `stop`; do nothing if it is running.

        If a majority of the cluster is then running, wait until it serves requests.
        """
        self._control.call("start", self._indexes)
        self.host, self.port = self._control.addresses[self._indexes[0]]

    def cut(self) -> None:
        """Stall all requests and responses until `heal` is called; clients can still connect."""
        self._control.call("inject", self._indexes, "cut")

    def slow(self, seconds: float) -> None:
        """Delay every request and every response by `seconds`, until `heal` is called."""
        if not 0 <= seconds < inf:
            raise ValueError(f"seconds must be finite and not negative, not {seconds!r}")
        self._control.call("inject", self._indexes, "slow", seconds)

    def heal(self) -> None:
        """End the network faults from `cut` and `slow`, and deliver the data that was held back."""
        self._control.call("inject", self._indexes, "heal")


@contextmanager
def run_server(kind: str, servers: int, options: Mapping[str, Any]) -> Iterator[RunningServer]:
    """Run servers of a kind in `shoal.runtime.servers.common.hosting.KINDS` in a child process."""
    with child_process(kind) as child:
        child.call("open", kind, servers, options)
        yield RunningServer(child, "shoal" if kind == "shoal" else "http")
