"""Reads the pages of the manual, for the tests that execute their examples."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[1]


def page(path):
    """Return the text of a page in `docs/`."""
    return (ROOT / "docs" / path).read_text(encoding="utf-8")


def blocks(path, language):
    """Return a page's code blocks in one language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", page(path), re.MULTILINE | re.DOTALL)
