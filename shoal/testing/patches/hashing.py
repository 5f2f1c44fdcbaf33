"""`hash` of texts: each simulated process has its own, as Python draws one when it starts.

The order of a set stays that of this process.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from hashlib import blake2b
from typing import Final

from shoal.testing.patches.imports import is_own
from shoal.testing.sim.loop import HERE

_REAL: Final = hash

#: How texts have a hash, and what consists of them.
_DRAWN: Final = (str.__hash__, bytes.__hash__, tuple.__hash__, frozenset.__hash__)


def hasher(seed: Callable[[], bytes]) -> Callable[[object], int]:
    """Return what programs have as `hash`.

    Args:
        seed: Returns what makes it another one with each simulation.
    """
    if not sys.flags.hash_randomization:  # `PYTHONHASHSEED=0`, as whoever relies on it sets it
        return hash

    def hashed(value: object, /) -> int:
        here, caller = HERE.get(), sys._getframe(1)  # noqa: SLF001 - there is no other way
        if (
            here is None
            or here.process.is_test
            or caller.f_code.co_name == "__hash__"  # sets and dicts compare it with the real one
            or not is_own(caller.f_globals.get("__file__") or "")
        ):
            return _REAL(value)
        return _hash(value, seed() + f"{here.process.host}.{here.process.life}".encode())

    return hashed


def _hash(value: object, key: bytes) -> int:
    """Return the hash of a value, in which that of all texts depends on a key."""
    if type(value).__hash__ not in _DRAWN:
        return _REAL(value)
    if isinstance(value, tuple):
        return _REAL(tuple(_hash(each, key) for each in value))
    if isinstance(value, frozenset):
        return _REAL(frozenset(_hash(each, key) for each in value))
    data = value.encode(errors="surrogatepass") if isinstance(value, str) else value
    assert isinstance(data, bytes)
    return int.from_bytes(blake2b(data, digest_size=8, key=key[:64]).digest(), "big", signed=True)
