"""`shoal store versions`: show the versions of replicated behaviour, and hold back activation."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser
from shoal.base.process.terminal import table, terminal_width
from shoal.command.flags import add_cluster
from shoal.runtime.command.store.connection import operate
from shoal.runtime.node.admin.client import AdminClient
from shoal.runtime.node.admin.messages import LEADER, HoldVersions, Overview
from shoal.runtime.node.state.replica import STORE


def versions(parser: Parser, arguments: Sequence[str]) -> int:
    """Run `shoal store versions`."""
    parser.description = (
        "Show the active version of the store and of each object, and the versions that each "
        "server supports. The leader activates a version once every server supports it. After "
        "that, a server cannot return to a release without that version."
    )
    choice = parser.add_mutually_exclusive_group()
    for flag, held, about in (
        ("--hold", True, "activate nothing, so that an upgrade can be rolled back"),
        ("--release", False, "end the hold"),
    ):
        choice.add_argument(flag, dest="held", action="store_const", const=held, help=about)
    add_cluster(parser)
    options = parser.parse_args(arguments)

    async def run(admin: AdminClient) -> Overview:
        if options.held is not None:
            await admin.call(LEADER, HoldVersions(options.held), type(None))
        return await admin.status()

    overview = operate(parser, options, run)
    servers = [server for server in overview.servers if server.role != "none"]
    names = {STORE, *overview.active_versions}.union(*(it.supported_versions for it in servers))
    rows = [
        [
            printable(name),
            str(overview.active_versions.get(name, 1)),
            *("{}-{}".format(*it.supported_versions.get(name, (1, 1))) for it in servers),
        ]
        for name in sorted(names)
    ]
    heads = ("state", "active", *(printable(server.name) for server in servers))
    print(table(heads, rows, terminal_width()))
    print("\nActivation is held." if overview.versions_held else "\nActivation is automatic.")
    return 0
