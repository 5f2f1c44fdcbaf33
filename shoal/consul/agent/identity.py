"""An agent's id: created once, and kept in its data directory."""

from __future__ import annotations

from pathlib import Path
from uuid import UUID, uuid4

from shoal.consul.agent.error_texts import ConfigurationError
from shoal.serf.files import replace


def node_id(directory: Path | None, given: str = "") -> str:
    """Return the id in a directory; a new one if there is none, or no directory.

    Args:
        directory: The agent's directory.
        given: The id in the configuration, which counts instead.

    Raises:
        ConfigurationError: That is no id.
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
        return str(UUID(file.read_text().strip()))
    except (FileNotFoundError, ValueError):
        directory.mkdir(parents=True, exist_ok=True)
        made = str(uuid4())
        replace(file, made.encode())
        return made
