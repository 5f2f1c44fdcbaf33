"""Allocates free ports for servers whose ports must be known before they start.

Linux assigns ephemeral ports from 32768 upwards, so only lower ports are used. To prevent two test
processes from choosing the same port, each port has a byte in a shared file. A process locks that
byte until it exits.
"""

from __future__ import annotations

import errno
import os
import sys
from itertools import cycle, islice
from random import SystemRandom
from tempfile import gettempdir

from memberlist import Address
from shoal.base.net.addresses import format_address
from shoal.drivers.shared import bind, local_address

_FIRST, _COUNT = 12_000, 20_000
_PORTS = islice(cycle(range(_FIRST, _FIRST + _COUNT)), SystemRandom().randrange(_COUNT), None)
_TAKEN = {errno.EADDRINUSE, errno.EAGAIN, errno.EACCES}

if sys.platform == "win32":  # where the tests run in one process

    def _claim(port: int) -> None:
        pass

else:
    import fcntl

    _LOCKS = os.open(
        f"{gettempdir()}/shoal-test-ports-{os.getuid()}", os.O_RDWR | os.O_CREAT, 0o600
    )

    def _claim(port: int) -> None:
        fcntl.lockf(_LOCKS, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)


def free_address(host: str = "127.0.0.1") -> Address:
    """Return an address whose port is free for both UDP and TCP."""
    while True:
        port = next(_PORTS)
        try:
            _claim(port)
            udp, tcp = bind(host, port)
        except OSError as error:
            if error.errno in _TAKEN:
                continue
            raise
        address = local_address(tcp)
        udp.close()
        tcp.close()
        return address


def free_port() -> int:
    """Return a free port on 127.0.0.1."""
    return free_address()[1]


def free_place() -> str:
    """Return a free address as a `host:port` string."""
    return format_address(free_address())
