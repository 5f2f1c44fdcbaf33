"""A service registry. Without arguments, it runs a demonstration.

Beyond loopback, set KEY to the same output of `openssl rand -hex 32` for all processes.
"""

import sys
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from contextlib import closing, suppress
from random import Random
from time import monotonic

import raft
from shoal.disk import DirectoryInUse, LogDirectory

from .agent import Agent
from .client import Client
from .demo import demonstrate
from .member import DEFAULT_SERVERS
from .messages import Deploy, Error, Listing, Lookup, named
from .server import Server
from .udp import Driver, Stopped, parse_address, read_keys


def run_server(driver: Driver, args: Namespace) -> None:
    if args.registry is None and driver.name not in args.servers:
        raise ValueError(f"{driver.name} is not one of the --servers {','.join(args.servers)}")
    with closing(LogDirectory(args.directory)) as storage, suppress(Stopped):
        server = Server(driver.name, storage, rng=Random(), now=monotonic(), registry=args.registry)
        print(f"listening on {driver.name}", flush=True)
        server.join(args.servers, monotonic())
        driver.run(server)


def run_agent(driver: Driver, args: Namespace) -> None:
    agent = Agent(driver.name, rng=Random(), now=monotonic(), registry=args.registry)
    for text in args.services:
        service, equals, address = text.partition("=")
        if not equals or service in agent.registrations:
            raise ValueError(f"expected one SERVICE=HOST:PORT for each service, not {text!r}")
        agent.register(service, address, monotonic())
    print(f"listening on {driver.name}", flush=True)
    agent.join(args.servers, monotonic())
    with suppress(Stopped):
        driver.run(agent)
    agent.leave(monotonic())
    driver.run(agent, until=lambda: agent.gossip.is_over)


def make_client(args: Namespace) -> Client:
    return Client(args.servers, rng=Random(), registry=getattr(args, "registry", None))


def look_up(driver: Driver, args: Namespace) -> None:
    client, index = make_client(args), None
    while index is None or args.watch:
        match driver.ask(client, Lookup(args.service, args.near, index)):
            case Listing() as listing if listing.index != index:
                print(f"{args.service}: {listing}", flush=True)
                index = listing.index
            case Error(reason) if index is None:
                sys.exit(f"error: {reason}")
            case Error(reason):  # A watch that has begun outlasts an outage.
                print(f"retrying: {reason}", file=sys.stderr)


def deploy(driver: Driver, args: Namespace) -> None:
    reply = driver.ask(make_client(args), Deploy(args.version))
    if isinstance(reply, Error):
        sys.exit(f"error: {reply.reason}")


def member_name(text: str) -> str:
    try:
        host, port = parse_address(text)
    except ValueError as error:
        raise ArgumentTypeError(error) from None
    if host == "0.0.0.0":
        raise ArgumentTypeError("0.0.0.0 is not an address that other members can reach")
    return f"{host}:{port}"


def parse_arguments() -> Namespace:
    parser = ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.set_defaults(
        run=lambda driver, _: demonstrate(driver), address="127.0.0.1:0", registry=None, servers=[]
    )
    commands = parser.add_subparsers()

    command = commands.add_parser("server", help="run one of the three servers")
    command.add_argument("address", type=member_name, metavar="IP:PORT")
    command.add_argument("directory", help="where it keeps its log")
    command.set_defaults(run=run_server)

    command = commands.add_parser("agent", help="register services until it is stopped")
    command.add_argument("address", type=member_name, metavar="IP:PORT")
    command.add_argument("services", nargs="*", default=[], metavar="SERVICE=HOST:PORT")
    command.set_defaults(run=run_agent)

    command = commands.add_parser("lookup", help="list a service's instances, nearest first")
    command.add_argument("service")
    command.add_argument("--near", type=member_name, metavar="IP:PORT", help="your host's agent")
    command.add_argument("--watch", action="store_true", help="list them again after each change")
    command.set_defaults(run=look_up, address=None)

    command = commands.add_parser("deploy", help="announce a version to all agents")
    command.add_argument("version")
    command.set_defaults(run=deploy, address=None)

    for command in commands.choices.values():
        command.add_argument("--registry", metavar="NAME", help="the same for all its commands")
        command.add_argument(
            "--servers",
            type=lambda text: [member_name(each) for each in text.split(",")],
            default=",".join(DEFAULT_SERVERS),
            help="with --registry, one suffices; default: %(default)s",
        )
    args = parser.parse_args()
    is_unnamed_member = args.run in (run_server, run_agent) and args.registry is None
    if is_unnamed_member and not len(args.servers) == len(set(args.servers)) == 3:
        given = ",".join(args.servers)
        parser.error(
            f"without --registry, --servers must be three different addresses, not {given}"
        )
    return args


def main() -> None:
    args = parse_arguments()
    try:
        named(args.registry)  # A bad name must not create a directory.
        has_key = read_keys(args.servers)
        address = args.address or ("0.0.0.0:0" if has_key else "127.0.0.1:0")  # for a client
        with closing(Driver(address)) as driver:
            args.run(driver, args)
    except (OSError, ValueError, DirectoryInUse, raft.RaftError) as error:
        sys.exit(f"error: {error}")
