"""Seeds, the addresses used to join a cluster; host names are resolved on every attempt."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import threading
from collections.abc import Collection, Iterable
from contextlib import suppress
from socket import getaddrinfo
from typing import TypeAlias, TypeGuard

from memberlist import Address, parse_address
from memberlist.node import canonical
from shoal.base.net.addresses import format_address

#: The default gossip port. Source: memberlist's and Serf's default.
DEFAULT_PORT = 7946

#: The average number of members per cluster that contact the seeds in each periodic join round.
SEARCHES = 2

#: The maximum number of resolved addresses that one join attempt contacts. A DNS name may resolve
#: to any number of addresses.
ADDRESSES_MAX = 64


#: Addresses of members: strings such as `HOST:PORT`, or the `address` of a member.
Seeds: TypeAlias = Iterable[str | Address] | Address


def parse_seeds(seeds: Seeds) -> tuple[Address, ...]:
    """Parse seeds given as `HOST` or `HOST:PORT`, where `HOST` is a name or an IP address.

    Raises:
        TypeError: `seeds` is neither an `Address` nor an iterable of strings or addresses.
        ValueError: A seed is not an address.

    >>> parse_seeds(["db.internal", "10.0.0.5:7000"])
    (('db.internal', 7946), ('10.0.0.5', 7000))
    """
    if isinstance(seeds, str):
        if "://" in seeds:
            _parse_seed(seeds)
        raise TypeError(f"join takes a list of addresses, such as [{seeds!r}], not one string")
    if not isinstance(seeds, Iterable):
        raise TypeError(f"join takes a list of addresses, not {seeds!r}")
    return tuple(map(_parse_seed, [seeds] if _is_address(seeds) else seeds))


def _is_address(seed: object) -> TypeGuard[Address]:
    return isinstance(seed, tuple) and tuple(map(type, seed)) == (str, int)


def _parse_seed(seed: object) -> Address:
    if _is_address(seed):
        seed = format_address(seed)
    if not isinstance(seed, str):
        raise TypeError(f"join takes strings such as 'db.internal:7946', not {seed!r}")
    if "://" in seed:
        raise ValueError(
            "join takes HOST:PORT of Shoal members, not a URL: to use a store by its URL, call"
            " shoal.connect('etcd://HOST:PORT') or shoal.connect('shoal://HOST:PORT')"
        )
    return parse_address(seed, DEFAULT_PORT)


def due(
    seeds: tuple[Address, ...], *, members: int, known: Collection[Address], chance: float
) -> tuple[Address, ...]:
    """Return the seed addresses that this member should contact in one periodic join attempt.

    A member that is alone contacts all seeds. In a larger cluster, only a few randomly chosen
    members contact the seeds in each interval, because a thousand concurrent joins would flood a
    seed.

    The chosen members skip each seed whose address is in `known`. The addresses of failed members
    are skipped too, because another cluster may now use those addresses. To reconnect to a failed
    member, `SerfAgent` instead sends a probe that contains the member's name.

    Args:
        seeds: All seeds.
        members: The number of members that are alive, including this member.
        known: The addresses of all known members, including failed members.
        chance: A random number from 0 to 1.

    >>> db, ip = ("db.internal", 7946), ("10.0.0.5", 7946)
    >>> due((db, ip), members=1, known=[ip], chance=0.9) == (db, ip)
    True
    >>> due((db, ip), members=10, known=[ip], chance=0.1)
    (('db.internal', 7946),)
    >>> due((db, ip), members=10, known=[], chance=0.9)
    ()
    """
    if members == 1:
        return seeds
    if chance * members > SEARCHES:
        return ()
    return tuple(seed for seed in seeds if canonical(seed) not in known)


async def resolve(seeds: Iterable[Address]) -> tuple[list[Address], dict[str, str]]:
    """Resolve the seeds; return the addresses, and an error message for each unresolved seed.

    At most `ADDRESSES_MAX` addresses are returned.
    """
    seeds = tuple(seeds)
    found: dict[Address, None] = {}
    failures: dict[str, str] = {}
    for seed, answer in zip(seeds, await asyncio.gather(*map(_look_up, seeds)), strict=True):
        if isinstance(answer, str):
            failures[format_address(seed)] = answer
        else:
            found.update(dict.fromkeys(answer))
    return list(found)[:ADDRESSES_MAX], failures


async def _look_up(seed: Address) -> list[Address] | str:
    """Return the addresses of one seed, or the reason why there are none."""
    with suppress(ValueError):  # not an IP address, so resolve the name
        ipaddress.ip_address(seed[0])
        return [seed]
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[list[Address] | str] = loop.create_future()

    def set_answer(found: list[Address] | str) -> None:
        if not answer.done():
            answer.set_result(found)

    def work() -> None:
        found = _ask_system(seed)
        with suppress(RuntimeError):  # the loop was closed meanwhile
            loop.call_soon_threadsafe(set_answer, found)

    # Avoid the event loop's executor, because a program waits for the executor at exit and DNS may
    # be slow.
    threading.Thread(target=work, name=f"resolve {seed[0]}", daemon=True).start()
    return await answer


def _ask_system(seed: Address) -> list[Address] | str:
    try:
        infos = getaddrinfo(*seed, type=socket.SOCK_STREAM)
    except UnicodeError:
        return "not a host name"
    except OSError as error:
        return f"not resolved: {error.strerror or error}"
    return [(str(info[4][0]), int(info[4][1])) for info in infos]
