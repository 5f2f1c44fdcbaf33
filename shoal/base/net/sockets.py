"""Creates TCP and Unix sockets, and sets their options.

Every TCP socket from this module has `TCP_NODELAY`. Without that option, a small write that follows
another write can wait about 40 ms for the peer's delayed acknowledgement. asyncio sets the option
on the sockets that asyncio creates from a host and a port, but not on connections accepted by a
listener from `socket.create_server`.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from shoal.base.platforms import unix_socket

#: The errors for an address, or an IP version, that this machine lacks.
UNAVAILABLE: Final = errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT


def _configure(sock: socket.socket) -> socket.socket:
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except OSError:
        sock.close()
        raise
    return sock


def tcp_socket(family: socket.AddressFamily) -> socket.socket:
    """Return an unbound TCP socket. Connections accepted from the socket inherit its options."""
    return _configure(socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP))


def tcp_listener(
    address: tuple[Any, ...],
    family: socket.AddressFamily,
    *,
    backlog: int | None = None,
    dualstack: bool = False,
) -> socket.socket:
    """Return a listening TCP socket. Accepted connections inherit its options.

    Raises:
        OSError: The address cannot be bound, for example because the port is in use.
    """
    created = socket.create_server(
        address, family=family, backlog=backlog, dualstack_ipv6=dualstack
    )
    # Specify the protocol, so that asyncio also sets `TCP_NODELAY` on connections that arrived
    # before the option was set.
    return _configure(
        socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP, created.detach())
    )


def tcp_listeners(found: Iterable[tuple[Any, ...]]) -> list[socket.socket]:
    """Return a listener for each result of `getaddrinfo` whose address this machine has.

    Raises:
        OSError: An address cannot be bound, or this machine has none of them.
    """
    cause = OSError(errno.EADDRNOTAVAIL, "the host name does not resolve")
    listeners = []
    with ExitStack() as stack:
        for family, *_, target in dict.fromkeys(found):
            try:
                listeners.append(stack.enter_context(tcp_listener(target, family)))
            except OSError as error:
                if error.errno not in UNAVAILABLE:
                    raise
                cause = error
        if not listeners:
            raise cause
        stack.pop_all()
    return listeners


def tcp_connection(address: tuple[str, int], timeout: float) -> socket.socket:
    """Open a blocking TCP connection.

    Raises:
        OSError: The connection failed or timed out.
    """
    return _configure(socket.create_connection(address, timeout))


def unix_listener(path: str, *, backlog: int) -> socket.socket:
    """Return a listening Unix socket, replacing any stale socket file from a dead process.

    Raises:
        OSError: The path is in use or cannot be created.
    """
    if Path(path).is_socket():
        with unix_socket() as probe:
            probe.setblocking(False)
            if probe.connect_ex(path) == errno.ECONNREFUSED:
                Path(path).unlink()
    listener = unix_socket()
    try:
        listener.bind(path)
        listener.listen(backlog)
    except OSError:
        listener.close()
        raise
    return listener
