"""Saves the services and checks registered over HTTP as files in the agent's data directory.

Each service and check has its own file, so the cost of a write does not depend on the number of
registrations. The status of a TTL check is saved with its expiry time, even if a configuration file
defines the check.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from shoal.runtime.servers.consul.agent.local import LocalCheck, LocalService, LocalState
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.checks import CRITICAL, seconds

LOGGER = logging.getLogger("shoal.consul.persistence")

#: The file format version. Files with another version are ignored.
VERSION: Final = 1

_SCRIPTS: Final = "the check was registered over HTTP, and 'enable_script_checks' is now false"


class PersistedState:
    """The files in which an agent saves its services, checks and ACL tokens across restarts.

    Args:
        directory: The agent's data directory, which is created when the first file is saved.
    """

    def __init__(self, directory: Path) -> None:
        self._services = directory / "services"
        self._checks = directory / "checks"
        self._tokens = directory / "tokens"

    # --- calls of `LocalState`

    def save(self, service: LocalService | None, checks: Sequence[LocalCheck]) -> None:
        """Save a service (unless `service` is None) and checks; if any write fails, save nothing.

        Raises:
            ConsulError: The disk write failed; nothing has changed.
        """
        contents = {_file(self._checks, check.id): _content(check) for check in checks}
        if service is not None:
            content = {"Record": service.record, "Token": service.token}
            contents[_file(self._services, service.record["ID"])] = content
        try:
            _write(contents)
        except OSError as error:
            raise ConsulError(500, f"can't save the registration: {error}") from error

    def save_result(self, check: LocalCheck) -> None:
        """Save the result of a TTL check.

        If the write fails, the error is logged and not raised, and the new result still takes
        effect. The previously saved result then stays on disk, and keeps its original expiry time.
        """
        try:
            _write({_file(self._checks, check.id): _content(check)})
        except OSError as error:
            LOGGER.warning("can't save the result of the check %r: %s", check.id, error)

    def delete_service(self, id_: str) -> None:
        """Delete a saved service; an unknown ID is ignored."""
        _file(self._services, id_).unlink(missing_ok=True)

    def delete_check(self, check_id: str) -> None:
        """Delete a saved check; an unknown ID is ignored."""
        _file(self._checks, check_id).unlink(missing_ok=True)

    def save_token(self, name: str, secret: str) -> None:
        """Save the secret of the agent's ACL token `name`, such as "default" or "agent".

        Raises:
            ConsulError: The disk write failed.
        """
        try:
            _write({_file(self._tokens, name): {"Name": name, "Secret": secret}})
        except OSError as error:
            raise ConsulError(500, f"can't save the token: {error}") from error

    # --- at the next start

    def tokens(self) -> dict[str, str]:
        """Return the saved secrets of the agent's ACL tokens, by token name."""
        return {
            content["Name"]: content["Secret"] for content in _read(self._tokens, "Name", "Secret")
        }

    def restore(self, local: LocalState, *, allow_scripts: bool) -> None:
        """Register the saved services and checks in `local`.

        Definitions in configuration files may replace these registrations afterwards.

        If `allow_scripts` is false, script checks that were registered over HTTP are deleted from
        disk instead of being restored. A check that was registered over HTTP is also deleted if its
        service is missing from `local`. For a TTL check from a configuration file, the saved result
        is deleted if its TTL has expired.
        """
        for content in _read(self._services, "Record", "Token"):
            service = LocalService(content["Record"], content["Token"])
            local.services[service.record["ID"]] = service
        for content in _read(self._checks, "Record", "Definition", "Token"):
            is_from_file = content.get("IsFromFile", False)
            # The node may have been renamed since the record was saved.
            record = content["Record"] | {"Node": local.node}
            if content["Definition"].get("ScriptArgs") and not (allow_scripts or is_from_file):
                LOGGER.warning("removed the script check %r: %s", record["CheckID"], _SCRIPTS)
                self.delete_check(record["CheckID"])
                continue
            until = content.get("Until")
            is_over = until is not None and until <= time.time()
            is_alone = record["ServiceID"] and record["ServiceID"] not in local.services
            if is_over if is_from_file else is_alone:
                self.delete_check(record["CheckID"])
                continue
            if is_over:
                record |= {"Status": CRITICAL, "Output": "TTL expired"}
            elif until is None and record["Type"] != "maintenance":
                status = content["Definition"].get("Status") or CRITICAL
                record |= {"Status": status, "Output": ""}
            check = LocalCheck(record, content["Definition"], content["Token"], is_from_file)
            local.resume(check)


def _content(check: LocalCheck) -> dict[str, Any]:
    content: dict[str, Any] = {
        "Record": check.record,
        "Definition": check.definition,
        "Token": check.token,
        "IsFromFile": check.is_from_file,
    }
    if check.record["Type"] == "ttl":
        content["Until"] = time.time() + seconds(check.definition, "TTL", 0.0)
    return content


def _file(folder: Path, id_: str) -> Path:
    return folder / f"{sha256(id_.encode()).hexdigest()}.json"


def _write(contents: Mapping[Path, dict[str, Any]]) -> None:
    """Replace the contents of several files; if writing any file fails, replace none.

    The files are not synced to disk. A power failure may lose the last changes, which is acceptable
    because applications register their services again when they restart.
    """
    written = {file.with_suffix(".new"): file for file in contents}
    try:
        for (new, file), content in zip(written.items(), contents.values(), strict=True):
            file.parent.mkdir(parents=True, exist_ok=True)
            new.touch(mode=0o600)  # the file contains tokens
            new.write_text(json.dumps({"Version": VERSION, **content}))
    except OSError:
        for new in written:
            with suppress(OSError):
                new.unlink(missing_ok=True)
        raise
    for new, file in written.items():
        new.replace(file)


def _read(folder: Path, *required: str) -> Iterator[dict[str, Any]]:
    for file in sorted(folder.glob("*.json")):
        try:
            content = json.loads(file.read_text())
            is_ours = content["Version"] == VERSION and all(key in content for key in required)
        except (OSError, ValueError, KeyError, TypeError):
            is_ours = False
        if is_ours:
            yield content
        else:
            LOGGER.warning("ignoring %s: the file is corrupt or from another version", file)
