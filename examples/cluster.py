"""Run several members over real sockets, inject faults, and show how the members detect them.

    python cluster.py                              # a cluster of five members
    python cluster.py --join 10.0.0.5:7946         # in an existing Serf pool
    python cluster.py --members 1 --join HOST:PORT --duration 3600

Each member is one `Memberlist` on the asyncio driver. The demonstration pauses, kills and restarts
members, and makes them leave. The timeline shows which member detected each change, and how. On
Ctrl-C, all members leave gracefully. The installed equivalent is `shoal cluster`.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence

from shoal.command.cluster import play
from shoal.process.arguments import Parser, address, bind_address, count, seconds, secret
from shoal.serf.settings import PROFILES


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the example; return the exit code."""
    parser = Parser(prog="cluster.py", description=(__doc__ or "").partition("\n")[0])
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
    try:
        return play(parser.parse_args(arguments), parser)
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
