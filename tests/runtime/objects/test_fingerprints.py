"""What counts as an edit of a command, and as a declared version."""

import importlib.util
from dataclasses import dataclass
from typing import ClassVar

import pytest

import shoal
from shoal.runtime.node.objects.definition import Definition, ServerDefinition
from shoal.runtime.node.objects.fingerprints import differ

SOURCE = """
import shoal
class Shop:
    @shoal.writes
    def sell(self, count: int = 1) -> str:
        if count > 3: raise ValueError("too many")
        def label(): return f"{count:>{count}} é"
        return label()
"""

REFORMATTED = '''
import shoal

class Shop:

    @shoal.writes(
        raises=ValueError,
    )
    def sell(
        self,
        count: int = 1,
    ) -> str:
        """Sell some items.
Not indented."""
        # A comment.
        if (count > 0x3):
            raise ValueError('too ' 'many')

        def label():
            return f"{count:>{count}}" " \\xe9"

        return label()
'''

EDITS = [("> 3", "> 3.0"), ("> 3", ">= 3"), ("= 1", "= 2"), ("too", "Too"), (" é", " e")]


def load(path, source):
    if path is None:
        exec(source, names := {})
        return names["Shop"]
    path.write_text(source, encoding="utf-8")
    spec = importlib.util.spec_from_file_location("shop", path)
    spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
    return module.Shop


def fingerprint(cls):
    return ServerDefinition(cls).published.methods["sell"].fingerprint


@pytest.mark.parametrize("has_file", [True, False])
def test_only_a_change_of_code_is_an_edit(tmp_path, has_file):
    sources = [SOURCE, REFORMATTED.replace("\n", "\r\n"), *(SOURCE.replace(*it) for it in EDITS)]
    paths = [tmp_path / f"{number}.py" if has_file else None for number in range(len(sources))]
    original, reformatted, *edited = map(fingerprint, map(load, paths, sources))

    assert original == reformatted
    assert all(differ(original, each) for each in edited)


def test_a_fingerprint_is_the_same_in_every_python_version_and_release(tmp_path):
    assert fingerprint(load(tmp_path / "shop.py", SOURCE)) == "source:262a98f1217b"


def test_a_file_that_is_replaced_after_the_import_does_not_count(tmp_path):
    running = load(tmp_path / "shop.py", SOURCE)
    deployed = load(tmp_path / "shop.py", SOURCE.replace("> 3", "> 30"))

    assert differ(fingerprint(running), fingerprint(deployed))


def test_fingerprints_of_different_kinds_are_not_compared(tmp_path):
    with_file = fingerprint(load(tmp_path / "shop.py", SOURCE))
    assert not differ(with_file, fingerprint(load(None, SOURCE)))
    assert not differ(with_file, "")


class Counting:
    @shoal.writes
    def add(self) -> None: ...


@pytest.mark.parametrize(
    ("attributes", "hint", "expected"),
    [
        ({"version": 3}, None, (1, 3)),
        ({"version": 3, "min_version": 2}, ClassVar[int], (2, 3)),
        ({"version": 3}, "ClassVar[int]", (1, 3)),
        ({"version": 3}, int, (1, 1)),
        ({"version": "3.0"}, None, (1, 1)),
    ],
)
def test_only_a_constant_integer_declares_a_version(attributes, hint, expected):
    annotations = {"__annotations__": {"version": hint}} if hint else {}
    assert Definition(type("Shop", (Counting,), attributes | annotations)).versions == expected


def test_a_version_that_would_be_ignored_is_rejected():
    @dataclass
    class Shop:
        version: int = 2

        @shoal.writes
        def add(self) -> int:
            return shoal.command_version()

    with pytest.raises(TypeError, match="without an annotation"):
        ServerDefinition(Shop)
    with pytest.raises(TypeError, match="must not exceed"):
        Definition(type("Shop", (Counting,), {"version": 2, "min_version": 3}))


GUARD = "shoal.command_version()"
HELPER = f"\ndef limit(): return 30 if {GUARD} >= 4 else 3\n"
CALLING = SOURCE.replace("> 3", "> limit()")


@pytest.mark.parametrize(
    ("old", "new", "is_equivalent"),
    [
        (SOURCE, SOURCE, False),
        (SOURCE, SOURCE.replace("> 3", "> 30"), False),
        (SOURCE, SOURCE.replace("> 3", "> 30") + HELPER, False),
        (SOURCE, SOURCE.replace("> 3", f"> (30 if {GUARD} >= 4 else 3)"), True),
        (SOURCE, SOURCE.replace("> 3", f"> (3 if {GUARD} <= 3 else 30)"), True),
        (SOURCE, SOURCE.replace("> 3", f"> (3 if 4 > {GUARD} else 30)"), True),
        (SOURCE, SOURCE.replace("> 3", f"> {GUARD}"), False),
        (SOURCE, SOURCE.replace("> 3", f"> (30 if {GUARD} >= NEW else 3)") + "NEW = 4", True),
        (SOURCE, SOURCE.replace("> 3", f"> (30 if {GUARD} >= 3 else 3)"), False),
        (CALLING + "\ndef limit(): return 3", CALLING + HELPER, True),
        (SOURCE, CALLING + HELPER, False),
    ],
)
def test_a_new_version_keeps_the_old_behaviour_only_where_it_is_tested(
    tmp_path, old, new, is_equivalent
):
    def contract(name, version, source):
        cls = type("Shop", (load(tmp_path / name, source),), {"version": version})
        return ServerDefinition(cls).contract

    first, second = contract("old.py", 3, old), contract("new.py", 4, new)

    assert (not first.call_difference(second, "sell", (), 3)) == is_equivalent
    assert (not second.call_difference(first, "sell", (), 3)) == is_equivalent
