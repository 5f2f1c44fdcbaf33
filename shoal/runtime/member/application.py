"""`Application`: the hooks of a program that embeds a member, such as the Consul agent."""

from __future__ import annotations

from typing import Any

from memberlist import Keyring
from shoal.drivers.asyncio_driver import Driver
from shoal.errors import NotRunning

# ruff: noqa: ARG002 - the arguments are for subclasses


class Application:
    """The hooks that a `MemberCore` calls, on its event loop.

    Attributes:
        driver_class: The class that performs the gossip I/O.
    """

    driver_class: type[Driver[Any]] = Driver

    def on_starting(self, keys: tuple[bytes, ...]) -> None:
        """Prepare a start, before any socket is opened; raise `CannotStart` to abort it."""

    def gossip_options(self, keys: tuple[bytes, ...]) -> dict[str, Any]:
        """Return the `SerfAgent` arguments for encryption and admission, given the `keys`."""
        return {"keyring": Keyring(keys) if keys else None}

    def on_listening(self, driver: Driver[Any]) -> None:
        """Configure the instance of `driver_class`, once it has bound the gossip port."""

    def on_output(self, output: object) -> bool:
        """Observe an output of the gossip state machine; return True to consume it."""
        return False

    def on_failed(self, reason: NotRunning) -> None:
        """React to an unexpected stop, for example after a disk error or a name conflict."""
