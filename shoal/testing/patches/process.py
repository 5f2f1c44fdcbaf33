"""What a simulated process is called: the name and the address of its host, and its number."""

from __future__ import annotations

import os
import platform
import socket
import uuid
from typing import Any, Final

from shoal.testing.errors import refuse
from shoal.testing.sim.host import Host, current
from shoal.testing.sim.loop import HERE
from shoal.testing.sim.thread import outside


def _host() -> Host | None:
    """Return the host whose program runs; None for the test."""
    here = HERE.get()
    return None if here is None or here.process.is_test else current()


def _number(host: Host) -> int:
    return int(host.address.rpartition(".")[2])


def _pid() -> int:
    """Return another number for each life of each host."""
    host = _host()
    return _REAL_PID() if host is None else 1000 * _number(host) + host.process.life


def _hostname() -> str:
    host = _host()
    return _REAL_HOSTNAME() if host is None else host.name


def _full_name(name: str = "") -> str:
    return _REAL_FULL_NAME(name) if _host() is None else name or _hostname()


def _address(name: str) -> str:
    """Look up a host."""
    host = _host()
    if host is None:
        return _REAL_ADDRESS(name)
    if name in ("", "localhost"):
        return host.address
    if name not in host.world.hosts:
        refuse("the network", host.world.loop)
    found: str = host.world.hosts[name].address
    return found


def _uname() -> Any:
    system, name, *rest = _REAL_UNAME()
    return os.uname_result((system, _hostname() if _host() else name, *rest))


def _platform() -> platform.uname_result:
    real = _REAL_PLATFORM()
    if _host() is None:
        return real
    found = platform.uname_result(
        real.system, _hostname(), real.release, real.version, real.machine
    )
    with outside():
        vars(found)["processor"] = real.processor  # which asks a subprocess
    return found


def _uuid1(node: int | None = None, clock_seq: int | None = None) -> uuid.UUID:
    """Return one with the virtual time; what the system generates has the real one."""
    host = _host()
    if host is not None and node is None:
        node = 0x020000000000 + _number(host)  # an address that nobody makes cards with
    return _REAL_UUID1(node, clock_seq)


_REAL_PID: Final = os.getpid
_REAL_HOSTNAME: Final = socket.gethostname
_REAL_FULL_NAME: Final = socket.getfqdn
_REAL_ADDRESS: Final = socket.gethostbyname
_REAL_UNAME: Final[Any] = getattr(os, "uname", None)
_REAL_PLATFORM: Final = platform.uname
_REAL_UUID1: Final = uuid.uuid1

#: What is replaced: a module, a name of it, and the simulated thing.
CHANGES: Final = (
    (os, "getpid", _pid),
    (os, "uname", _uname),
    (platform, "uname", _platform),
    (socket, "gethostname", _hostname),
    (socket, "getfqdn", _full_name),
    (socket, "gethostbyname", _address),
    (uuid, "uuid1", _uuid1),
)
