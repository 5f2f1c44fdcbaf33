"""Shortcuts for the tests of `shoal.testing`."""

import importlib
import sys
import textwrap

import pytest

from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.trace import Event, Kind


def record(cluster, at, host, text):
    """Add an event to a cluster's trace, given its text in `cluster.story`."""
    kind = next(kind for kind in Kind if text.startswith(kind.value.removesuffix("{}")))
    detail = text.removeprefix(kind.value.removesuffix("{}"))
    cluster._world.trace.add(Event(at, host, kind, detail))


def simulate(program, *faults, hosts=1, seed=1, seconds=50, then=None, **options):
    """Run a program with the given faults only; `then` gets the cluster before the test ends."""

    async def test(cluster):
        await cluster.run(program, virtual_minutes=seconds / 60, **options)
        if then is not None and (work := then(cluster)) is not None:
            await work

    return play(test, seed, [f"n{number + 1}" for number in range(hosts)], planned=faults)


def failure(program, *faults, **options):
    """Like `simulate`, but return the error that the test must fail with."""
    with pytest.raises(Failed) as failed:
        simulate(program, *faults, **options)
    return failed.value.__cause__


def story(cluster):
    """Return the lines of `cluster.story` without their times."""
    return [f"{host} {text}" for _, host, text in cluster.story]


def write_module(monkeypatch, folder, name, source, *, load=True):
    """Write a module that is importable until the end of the test, and import it."""
    folder.mkdir(exist_ok=True)
    (folder / f"{name}.py").write_text(textwrap.dedent(source))
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setitem(sys.modules, name, None)  # so that the entry is removed afterwards
    del sys.modules[name]
    return importlib.import_module(name) if load else None
