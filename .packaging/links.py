"""The project's links in the metadata: the address that this source was cloned from.

So a build of a fork links to the fork, without any edit.
"""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

#: `https://host/path`, `ssh://user@host:22/path` and `user@host:path`, as git writes them.
REMOTE = re.compile(
    r"(?:(?:https|ssh|git)://(?:[^@/]*@)?(?P<host>[^:/]+)(?::\d+)?/|[^@/:]+@(?P<short>[^:/]+):/?)"
    r"(?P<path>.+?)(?:\.git)?/?"
)


def source_address(root: Path) -> str | None:
    """Return the page of the repository that `root` was cloned from; None for a folder's copy."""
    command = ["git", f"--git-dir={root / '.git'}", "config", "--get", "remote.origin.url"]
    try:
        answer = subprocess.run(command, capture_output=True, text=True, check=False)
    except OSError:  # no git here
        return None
    found = REMOTE.fullmatch(answer.stdout.strip())
    # Without a user's name or password.
    return found and f"https://{found['host'] or found['short']}/{found['path']}"


class Links(MetadataHookInterface):
    """Sets `urls`. A source archive keeps the links that it was built with."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Add the links to the `project` table."""
        address = source_address(Path(self.root))
        pages = {"Source": "", "Documentation": "#readme", "Issues": "/issues"}
        metadata["urls"] = {name: address + page for name, page in pages.items()} if address else {}
