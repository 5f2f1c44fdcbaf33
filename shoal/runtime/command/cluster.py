"""`shoal cluster`: run several members over real sockets, and inject a series of faults."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Sequence

from shoal.base.process.arguments import Parser, address, count, seconds
from shoal.drivers.exposure import check_exposure
from shoal.runtime.command.demos.cluster.play import Options, run
from shoal.runtime.process.arguments import bind_address, secret
from shoal.runtime.serf.settings import PROFILES


def main(arguments: Sequence[str], program: str) -> int:
    parser = Parser(
        prog=program,
        description="Run several members over real sockets. The command pauses, kills and restarts "
        "members, and makes members leave. A timeline shows which member detected each "
        "event, and how.",
    )
    add = parser.add_argument
    add("--members", type=count, default=5, metavar="N", help="how many members to run (default 5)")
    add(
        "--join",
        type=address,
        action="append",
        default=[],
        metavar="HOST:PORT",
        help="join the existing cluster of the member at this address; may be repeated",
    )
    add(
        "--pool",
        choices=("serf", "memberlist"),
        default="serf",
        help="protocol of the cluster to join: Serf, or plain memberlist (default serf)",
    )
    add("--key", type=secret, metavar="BASE64", help="encrypt gossip with this key")
    add("--plaintext", action="store_true", help="allow a --bind beyond loopback without a key")
    add(
        "--bind",
        type=bind_address,
        default=("127.0.0.1", 0),
        metavar="HOST[:PORT]",
        help="address to bind (default: 127.0.0.1, free ports); members use consecutive ports, "
        "starting at PORT",
    )
    add("--name", default="shoal", help="members are called NAME-1, NAME-2, ... (default shoal)")
    add(
        "--profile",
        choices=tuple(PROFILES),
        default="local",
        help="gossip timing profile (default local)",
    )
    add("--seed", type=int, default=None, help="seed for choosing the members that fail")
    add(
        "--duration",
        type=seconds,
        default=20.0,
        metavar="SECONDS",
        help="leave the cluster after this long (default 20)",
    )
    options = parser.parse_args(arguments)
    check(options, parser)
    names = (attribute.name for attribute in Options.__attrs_attrs__)
    chosen = {name: getattr(options, name) for name in names}
    chosen["join"] = tuple(options.join)
    return asyncio.run(run(Options(**chosen), parser.prog))


def check(options: argparse.Namespace, parser: Parser) -> None:
    """Exit with a usage error if `--bind` or `--name` cannot be used."""
    last_port = options.bind[1] + options.members - 1
    if last_port > 65535:
        parser.error(
            f"argument --bind: the last member would have port {last_port}, but the maximum is "
            "65535"
        )
    try:
        remedy = "set --key or, on a private network, --plaintext"
        check_exposure(
            options.bind[0], remedy, has_key=bool(options.key), plaintext=options.plaintext
        )
    except ValueError as error:
        parser.error(str(error))
    if not options.name or len(options.name.encode()) > 100:
        parser.error("argument --name: must be 1 to 100 bytes")
