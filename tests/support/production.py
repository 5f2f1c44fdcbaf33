"""The shipped deployment files."""

from __future__ import annotations

import json
import re
from pathlib import Path

FOLDER = Path(__file__).resolve().parents[2] / "examples" / "runtime" / "production"


def image_words() -> list[str]:
    """Return the command of the image."""
    text = (FOLDER / "Dockerfile").read_text()
    entry = re.search(r"^ENTRYPOINT (.*)$", text, re.MULTILINE)
    assert entry is not None
    words: list[str] = json.loads(entry[1])
    return words
