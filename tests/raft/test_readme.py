"""The README's examples run, and it and the reference page name every error and rejection."""

from __future__ import annotations

import doctest
import re
import sys
from pathlib import Path

import pytest

import raft.codec
import raft.errors
import raft.membership.changes
import raft.sessions
import raft.wal

FOLDER = Path(raft.errors.__file__).parent
PAGE = "".join(
    path.read_text(encoding="utf-8")
    for path in (FOLDER / "README.md", FOLDER.parent / "docs/reference/raft.md")
)

_, *PARTS = re.split(r"(?m)^##+ (.*)\n", (FOLDER / "README.md").read_text(encoding="utf-8"))
SECTIONS = dict(zip(PARTS[::2], PARTS[1::2], strict=True))
#: A block without prompts, and the block with its output, if any.
SCRIPT = re.compile(r"(?ms)^```python\n(?!>>>)(.*?)^```\n(?:\n```text\n(.*?)^```\n)?")


@pytest.mark.slow
@pytest.mark.parametrize("title", [title for title in SECTIONS if "```python" in SECTIONS[title]])
def test_the_examples_of_a_section_run_on_their_own(title, tmp_path, monkeypatch, capsys):
    (tmp_path / "total.py").write_text(SCRIPT.search(PAGE)[1], encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)

    try:
        for script, output in SCRIPT.findall(SECTIONS[title]):
            exec(script, {"__name__": "__main__"})
            assert capsys.readouterr().out == output
    finally:
        sys.modules.pop("total", None)
    prompts = doctest.DocTestParser().get_doctest(SECTIONS[title], {}, title, None, 0)

    assert doctest.DocTestRunner(verbose=False).run(prompts).failed == 0


def test_every_error_is_in_the_table() -> None:
    modules = (raft.errors, raft.membership.changes, raft.wal, raft.sessions, raft.codec)
    errors = {
        name
        for module in modules
        for name, found in vars(module).items()
        if isinstance(found, type) and issubclass(found, raft.errors.RaftError)
    }

    assert len(errors) > 15
    assert {name for name in errors if f"`{name}`" not in PAGE} == set()


def test_every_reason_is_in_the_tables() -> None:
    """Of dropped proposals, and of messages: what stands in a call of `reject`."""
    sources = [*FOLDER.glob("server/*.py"), FOLDER / "raft.py"]
    calls = re.findall(
        r"\.reject\(message, (.*)\)\n", "".join(path.read_text("utf-8") for path in sources)
    )
    reasons = {reason for call in calls for reason in re.findall(r'"([^"]+)"', call)}
    drops = {drop.name for drop in raft.errors.Drop} - {"NOT_LEADER"}  # which is `NotLeader`

    assert len(reasons) > 15
    assert {name for name in reasons | drops if f"`{name}`" not in PAGE} == set()


def test_the_optional_features_are_documented() -> None:
    names = "AddWitness priority Raft.quiesce encode_batch LogRegression FollowerRegressed"
    names += " STORAGE_CHECKS snapshot_size_max disk_timeout reuse_ids StreamingStorage"

    assert [name for name in names.split() if name not in PAGE] == []
