"""Gossip key operations across all pools: each datacenter's LAN pool, and the WAN pool.

The keys of all pools change together, because the LAN and WAN pools share one `encrypt` setting.
"""

from __future__ import annotations

import asyncio

import msgpack
from attrs import astuple, frozen

from serfevents import KeyChange, KeysAnswered
from shoal.errors import ShoalError
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.servers.consul.agent.gossip_keys import GossipKeys
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.wan.pool import WanPool


@frozen
class PoolAnswered:
    """The responses of one gossip pool's members to a keyring operation.

    Attributes:
        datacenter: The pool's datacenter; for the WAN pool, the datacenter of the server that ran
            the operation.
        is_wide: Whether this is the WAN pool, which contains the servers of all
            datacenters.
        answered: The members' combined responses.
    """

    datacenter: str
    is_wide: bool
    answered: KeysAnswered


async def in_pools(
    home: str,
    node: GossipKeys,
    pool: WanPool | None,
    token: str,
    change: KeyChange | None,
    key: bytes,
) -> list[PoolAnswered]:
    """Run a gossip keyring operation, and return the responses from each gossip pool.

    Args:
        home: The name of the local datacenter.
        node: The local node.
        pool: The WAN pool. If None, the operation runs only in the local LAN pool. Otherwise the
            operation also runs in the WAN pool and in the LAN pools of the other datacenters.
        token: The secret of the ACL token that authorises the operation in the other datacenters.
        change: The operation on `key`: install, use or remove. If None, the members' keys are
            listed instead.
        key: The gossip encryption key; ignored if `change` is None.

    Raises:
        ConsulError: Another datacenter does not respond, or denies the request.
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
    """Send a gossip keyring operation to a server, and return the result for each gossip pool.

    If `everywhere` is false, the server runs the operation in its datacenter's LAN pool. Otherwise
    the server runs the operation in the WAN pool and in every datacenter's LAN pool.

    Raises:
        ConsulError: The server does not respond, or denies the request.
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
    """Encode each gossip pool's responses to a keyring operation as msgpack.

    The agent that requested the operation decodes these bytes in the function `by_server`.
    """
    return bytes(msgpack.packb([astuple(answer) for answer in answers]))
