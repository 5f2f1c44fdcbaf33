"""The `shoal consul` subcommands that need little code, such as `join`, `leave` and `info`."""

from __future__ import annotations

import base64
import secrets
import sys
from typing import Final

from shoal import __version__
from shoal.runtime.process.output import say
from shoal.runtime.servers.consul.command.client import RequestError
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

_KEY_BYTES: Final = 32
_PROTOCOL: Final = (
    "Protocol 2 spoken by default, understands 2 to 3 "
    "(agent will automatically use protocol >2 when speaking to compatible agents)"
)


def event(line: Line) -> int:
    """Fire a Consul user event."""
    name = line.get("name")
    if not name:
        raise CommandError("Event name must be specified", shows_usage=True)
    if line.get("tag") and not line.get("service"):
        raise CommandError("Cannot provide tag filter without service filter.")
    if len(line.rest) > 1:
        raise CommandError("Too many command line arguments: the payload must be one argument.")
    filters = {name: line.get(name) for name in ("node", "service", "tag") if line.get(name)}
    payload = line.rest[0].encode(errors="surrogateescape") if line.rest else None
    fired = line.client.ask("PUT", f"/v1/event/fire/{name}", payload, filters).json
    print(f"Event ID: {fired['ID']}")
    return 0


def force_leave(line: Line) -> int:
    """Change the status of a failed gossip member to "left"."""
    if len(line.rest) != 1:
        raise CommandError("A single node name must be specified", shows_usage=True)
    options = {"prune": "1"} if line.has("prune") else {}
    line.client.put(f"/v1/agent/force-leave/{line.rest[0]}", **options)
    return 0


def info(line: Line) -> int:
    """Print an agent's statistics."""
    stats = line.client.get("/v1/agent/self")["Stats"]
    for section in sorted(stats):
        print(f"{section}:")
        for name in sorted(stats[section]):
            print(f"\t{name} = {stats[section][name]}")
    return 0


def join(line: Line) -> int:
    """Make an agent join other agents."""
    if not line.rest:
        raise CommandError("At least one address to join must be specified.", shows_usage=True)
    joined = 0
    for address in line.rest:
        options = {"wan": "1"} if line.has("wan") else {}
        try:
            line.client.put(f"/v1/agent/join/{address}", **options)
            joined += 1
        except RequestError as error:
            print(f"Error joining address '{address}': {error}", file=sys.stderr)
    if not joined:
        raise CommandError("Failed to join any nodes.")
    print(f"Successfully joined cluster by contacting {joined} nodes.")
    return 0


def keygen(_: Line) -> int:
    """Generate a gossip encryption key."""
    print(base64.b64encode(secrets.token_bytes(_KEY_BYTES)).decode())
    return 0


def leave(line: Line) -> int:
    """Make an agent leave the cluster."""
    if line.rest:
        raise CommandError(f"Too many arguments (expected 0, got {len(line.rest)})")
    line.client.put("/v1/agent/leave")
    print("Graceful leave complete")
    return 0


def logout(line: Line) -> int:
    """Log out: delete the caller's ACL token, which must have been created by a login."""
    line.client.ask("POST", "/v1/acl/logout")
    return 0


def monitor(line: Line) -> int:
    """Stream an agent's log."""
    options = {"loglevel": line.get("log-level", "INFO")}
    if line.has("log-json"):
        options["logjson"] = "true"
    for text in line.client.lines("/v1/agent/monitor", **options):
        say(text)
    return 0


def reload(line: Line) -> int:
    """Make an agent reload its configuration."""
    line.client.put("/v1/agent/reload")
    print("Configuration reload triggered")
    return 0


def validate(line: Line) -> int:
    """Check configuration files."""
    # The agent's own modules take a second to import, and the other commands don't need them.
    from shoal.runtime.servers.consul.agent.configuration import read_command_line  # noqa: PLC0415
    from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError  # noqa: PLC0415
    from shoal.runtime.servers.consul.agent.reload import no_effect_warning, validate_definitions  # noqa: PLC0415

    if not line.rest:
        raise CommandError("Must specify at least one config file or directory")
    try:
        settings = read_command_line([f"-config-file={path}" for path in line.rest], strict=True)
        validate_definitions(settings)
    except ConfigurationError as error:
        raise CommandError(f"Config validation failed: {error}") from None
    if not line.has("quiet"):
        if warning := no_effect_warning(settings):
            print(f"Warning! {warning}", file=sys.stderr)
        print("Configuration is valid!")
    return 0


def version(_: Line) -> int:
    """Print the Consul version that Shoal's agents report as their own, and Shoal's version."""
    from shoal.runtime.servers.consul.agent.node import VERSION  # noqa: PLC0415 - as in `validate`

    print(f"Consul v{VERSION}-shoal\nRevision {__version__}\n{_PROTOCOL}")
    return 0


COMMANDS: Final = {
    "event": Command(
        run=event,
        about="Fires an event, to all agents or to some of them.",
        takes="[PAYLOAD]",
        options=(
            Option("name", "The event's name.", "string"),
            Option(
                "node",
                "Deliver only to nodes whose name matches this regular expression.",
                "regexp",
            ),
            Option(
                "service",
                "Deliver only to nodes with a service whose name matches this regular expression.",
                "regexp",
            ),
            Option(
                "tag",
                "With -service: require a service tag that matches this regular expression.",
                "regexp",
            ),
        ),
        reads=True,
    ),
    "force-leave": Command(
        run=force_leave,
        failed="Error force leaving:",
        about="Marks a failed member as left. A live member rejoins automatically.",
        takes="NODE",
        options=(Option("prune", "Also remove the member from the member list."),),
    ),
    "info": Command(run=info, about="Prints the agent's statistics."),
    "join": Command(
        run=join,
        about="Joins the agent to a cluster, given the address of any member.",
        takes="ADDRESS ...",
        options=(Option("wan", "Join servers of another datacenter."),),
    ),
    "keygen": Command(
        run=keygen, about="Creates a gossip encryption key, for the setting `encrypt`.", asks=False
    ),
    "leave": Command(
        run=leave,
        failed="Error leaving:",
        about="Makes the agent leave the cluster gracefully and exit.",
    ),
    "logout": Command(
        run=logout,
        about="Deletes the token given by -token, which `login` must have created.",
        reads=True,
        failed="Error destroying token:",
    ),
    "monitor": Command(
        run=monitor,
        failed="Error starting monitor:",
        about="Streams the agent's log until interrupted.",
        stopped=0,
        options=(
            Option("log-json", "Print the lines as JSON."),
            Option("log-level", "The minimum log level: trace, debug, info, warn, err.", "level"),
        ),
    ),
    "reload": Command(
        run=reload,
        failed="Error reloading:",
        about="Reloads the agent's configuration files, as SIGHUP does.",
    ),
    "validate": Command(
        run=validate,
        about="Checks whether an agent could start with these configuration files or folders.",
        takes="FILE_OR_FOLDER ...",
        options=(Option("quiet", "Print nothing if the configuration is valid."),),
        asks=False,
    ),
    "version": Command(
        run=version,
        about="Prints the Consul version that agents report, and the Shoal version.",
        asks=False,
    ),
}
