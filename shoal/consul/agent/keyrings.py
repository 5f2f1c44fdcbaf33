"""The keys of gossip in all pools: one pool in each datacenter, and one of all servers.

They are changed together, since one key is configured for both kinds of pool.
"""

from __future__ import annotations

import asyncio

import msgpack
from attrs import astuple, frozen

from serfevents import KeyChange, KeysAnswered
from shoal.consul.agent.keyring_member import KeyringMember
from shoal.consul.errors import ConsulError
from shoal.consul.wan.pool import WanPool
from shoal.errors import ShoalError
from shoal.node.client.client import StoreClient
from shoal.node.wire.messages import RequestKind


@frozen
class PoolAnswered:
    """The answers of the members of one pool.

    Attributes:
        datacenter: The pool's datacenter; for the pool of all servers, that of the server we asked.
        is_wide: Whether it is the pool of all datacenters' servers.
        answered: The answers.
    """

    datacenter: str
    is_wide: bool
    answered: KeysAnswered


async def in_pools(
    home: str,
    node: KeyringMember,
    pool: WanPool | None,
    token: str,
    change: KeyChange | None,
    key: bytes,
) -> list[PoolAnswered]:
    """Have members change a key, or list their keys if `change` is None.

    Args:
        home: Our datacenter.
        node: Our node.
        pool: The pool of all datacenters' servers, to include it and the other datacenters.
        token: The secret by which other datacenters check the rights.
        change: The change.
        key: The key.

    Raises:
        ConsulError: A datacenter doesn't answer.
    """
    if pool is None:
        return [PoolAnswered(home, False, await node.gossip_keys(change, key))]
    others = [name for name in pool.datacenters if name != home]
    wide, near, far = await asyncio.gather(
        pool.gossip_keys(change, key),
        node.gossip_keys(change, key),
        asyncio.gather(
            *(
                by_server(pool.requests(name), token, change, key, everywhere=False)
                for name in others
            )
        ),
    )
    ours = [PoolAnswered(home, True, wide), PoolAnswered(home, False, near)]
    return [*ours, *(answer for answers in far for answer in answers)]


async def by_server(
    requests: StoreClient, token: str, change: KeyChange | None, key: bytes, *, everywhere: bool
) -> list[PoolAnswered]:
    """Have a server do the same, in its datacenter's pool or in all.

    Raises:
        ConsulError: It doesn't answer.
    """
    asked = ("keys", token, None if change is None else change.value, key, everywhere)
    try:
        answer = await requests.read(msgpack.packb(asked), kind=RequestKind.RELAY)
    except ShoalError as error:
        raise ConsulError(500, f"rpc error making call: {error}") from None
    return [
        PoolAnswered(datacenter, is_wide, KeysAnswered(*fields))
        for datacenter, is_wide, fields in msgpack.unpackb(answer, use_list=False)
    ]


def encode_answers(answers: list[PoolAnswered]) -> bytes:
    """Return answers as `by_server` reads them."""
    return bytes(msgpack.packb([astuple(answer) for answer in answers]))
