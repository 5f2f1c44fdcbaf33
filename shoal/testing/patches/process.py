"""Per-process state in a simulation: environment, host name, process ID and hash seed."""

from __future__ import annotations

import builtins
import os
import platform
import socket
import sys
import uuid
from collections.abc import Iterator, Mapping, MutableMapping
from hashlib import blake2b
from typing import Any, Final
from weakref import WeakKeyDictionary

from shoal.testing.patches.imports import is_program_file
from shoal.testing.patches.state import Running, replacing
from shoal.testing.sim.process import Process, outside, program

_ENVIRON: Final = os.environ
_HASH: Final = hash
_UNAME: Final[Any] = getattr(os, "uname", None)
_PLATFORM: Final = platform.uname
_UUID1: Final = uuid.uuid1


class Environment(MutableMapping[str, str]):
    """Replaces `os.environ`: each process starts with a copy of the test's variables."""

    def __init__(self) -> None:
        self._own: WeakKeyDictionary[Process, dict[str, str]] = WeakKeyDictionary()

    def _here(self) -> MutableMapping[str, str]:
        process = program()
        if process is None:
            return _ENVIRON
        if process not in self._own:
            self._own[process] = dict(_ENVIRON)
        return self._own[process]

    def __getitem__(self, name: str) -> str:
        return self._here()[name]

    def __setitem__(self, name: str, value: str) -> None:
        if not isinstance(value, str):
            raise TypeError(f"str expected, not {type(value).__name__}")
        self._here()[name] = value

    def __delitem__(self, name: str) -> None:
        del self._here()[name]

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._here()))

    def __len__(self) -> int:
        return len(self._here())

    def __repr__(self) -> str:
        return repr(self._here())

    def copy(self) -> dict[str, str]:
        """Return the calling process's environment variables as a new `dict`."""
        return dict(self)

    def __or__(self, other: Mapping[str, str]) -> dict[str, str]:
        return {**self, **other}

    def __ror__(self, other: Mapping[str, str]) -> dict[str, str]:
        return {**other, **self}


# --- identity


def _host() -> Any:
    process = program()
    assert process is not None
    return Running.world.hosts[process.host]


def _pid() -> int:
    process = program()
    assert process is not None
    return int(1000 * _host().number + process.life)


def _uname() -> Any:
    system, _, *rest = _UNAME()
    return os.uname_result((system, _host().name, *rest))


def _platform() -> platform.uname_result:
    name = _host().name
    with outside():
        real = _PLATFORM()
        found = platform.uname_result(real.system, name, real.release, real.version, real.machine)
        vars(found)["processor"] = real.processor  # which starts a subprocess
    return found


def _mac_address() -> int:
    return int(0x020000000000 + _host().number)  # from the locally administered range


def _uuid1(node: int | None = None, clock_seq: int | None = None) -> uuid.UUID:
    return _UUID1(_mac_address() if node is None else node, clock_seq)


# --- hash

#: The hash functions that depend on the interpreter's hash seed.
_SEEDED: Final = (str.__hash__, bytes.__hash__, tuple.__hash__, frozenset.__hash__)


def _hash(value: object, /) -> int:
    """Simulate `hash()` with a different hash seed for each simulated process.

    Only explicit `hash()` calls in the program are affected, not the iteration order of sets.
    """
    caller = sys._getframe(1)  # noqa: SLF001 - there is no other way
    if (
        caller.f_code.co_name == "__hash__"  # sets and dicts compare it with the real hash
        or (process := program()) is None
        or not is_program_file(caller.f_globals.get("__file__") or "")
    ):
        return _HASH(value)
    return _keyed_hash(value, Running.key + f"{process.host}.{process.life}".encode())


def _keyed_hash(value: object, key: bytes) -> int:
    if type(value).__hash__ not in _SEEDED:
        return _HASH(value)
    if isinstance(value, tuple):
        return _HASH(tuple(_keyed_hash(each, key) for each in value))
    if isinstance(value, frozenset):
        return _HASH(frozenset(_keyed_hash(each, key) for each in value))
    data = value.encode(errors="surrogatepass") if isinstance(value, str) else value
    assert isinstance(data, bytes)
    return int.from_bytes(blake2b(data, digest_size=8, key=key[:64]).digest(), "big", signed=True)


_FUNCTIONS: Final[tuple[tuple[Any, str, Any], ...]] = (
    (os, "getpid", _pid),
    (os, "uname", _uname),
    (platform, "uname", _platform),
    (socket, "gethostname", lambda: _host().name),
    (socket, "getfqdn", lambda name="": name or _host().name),
    (uuid, "getnode", _mac_address),
    (uuid, "uuid1", _uuid1),
)

CHANGES: Final = (
    (os, "environ", Environment()),
    # With PYTHONHASHSEED=0 all real processes have the same hashes, too.
    *([(builtins, "hash", _hash)] if sys.flags.hash_randomization else []),
    *(replacing(*each, when=program) for each in _FUNCTIONS if hasattr(*each[:2])),
)
