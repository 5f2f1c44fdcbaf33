"""Which snapshot methods a server calls, and snapshots that are read between other tasks."""

import pytest

import kvstore as kv
from raft.statemachine import Application, Applier, RequestCompleted, TakeSnapshot
from raft.statemachine.applying.chunks import SnapshotCancelled, is_concurrent
from raft.statemachine.replicated.state import INTERNAL
from tests.raft.statemachine.support import Lagging, Service


class Lines:
    concurrent_snapshots = True

    def __init__(self):
        self.lines, self.views = [b"a\n", b"b\n"], 0

    def apply(self, index, command):
        self.lines.append(command)

    def snapshot_chunks(self):
        assert not self.views
        self.views += 1
        try:
            yield from tuple(self.lines)
        finally:
            self.views -= 1

    def restore_chunks(self, chunks):
        assert not self.views
        self.lines = b"".join(chunks).splitlines(keepends=True)


def derived(base, *methods, **attributes):
    return type("Mine", (base,), dict.fromkeys(methods, lambda *_: b"") | attributes)()


def test_overrides_that_the_server_would_never_call_are_refused():
    def delegate(self, name):
        return getattr(kv.Replica(), name)

    for base, more in (kv.Replica, {}), (object, {"__getattr__": delegate}):
        with pytest.raises(TypeError, match=r"never its `snapshot` and `restore`.*Extended"):
            Applier(derived(base, "snapshot", "restore", **more))


@pytest.mark.parametrize("method", ["snapshot", "restore"])
def test_a_single_override_is_refused(method):
    with pytest.raises(TypeError, match=f"override `{method}_chunks`"):
        Applier(derived(kv.Replica, method))


def test_an_addition_that_the_base_may_call_is_a_warning():
    with pytest.warns(RuntimeWarning, match="override `snapshot_chunks`"):
        Applier(derived(Lines, "snapshot", "restore"))


@pytest.mark.filterwarnings("error")
def test_other_subclasses_are_accepted():
    Applier(derived(kv.Replica))
    Applier(derived(kv.Replica, "snapshot_chunks", "restore_chunks"))
    Applier(derived(kv.Replica, "snapshot", "restore", "snapshot_chunks", "restore_chunks"))
    Applier(type("Typed", (Application, Lines), {})())


@pytest.mark.filterwarnings("error")
def test_the_declaration_holds_only_for_the_class_that_defines_the_method():
    patched = Lines()
    patched.snapshot_chunks = list

    assert is_concurrent(kv.Replica())
    assert is_concurrent(derived(Lines))
    assert is_concurrent(derived(Lines, "snapshot_chunks", concurrent_snapshots=True))
    assert not is_concurrent(derived(Lines, "snapshot_chunks"))
    assert not is_concurrent(derived(Lines, concurrent_snapshots=False))
    assert not is_concurrent(patched)


def test_a_declaration_elsewhere_is_a_warning():
    instance = derived(Lines, "snapshot_chunks")
    instance.concurrent_snapshots = True
    others = [derived(base, concurrent_snapshots=True) for base in (object, type(instance))]
    for application in instance, *others:
        with pytest.warns(RuntimeWarning, match="has no effect"):
            assert not is_concurrent(application)


@pytest.mark.parametrize("with_backup", [False, True])
def test_an_open_snapshot_stays_at_its_index(with_backup):
    applier = Applier(Lines())
    expected, snapshot = applier.snapshot(), applier.open_snapshot(TakeSnapshot(0))
    applier.apply(1, INTERNAL + b"later\n")
    assert not with_backup or b"later" in applier.backup()

    assert b"".join(iter(snapshot.read, None)) == expected
    assert applier.open_snapshot(TakeSnapshot(0)) is None


def test_a_backup_does_not_hide_the_failure_of_an_open_snapshot():
    applier = Applier(Lines())
    applier.apply(1, INTERNAL + b"c\n")
    applier.application.lines.append("text")
    applier.application.snapshot_chunks = lambda: tuple(applier.application.lines)
    snapshot = applier.open_snapshot(TakeSnapshot(1))
    applier.application.lines.pop()
    applier.backup()

    with pytest.raises(TypeError, match="must return bytes"):
        snapshot.read()


@pytest.mark.parametrize("is_declared", [True, False])
def test_an_open_backup_stays_at_its_index(is_declared):
    class Exclusive(Lines):
        snapshot_chunks = Lines.snapshot_chunks
        concurrent_snapshots = False

    applier = Applier(application := Lines() if is_declared else Exclusive())
    applier.apply(1, INTERNAL + b"c\n")
    expected, backup = applier.backup(), applier.open_backup()
    first = next(backup)
    assert application.views == is_declared
    applier.apply(2, INTERNAL + b"later\n")

    assert first + b"".join(backup) == expected
    assert not application.views


def test_a_restore_cancels_an_open_snapshot():
    applier = Applier(Lines())
    data, snapshot = applier.snapshot(), applier.open_snapshot(TakeSnapshot(0))
    applier.restore(data)

    with pytest.raises(SnapshotCancelled):
        snapshot.read()


def test_a_failed_snapshot_is_repeated():
    service = Service(Lagging, count=1)
    service.request("n1", "submit", b"a")
    server = service.server("n1")
    server.is_stalled = True
    request = service.call("n1", "take_snapshot")
    service.call("n1", "finished", server.tasks.pop(), ValueError())
    assert server.raft.snapshot is None
    server.is_stalled = False

    assert type(service.outcome("n1", request)) is RequestCompleted
