"""An agent's node ID, which is generated once and stored in the data directory."""

from __future__ import annotations

from pathlib import Path
from uuid import UUID, uuid4

from shoal.base.parsing.text import read_text_file
from shoal.runtime.serf.files import replace
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError


def node_id(directory: Path | None, given: str = "") -> str:
    """Return the node ID that is saved in `directory`; generate and save an ID if none exists.

    Args:
        directory: The agent's data directory. If None, a generated ID is not saved.
        given: The configured node ID. If not empty, it is returned instead of the saved ID.

    Raises:
        ConfigurationError: The given ID, or the saved ID, is not a UUID.
    """
    if given:
        try:
            return str(UUID(given))
        except ValueError:
            raise ConfigurationError(f"node_id: {given!r} is not a valid UUID") from None
    if directory is None:
        return str(uuid4())
    file = directory / "node-id"
    try:
        return str(UUID(read_text_file(file).strip()))
    except ValueError:
        raise ConfigurationError(
            f"{file} does not contain a valid UUID. Write this node's ID into the file (the catalog"
            " has it), or restore the file from a backup. To start under a new ID, delete the file"
            " and deregister the old node"
        ) from None
    except FileNotFoundError:
        directory.mkdir(parents=True, exist_ok=True)
        made = str(uuid4())
        replace(file, made.encode())
        return made
