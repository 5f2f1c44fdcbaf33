"""`shoal members`: list the members of a cluster, as one member sees them."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

from memberlist.node import Address, Node
from memberlist.wire.security import Keyring
from shoal.base.net.addresses import format_address
from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser
from shoal.base.process.terminal import table, terminal_width
from shoal.errors import Unreachable
from shoal.runtime.member.list_remote import list_remote_members
from shoal.runtime.member.remote_member import decode_member
from shoal.runtime.net.race import AllFailed, addresses_of, race
from shoal.runtime.node.cluster.server_tag import TAG, parse_server
from shoal.runtime.process.arguments import add_place


def main(arguments: Sequence[str], program: str) -> int:
    """Print a line for each member; return the exit code."""
    parser = Parser(
        prog=program,
        description="List the members of a cluster of Shoal, Serf, Consul or plain memberlist. "
        "The command queries one member without joining the cluster.",
    )
    add_place(parser)
    options = parser.parse_args(arguments)
    nodes = asyncio.run(_list_members(options.at, options.key))
    rows = [describe(node) for node in sorted(nodes, key=lambda node: node.name)]
    print(table(("name", "address", "state", "store", "tags"), rows, terminal_width()))
    return 0


def describe(node: Node) -> tuple[str, ...]:
    """Return a member's table row: name, address, state, store port and tags.

    The store port is empty if the member is not a server of the store.
    """
    known = dict(decode_member(node).tags)
    server = parse_server(known.pop(TAG, ""))
    store = "" if server is None else f":{server.port}"
    tags = " ".join(f"{name}={value}" for name, value in known.items())
    state = node.state.name.lower()
    return printable(node.name), format_address(node.address), state, store, printable(tags)


async def _list_members(names: Sequence[Address], keys: Sequence[bytes] | None) -> tuple[Node, ...]:
    ring = Keyring(keys or ())

    async def query(name: Address) -> tuple[Node, ...]:
        addresses = await addresses_of(name)
        addresses = addresses if len(addresses) > 1 else [name]
        attempts = [partial(list_remote_members, each, key=ring) for each in addresses]
        return await race(attempts, Unreachable)

    try:
        return await race([partial(query, name) for name in names], Unreachable)
    except AllFailed as failed:
        raise Unreachable(str(failed)) from failed.errors[0].__cause__
