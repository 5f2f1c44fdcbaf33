"""The simulator's exceptions, and the check for errors that an injected fault can cause."""

from __future__ import annotations

import asyncio
from typing import Any, Final, NoReturn

from shoal.errors import ShoalError

_INJECT: Final = "pass the operation to the program as a function, so that the test can replace it"

#: Maps each feature that cannot be simulated to the advice in its `CannotSimulate` message.
_ADVICE: Final = {
    "a blocking call in an async function": "await the asynchronous equivalent, or run the call "
    "with `asyncio.to_thread`",
    "a wait outside of virtual time": f"{_INJECT}, and do not hold a library's lock while waiting",
    "an alarm signal": "use `asyncio.timeout`, `shoal.sync.timeout` or `threading.Timer`",
    "a subprocess": _INJECT,
    "an `os.exec*` call": "exit with code 1 so that the simulator restarts the program, "
    f"or {_INJECT}",
    "a signal to a process file descriptor": "use `os.kill`",
    "a host outside the simulation": "connect to a simulated host (n1, n2, ...), start a stand-in "
    f'server in the test and connect to the host "test", or {_INJECT}',
    "a grpcio channel or server": "grpcio opens real sockets in C. For etcd, use "
    f'`shoal.connect("etcd://...")`, which is simulated; for other services, {_INJECT}',
    "a pyzmq socket": "pyzmq opens real sockets in C. Use asyncio's streams or datagram "
    f"endpoints, which are simulated, or {_INJECT}",
    "a Unix socket": "use TCP on 127.0.0.1",
    "this type of socket": "use TCP or UDP",
    "a socket made from a descriptor": "pass the socket object itself; for TLS use an asyncio "
    "client or server, or plain TCP",
    "a real file descriptor": "create the socket inside the program, and use `socket.socketpair` "
    "or a queue instead of a pipe",
}

#: The base classes of network errors that do not derive from `OSError`, as pairs of a library and a
#: class name.
_NETWORK_ERRORS: Final = frozenset(
    {
        ("aiohttp", "ClientConnectionError"),
        ("aiohttp", "ClientPayloadError"),
        ("anyio", "BrokenResourceError"),
        ("http", "IncompleteRead"),
        ("httpx", "TransportError"),
        ("websockets", "ConnectionClosed"),
    }
)


class CannotSimulate(BaseException):
    """The program used a feature that the simulator does not provide, such as a subprocess.

    The class does not derive from `Exception`, so `except Exception` in a program does not catch
    it.
    """


class Stuck(AssertionError):
    """The simulation is deadlocked: every task is waiting, and no timer or packet is pending."""


class NoFaultsWarning(UserWarning):
    """A test passed, but no fault was injected in any of its seeds."""


class UncheckedConditionWarning(UserWarning):
    """A `sometimes` condition was never true in a Hypothesis scenario, but the test passed."""


def refuse(what: str, loop: Any = None, *, where: str = "") -> NoReturn:
    """Raise `CannotSimulate`, and fail the test even if the program catches the exception.

    Args:
        what: The feature that cannot be simulated: a key of `_ADVICE`.
        loop: The simulation's event loop; required if the caller does not run on that loop's
            thread.
        where: A detail to add to the message, such as a network address or a source line that the
            traceback does not show.
    """
    place = f" ({where})" if where else ""
    error = CannotSimulate(f"{what}{place} cannot be simulated: {_ADVICE[what]}")
    here: Any = loop or asyncio.get_running_loop()
    here.fail(error)
    raise error


def is_operational(error: BaseException) -> bool:
    """Return whether an injected fault can cause `error` in a correct program.

    For an exception group, return whether a fault can cause every exception in the group.
    """
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_operational, error.exceptions))
    return isinstance(
        error, ShoalError | OSError | asyncio.IncompleteReadError | asyncio.CancelledError
    ) or any(
        (kind.__module__.partition(".")[0], kind.__name__) in _NETWORK_ERRORS
        for kind in type(error).__mro__
    )


def describe(error: BaseException) -> str:
    """Return an exception's type name and the first line of its message.

    For an exception group, join the distinct descriptions of the group's exceptions.
    """
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(map(describe, error.exceptions)))
    return f"{type(error).__name__}: {error}".partition("\n")[0]
