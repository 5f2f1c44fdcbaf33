"""Exceptions and records can cross a process boundary."""

import builtins
import copy
import inspect
import pickle
import re
import sys
from enum import Enum
from importlib import import_module
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

import serfevents
from tests.copy_shared import FIVE

ROOT = Path(__file__).parents[2]

#: Arguments of constructors, by annotation. Any other parameter gets an enum member or its name.
SAMPLES = {
    "int": 7,
    "bool": True,
    "BaseException": OSError("the cause"),
    "dict[str, str]": {"a:1": "refused"},
    "tuple[str, ...]": ("outer", "inner"),
    "list[Exception]": [OSError("first"), ValueError("second")],
    "SnapshotMarker": SimpleNamespace(index=7, size=2),
}


def is_exception(kind):
    return isinstance(kind, type) and issubclass(kind, BaseException)


def exception_classes():
    """Return the project's exception classes, importing only the modules that may define one."""
    sources = [path for each in (*FIVE, "shoal") for path in (ROOT / each).rglob("*.py")]
    classes = [
        (path.relative_to(ROOT), name, set(re.findall(r"\w+", bases)))
        for path in sources
        for name, bases in re.findall(r"\nclass (\w+)\(([^)]*)", path.read_text("utf-8"))
    ]
    names = {name for name, kind in vars(builtins).items() if is_exception(kind)}
    while more := {name for _, name, bases in classes if bases & names} - names:
        names |= more
    found = [
        getattr(import_module(".".join(path.with_suffix("").parts).removesuffix(".__init__")), name)
        for path, name, bases in classes
        if bases & names
    ]
    return list(filter(is_exception, found))


def example(kind):
    if not inspect.isfunction(kind.__init__):
        return kind("a message")
    module = sys.modules[kind.__init__.__module__]
    arguments = {}
    for name, parameter in list(inspect.signature(kind.__init__).parameters.items())[1:]:
        annotation = getattr(module, parameter.annotation, None)
        if isinstance(annotation, type) and issubclass(annotation, Enum):
            arguments[name] = list(annotation)[-1]
        else:
            arguments[name] = SAMPLES.get(parameter.annotation, name)
    return kind(**arguments)


def details(error):
    return type(error), str(error), repr(error.args), repr(sorted(vars(error).items()))


@pytest.mark.slow
@pytest.mark.smoke
def test_every_exception_survives_pickling_and_copying():
    kinds = exception_classes()
    assert len(kinds) > 140

    for error in map(example, kinds):
        error.add_note("a note")
        for other in pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error):
            assert details(other) == details(error)


def test_a_member_record_survives_pickling():
    own = serfevents.SerfEvents("a", None, rng=Random(1), now=0.0, tags={"role": "web"}).own

    assert pickle.loads(pickle.dumps(own)) == own
