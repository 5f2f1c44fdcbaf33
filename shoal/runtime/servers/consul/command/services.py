"""`shoal consul services`: registers and deregisters services at an agent."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.files import read_files
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option
from shoal.runtime.servers.consul.rules.definitions import SERVICE

ABOUT: Final = "Registers and deregisters services at an agent."


_OPTIONS: Final = ("address", "id", "meta", "name", "port", "tag")


def _definitions(line: Line, doing: str) -> list[dict[str, Any]]:
    """Return the service definitions from the file arguments or from the command-line options.

    `doing` names the operation in error messages.
    """
    if line.rest and any(name in line.values for name in _OPTIONS):
        reason = f"{doing} takes files or options that describe a service, not both."
        raise CommandError(reason, shows_usage=True)
    if not line.rest:
        if not line.get("name") and not line.get("id"):
            reason = f"{doing} requires at least one argument or flags."
            raise CommandError(reason, shows_usage=True)
        known = {"ID": line.get("id"), "Name": line.get("name"), "Address": line.get("address")}
        found: dict[str, Any] = {name: text for name, text in known.items() if text}
        found |= {"Port": line.number("port")} if line.get("port") else {}
        meta = dict(pair.partition("=")[::2] for pair in line.values.get("meta", ()))
        return [found | {"Tags": line.values.get("tag", []), "Meta": meta}]
    found_all: list[dict[str, Any]] = []
    try:
        for path, content in read_files([Path(file) for file in line.rest]):
            given = {name.lower(): value for name, value in content.items()}
            if others := [name for name in content if name.lower() not in {"service", "services"}]:
                names = ", ".join(others)
                print(f"Warning! These keys of {path} have no effect: {names}", file=sys.stderr)
            services = given.get("services", []) + given.get("service", [])
            found_all += [SERVICE(definition, "service") for definition in services]
    except (ConfigurationError, TypeError, ValueError) as error:
        raise CommandError(f"Error reading the definition: {error}") from None
    if not found_all:
        raise CommandError("Error reading the definition: the files define no service")
    return found_all


def register(line: Line) -> int:
    """Register services."""
    for service in _definitions(line, "Service registration"):
        line.client.put("/v1/agent/service/register", service)
        print(f"Registered service: {service.get('Name') or service.get('ID')}")
    return 0


def deregister(line: Line) -> int:
    """Deregister services."""
    for service in _definitions(line, "Service deregistration"):
        id_ = service.get("ID") or service.get("Name")
        line.client.put(f"/v1/agent/service/deregister/{id_}")
        print(f"Deregistered service: {id_}")
    return 0


COMMANDS: Final = {
    "deregister": Command(
        run=deregister,
        about="Deregisters the services defined in files, or by -id.",
        takes="[FILE ...]",
        options=(Option("id", "The ID of the service to deregister.", "id"),),
    ),
    "register": Command(
        run=register,
        about="Registers the services defined in files, or one service described by the options.",
        takes="[FILE ...]",
        options=(
            Option("address", "The service address; the node's address by default.", "address"),
            Option("id", "The service ID, unique on the node; the name by default.", "id"),
            Option("meta", "Service metadata; may be given several times.", "key=value"),
            Option("name", "The service name.", "name"),
            Option("port", "The service port.", "number"),
            Option("tag", "A service tag; may be given several times.", "tag"),
        ),
    ),
}
