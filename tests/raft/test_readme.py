"""The README's examples run, and every error, rejection and optional feature is documented."""

from __future__ import annotations

import doctest
import re
import sys
from pathlib import Path
from random import Random

import pytest

import raft.codec
import raft.errors
import raft.membership.changes
import raft.sessions
import raft.wal
from raft.statemachine import InlineStateMachine
from raft.testing import Cluster, InvariantBroken
from raft.testing.strategies import Call, Isolate, Recover, Redeploy, SendSnapshot, Wait, play

FOLDER = Path(raft.errors.__file__).parent
PAGE = "".join(
    path.read_text(encoding="utf-8")
    for path in (FOLDER / "README.md", *FOLDER.parent.glob("docs/reference/raft*.md"))
)

_, *PARTS = re.split(r"(?m)^##+ (.*)\n", (FOLDER / "README.md").read_text(encoding="utf-8"))
SECTIONS = dict(zip(PARTS[::2], PARTS[1::2], strict=True))
#: A block without prompts, and the block with its output, if any.
SCRIPT = re.compile(r"(?ms)^```python\n(?!>>>)(.*?)^```\n(?:\n```text\n(.*?)^```\n)?")
#: The class of `total.py`, without that file's demonstration.
TOTAL = re.search(
    r"(?ms)^(class Total.*?)^if __name__", (FOLDER.parent / "README.md").read_text(encoding="utf-8")
)[1]


def run(script):
    names = {"__name__": "__main__"}
    exec(compile(script, "<example>", "exec", dont_inherit=True), names)
    return names


@pytest.mark.slow
@pytest.mark.parametrize("title", [title for title in SECTIONS if "```python" in SECTIONS[title]])
def test_the_examples_of_a_section_run_on_their_own(title, tmp_path, monkeypatch, capsys):
    (tmp_path / "total.py").write_text(TOTAL, encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("KEY", "5a" * 32)

    try:
        for script, output in SCRIPT.findall(SECTIONS[title]):
            run(script.replace('"127.0.0.1", 7001', '"127.0.0.1", 0'))
            assert capsys.readouterr().out == output
    finally:
        sys.modules.pop("total", None)
    prompts = doctest.DocTestParser().get_doctest(SECTIONS[title], {}, title, None, 0)

    assert doctest.DocTestRunner(verbose=False).run(prompts).failed == 0


@pytest.mark.slow
def test_no_bytes_make_the_application_with_fields_raise():
    kind = run(SCRIPT.search(SECTIONS["Commands with fields"])[1])["Quotas"]
    values = [b"[" * 100_000, b'{"a":' * 100_000, b"9" * 4300, b"9" * 5000, b"1e999", b"null", b""]
    values += [b'"\xff"', b'"\xed\xa0\x80"', rb'"\ud800"', rb'"\udc00"', rb'"\u0000"', b"1"]
    grant = b'{"type":"Grant","tenant":%b,"amount":%b}'
    extra = b'{"x":%b,"type":"Consume","tenant":"a"}'
    forms = [b"%b", b'{"type":%b}', extra, grant % (b"%b", b"1"), grant % (b'"a"', b"%b")]
    commands = [form % value for form in forms for value in values] * 2
    valid = [grant % (rb'"a\ud83d\ude00"', b"12"), b'{"type":"Consume","tenant":"a"}']
    rng = Random(1)
    for _ in range(20_000):
        data = bytearray(rng.choice(valid))
        at = rng.randrange(len(data))
        data[at : at + rng.randrange(3)] = rng.randbytes(rng.randrange(3))
        commands.append(bytes(data))

    quotas, restored = kind(), kind()
    results = {quotas.apply(index, data) for index, data in enumerate(commands)}
    restored.restore(quotas.snapshot())

    assert results == {b"ok", b"exhausted", b"bad command"}
    assert restored.left == quotas.left
    assert quotas.apply(0, extra % b"[[]]") == b"bad command"  # as at any other depth


def deploy_the_new_field(old="", new=""):
    """Upgrade three servers, with commands and snapshots before and after the activation."""
    script = SCRIPT.search(SECTIONS["Example: a new field"])[1]
    classes = TOTAL + re.search(r"(?ms)^class .*?\n\n\n", script)[0]
    names, servers = run(classes.replace(old, new)), ["n1", "n2", "n3"]

    def make(birth):
        application = names["CountedTotal" if birth.upgraded else "Total"]()
        options = {"storage": birth.storage, "rng": birth.rng, "now": birth.now}
        return InlineStateMachine(application, birth.name, initial=servers, **options)

    add = Call("leader", "submit", (b"5",))
    use = [Wait(3), add, Isolate("n3"), Wait(3), add, SendSnapshot(), Recover()]
    cluster = Cluster(make, seed=1)
    play([step for name in servers for step in (Redeploy(name), *use)], cluster)
    return {cluster.application(name).commands for name in servers}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the application.s initial state")
def test_the_new_field_survives_a_rolling_upgrade_and_needs_its_version():
    assert deploy_the_new_field() == {2}
    with pytest.raises(InvariantBroken):
        deploy_the_new_field(
            'version >= 2:\n            return b"%d %d"', 'True:\n            return b"%d %d"'
        )


def test_every_error_is_public_and_has_a_docstring() -> None:
    modules = (raft.errors, raft.membership.changes, raft.wal, raft.sessions, raft.codec)
    errors = {
        name: found
        for module in modules
        for name, found in vars(module).items()
        if isinstance(found, type) and issubclass(found, raft.errors.RaftError)
    }
    public = {*raft.__all__, *raft.wal.__all__, *raft.sessions.__all__, *vars(raft.codec)}

    assert len(errors) > 15
    assert {name for name in errors if name not in public or not errors[name].__doc__} == set()


def test_every_reason_is_in_a_docstring() -> None:
    """Of dropped proposals, and of messages: what stands in a call of `reject`."""
    sources = [*FOLDER.glob("server/*.py"), FOLDER / "raft.py"]
    calls = re.findall(
        r"\.reject\(message, (.*)\)\n", "".join(path.read_text("utf-8") for path in sources)
    )
    reasons = {reason for call in calls for reason in re.findall(r'"([^"]+)"', call)}
    drops = {drop.name for drop in raft.errors.Drop} - {"NOT_LEADER"}  # which is `NotLeader`

    assert len(reasons) > 15
    assert {name for name in reasons if f"`{name}`" not in raft.MessageRejected.__doc__} == set()
    assert {name for name in drops if f"`{name}`" not in raft.ProposalDropped.__doc__} == set()


def test_the_optional_features_are_documented() -> None:
    names = "AddWitness priority Raft.quiesce encode_batch LogRegression FollowerRegressed"
    names += " STORAGE_CHECKS snapshot_size_max disk_timeout reuse_ids StreamingStorage"

    assert [name for name in names.split() if name not in PAGE] == []
