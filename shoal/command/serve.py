"""`shoal serve`: one server of a replicated store. Servers discover each other by gossip."""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import re
import socket
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet

import raft
from memberlist import Address
from shoal import metrics
from shoal.errors import CannotStart, NotRunning, describe_os_error
from shoal.member.options import read_address
from shoal.net.addresses import format_address
from shoal.node.admin.service import REMOVED
from shoal.node.cluster.bootstrap import is_bootstrapped
from shoal.node.cluster.server_tag import ServerInfo, name_in
from shoal.node.core import NodeCore, is_disk_full
from shoal.node.node import Node
from shoal.process.arguments import Parser, byte_size, natural, seconds, secret, text, utf8
from shoal.process.garbage import collect_less_often, return_large_blocks
from shoal.process.logs import printed_log
from shoal.process.run import run

LOGGER = logging.getLogger("shoal.serve")

#: The prefix of the status line when this server is a voter that has caught up with a leader.
READY = "the store is ready"

#: The default Prometheus port, used if `--metrics` specifies no port.
METRICS = 9102

#: Seconds between checks of the store's availability.
CHECK_INTERVAL = 0.5


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    parser = Parser(
        prog=program,
        description="Run one server of a replicated store. Servers discover each other by gossip, "
        "and bootstrap a cluster once --expect servers are known. `shoal kv` and `shoal.Node` are "
        "clients of the store. Ctrl-C stops the server without removing it from the cluster.",
    )
    add_flags(parser)
    options = parser.parse_args(arguments)
    try:
        node = Node(
            options.name,
            directory=options.directory,
            expect=options.expect,
            store_port=options.store_port,
            advertise_store_port=options.advertise_store_port,
            bind=options.bind,
            advertise=options.advertise,
            join=options.join,
            key=options.key,
            profile=options.profile,
            tags=dict(options.tag),
            tls=tls_files(options),
            consensus=consensus(options.election_timeout),
            quota=options.quota,
            history_size=options.history_size,
        )
        port = read_address("metrics", options.metrics, METRICS) if options.metrics else None
    except ValueError as error:
        parser.error(with_flags(str(error)))
    with printed_log(options.log_level.upper()):
        collect_less_often()
        return_large_blocks()
        return run(serve(node, options.expect or 0, port))


def tls_files(options: argparse.Namespace) -> tuple[str, str, str] | None:
    """Return the paths of the CA, certificate and key files, or None if no TLS flag is given."""
    files = options.tls_ca_file, options.tls_cert_file, options.tls_key_file
    if any(files) and not all(files):
        raise ValueError("--tls-ca-file, --tls-cert-file and --tls-key-file must be given together")
    return files if any(files) else None


def consensus(election_timeout: float | None) -> raft.Config | None:
    """Return a Raft configuration whose heartbeat interval is a tenth of `election_timeout`.

    `election_timeout` is in seconds. If it is None, return None, which selects the defaults.
    """
    if election_timeout is None:
        return None
    if not 0.05 <= election_timeout <= 60:
        raise ValueError(f"--election-timeout must be 0.05 to 60 seconds, not {election_timeout:g}")
    return raft.Config(election_timeout=election_timeout, heartbeat_interval=election_timeout / 10)


def tag(value: str) -> tuple[str, str]:
    """Parse `NAME=VALUE`."""
    name, equals, rest = utf8(value).partition("=")
    if not name or not equals:
        raise argparse.ArgumentTypeError(f"{value!r} is not of the form NAME=VALUE")
    return name, rest


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add the command-line flags of `shoal serve` to `parser`."""
    add = parser.add_argument
    add("--directory", type=text, required=True, help="data directory; created if missing")
    add(
        "--name",
        type=text,
        default=socket.gethostname(),
        help="unique node name (default: the host name)",
    )
    add(
        "--bind",
        type=text,
        default="127.0.0.1:7946",
        metavar="HOST:PORT",
        help="the gossip address (default 127.0.0.1:7946); the store listens on the same host",
    )
    add(
        "--store-port",
        type=natural,
        default=0,
        metavar="PORT",
        help="the port of the store (default: a free port, advertised by gossip)",
    )
    add(
        "--advertise-store-port",
        type=natural,
        default=0,
        metavar="PORT",
        help="the store port to advertise, if it differs from --store-port",
    )
    add(
        "--advertise",
        type=text,
        metavar="HOST:PORT",
        help="the address to advertise, if it differs from --bind",
    )
    add(
        "--join",
        type=text,
        action="append",
        default=[],
        metavar="HOST:PORT",
        help="IP address or host name of a member to join; may be repeated",
    )
    add(
        "--expect",
        type=natural,
        metavar="N",
        help="number of servers needed to bootstrap a new cluster; use the same value on every "
        "server. By default, a server without --join bootstraps a cluster alone, and a server "
        "with --join is added to the existing cluster",
    )
    add(
        "--quota",
        type=byte_size,
        metavar="SIZE",
        help="maximum size of the keys and values, such as 2GiB, or 0 for no limit; use the same "
        "value on every server (default: unchanged; 256MiB for a new cluster)",
    )
    add(
        "--history-size",
        type=byte_size,
        metavar="SIZE",
        help="maximum size of the changes that watches can resume from; use the same value on "
        "every server (default: unchanged; initially 16MiB)",
    )
    add(
        "--key",
        type=secret,
        default=os.environ.get("SHOAL_KEY") or None,  # hidden from `ps`
        metavar="BASE64",
        help="encrypt gossip and connections to the store with this key (default: $SHOAL_KEY)",
    )
    for flag, what in (
        ("ca", "certificate authority for mutual TLS on the store's port (gossip uses --key)"),
        ("cert", "certificate of this server"),
        ("key", "private key of this server"),
    ):
        add(f"--tls-{flag}-file", type=text, metavar="PEM", help=what)
    add(
        "--tag",
        type=tag,
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a tag of this member; may be repeated",
    )
    add(
        "--election-timeout",
        type=seconds,
        metavar="SECONDS",
        help="time without a heartbeat from the leader before an election starts; use the same "
        "value on every server (default 1)",
    )
    add(
        "--metrics",
        type=text,
        metavar="HOST:PORT",
        help="serve http://HOST:PORT/metrics for Prometheus, and /ready for readiness checks; "
        "/ready returns 200 while this server is a voter that has caught up with a leader",
    )
    add(
        "--profile",
        choices=("lan", "wan", "local"),
        default="lan",
        help="gossip timing profile (default lan)",
    )
    levels = ("debug", "info", "warning", "error")
    add("--log-level", choices=levels, default="info", help="minimum log level (default info)")


async def serve(node: Node, expect: int, port: Address | None = None) -> int:
    """Run the server `node` until the task is cancelled or the server stops permanently.

    `expect` is the number of servers needed to bootstrap a cluster (`--expect`), or 0 if the option
    was not given. `port` is the address on which to serve metrics; None disables the metrics
    endpoint.
    """
    try:
        await node.start()
    except CannotStart as error:
        raise CannotStart(with_flags(str(error))) from error
    try:
        LOGGER.info("%s: %s", node.name, node.inspect(places))
        if port is not None:
            await offer_metrics(node, expect, port)
        logged = last = ""
        while True:
            state = state_of(node, expect)
            if state == last != logged:  # do not log transient states
                LOGGER.info("%s: %s", node.name, state)
                logged = state
            last = state
            await asyncio.sleep(CHECK_INTERVAL)
    except asyncio.CancelledError:  # a signal, which is the normal end of a server
        return 0
    finally:
        await node.close()
        LOGGER.info("%s: stopped", node.name)


async def offer_metrics(node: Node, expect: int, at: Address) -> None:
    def missing() -> str:
        state = state_of(node, expect)
        return "" if state.startswith(READY) else state

    try:
        await metrics.serve(node.metrics, *at, missing=missing)
    except OSError as error:
        raise CannotStart(f"--metrics {format_address(at)}: {describe_os_error(error)}") from error


def with_flags(text: str) -> str:
    """Replace the `Node` argument names in an error message with their command-line flags.

    >>> with_flags("bind='x:y': not a port"), with_flags("choose another store_port=")
    ("--bind 'x:y': not a port", 'choose another --store-port')
    """

    def flag(argument: re.Match[str]) -> str:
        return "--" + argument[1].replace("_", "-") + (" '" if argument[2] else "")

    return re.sub(r"\b([a-z_]+)=('?)", flag, text)


def state_of(node: Node, expect: int) -> str:
    """Return a line that reports that the server is ready, or explains why it is not.

    If the server has stopped because its disk is full, the line is "waiting for free disk space".

    Raises:
        NotRunning: The server has stopped permanently.
    """
    try:
        return node.inspect(lambda core: status(core, expect))
    except NotRunning as error:
        if is_disk_full(error):
            return "waiting for free disk space"
        raise


def places(node: NodeCore) -> str:
    """Return the log line with the gossip address and the store address."""
    machine = node.machine
    assert machine.store is not None
    store = machine.servers[machine.store.raft.id].address
    return (
        f"listens on {format_address(node.address)}; the store listens on {format_address(store)}"
    )


def status(node: NodeCore, expect: int) -> str:
    """Return a status line that says whether this server is ready, and if not, why."""
    machine = node.machine
    assert machine.store is not None
    raft = machine.store.raft
    names = {id_: known.name for id_, known in machine.servers.items()}
    here = {id_ for id_, known in machine.servers.items() if known.is_alive}
    if problem := (REMOVED if machine.is_removed else machine.store.machine.problem):
        return problem
    if not machine.cluster:
        own = machine.servers.get(raft.id)  # without --expect the node decides
        return describe_bootstrap_wait(
            machine.servers, expect if own is None else own.server.expect
        )
    if raft.leader is None:
        return describe_leader_wait(set(raft.configuration.voters), names, here)
    voters = raft.configuration
    if raft.id not in voters.voters or (voters.is_joint and raft.id not in voters.voters_outgoing):
        return "catching up with the leader; not a voter yet"
    if not (server := node.running_server()).is_caught_up:
        return server.object_problem or "catching up with the leader"
    return f"{READY}, and {names.get(raft.leader, raft.leader)} leads"


def describe_bootstrap_wait(servers: Mapping[str, ServerInfo], expect: int) -> str:
    """Describe what a server is waiting for before it belongs to a Raft cluster.

    Args:
        servers: The known servers by ID, including this one.
        expect: Number of servers needed to bootstrap a cluster; 0 if this server never bootstraps,
            and only joins an existing cluster.
    """
    here = [known for known in servers.values() if known.is_alive]
    if not expect and len(here) < 2:
        return "waiting to join a cluster: no other server is reachable"
    if not expect or is_bootstrapped(servers):
        return "waiting for the leader to add this server to the cluster"
    others = [known.name for known in here if known.server.expect == expect]
    listed = ", ".join(sorted(others))
    if len(others) >= expect:
        return f"bootstrapping a cluster with {listed}"
    missing = f"{expect - len(others)} more of {expect} servers"
    return f"waiting for {missing} to bootstrap a cluster; alive: {listed}"


def describe_leader_wait(
    voters: AbstractSet[str], names: Mapping[str, str], here: AbstractSet[str]
) -> str:
    """Describe what a cluster without a leader is waiting for.

    >>> describe_leader_wait({"a.1", "b.1", "c.1"}, {"a.1": "a", "b.1": "b"}, {"a.1"})
    'waiting for a leader; 2 of 3 servers must be reachable, and b, c are not'
    >>> known = {"a.1": "a", "b.2": "b", "c.2": "c"}
    >>> describe_leader_wait({"a.1", "b.1", "c.1"}, known, set(known))
    'waiting for a leader, but b, c restarted without data: if the data is lost, see `shoal store`'
    """
    gone, needed = voters - here, len(voters) // 2 + 1
    bare = {name_in(id_) for id_ in gone} & {names[id_] for id_ in here}
    if len(voters) - len(bare) < needed:
        lost = f"{', '.join(sorted(bare))} restarted without data"
        return f"waiting for a leader, but {lost}: if the data is lost, see `shoal store`"
    waits = f"waiting for a leader; {needed} of {len(voters)} servers must be reachable"
    missing = ", ".join(sorted(names.get(id_) or name_in(id_) for id_ in gone))
    return f"{waits}, and {missing} {'is' if len(gone) == 1 else 'are'} not" if gone else waits
