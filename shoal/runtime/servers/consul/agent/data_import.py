"""Imports the services and checks that HashiCorp Consul saved in an agent's data directory.

Each service or check is registered as if a client had sent the definition over HTTP. The imported
file is then given the extension `.taken-over`, so that it is not imported again. A restart
therefore does not restore a service or check that was deregistered after the import.

Source: Consul agent/agent.go (persistService, persistCheck, persistCheckState).
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from shoal.runtime.servers.consul.agent.local import LocalState
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.definitions import (
    CHECK,
    SERVICE,
    read_service,
    validate_check,
)
from shoal.runtime.servers.consul.rules.shapes import Shape

LOGGER = logging.getLogger("shoal.consul.data_import")

#: The extension of the files that have been imported.
DONE: Final = ".taken-over"


def import_registrations(directory: Path, local: LocalState, *, allow_scripts: bool) -> None:
    """Register the services and checks that HashiCorp Consul saved in a directory."""

    def service(content: dict[str, Any]) -> None:
        given = content["Service"]
        record, _ = read_service(_read(SERVICE, given | {"Name": given["Service"]}))
        local.add_service(record, [], content.get("Token", ""))

    def check(content: dict[str, Any]) -> None:
        record = content["Check"]
        own = {name: record[name] for name in ("CheckID", "Name", "Notes", "ServiceID")}
        definition = _read(CHECK, content["ChkType"] | own) | {"Status": "critical"}
        validate_check(definition)
        if definition.get("ScriptArgs") and not allow_scripts:
            raise ValueError("a script check requires 'enable_script_checks' to be true")
        local.add_check(definition, content.get("Token", ""))

    def state(content: dict[str, Any]) -> None:
        if content["Expires"] > time.time():  # the last result of a TTL check, while it is valid
            local.update_check(content["CheckID"], content["Status"], content["Output"])

    _each(directory / "services", service)
    _each(directory / "checks", check)
    _each(directory / "checks" / "state", state)


def _read(shape: Shape, given: dict[str, Any]) -> dict[str, Any]:
    """Parse `given` with the schema `shape`, ignoring empty fields and unknown fields."""
    known = {name: value for name, value in given.items() if value and name in shape.fields}
    return shape(known, shape.name)


def _each(folder: Path, register: Callable[[dict[str, Any]], None]) -> None:
    """Call `register` with the parsed JSON of each file that HashiCorp Consul left in `folder`.

    Consul's files have no extension, which distinguishes them from Shoal's files.
    """
    files = [file for file in folder.glob("*") if file.is_file() and not file.suffix]
    for file in sorted(files):
        try:
            register(json.loads(file.read_bytes()))
            file.replace(file.with_suffix(DONE))
        except (ConsulError, KeyError, OSError, TypeError, ValueError) as error:
            LOGGER.warning(
                "%s could not be imported from HashiCorp Consul: %s: %s",
                file,
                type(error).__name__,
                error,
            )
        else:
            LOGGER.info("%s was imported from HashiCorp Consul", file)
