"""The tests on the manual's page pass as they stand."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings

import shoal.testing

PAGE = (Path(shoal.testing.__file__).parent / "README.md").read_text()
BLOCKS = re.findall(r"^```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize("block", BLOCKS, ids=lambda block: block.split("def test_")[-1][:20])
def test_an_example_passes(block: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_SEED", "1")
    before = settings.get_current_profile_name()
    settings.register_profile("few", max_examples=3)
    settings.load_profile("few")
    try:
        names: dict[str, Any] = {"__name__": __name__}
        exec(block, names)
        (test,) = (value for name, value in names.items() if name.startswith("test_"))
        test()
    finally:
        settings.load_profile(before)
