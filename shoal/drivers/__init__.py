"""Drivers, which run a state machine on an event loop or on threads.

`RaftDriver` runs a replicated application on asyncio. `asyncio_driver`, `selectors_driver` and
`threads_driver` run a gossip state machine on UDP and TCP.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shoal.drivers.raft_driver.driver import RaftDriver
    from shoal.drivers.raft_driver.errors import RequestError
    from shoal.drivers.raft_driver.status import ServerStatus

__all__ = ["RaftDriver", "RequestError", "ServerStatus"]

_HOMES = {"RaftDriver": "driver", "RequestError": "errors", "ServerStatus": "status"}


def _load(name: str) -> object:
    """Load Raft on first use, so that a program with gossip alone starts quickly."""
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.raft_driver.{_HOMES[name]}"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would otherwise accept any name
    __getattr__ = _load
